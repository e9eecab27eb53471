/** @module-tag long */
import { readFileSync } from 'node:fs'
import { describe, expect, it } from 'vitest'
import { startNodeProcess } from '../support/child.ts'
import { missingForNetworks, Networks, type Side } from '../support/network-namespaces.ts'
import type { OsProcess } from '../support/os-process.ts'
import { describeSkipped, hasTool } from '../support/tools.ts'

const page = readFileSync(new URL('../../docs/clusters/nodes.md', import.meta.url), 'utf8')
const [, ports = ''] = /TSUNAGI_PORTS=([\d-]+)/.exec(page) ?? []
const program = `
  import { startNode } from ${JSON.stringify(new URL('../../dist/index.js', import.meta.url).href)}
  const node = await startNode({ cluster: 'shop' })
  console.log('port', node.listening.port)
  node.on('nodeup', (name) => console.log('+', name))`

function start(networks: Networks, side: Side, env: Readonly<Record<string, string>> = {}): OsProcess {
  const peers = `${networks.address('left')},${networks.address('right')}`
  return startNodeProcess(['--input-type=module', '--eval', program], {
    within: networks.inside(side),
    env: { TSUNAGI_PEERS: peers, TSUNAGI_COOKIE: 'secret', ...env },
  })
}

const body = (): void => {
  it('nodes on two machines need only the ports listed in docs/clusters/nodes.md', async () => {
    using networks = Networks.open(1)
    for (const side of ['left', 'right'] as const) networks.firewall(side, `4369, ${ports}`)
    const env = { TSUNAGI_PORTS: ports }
    await using first = start(networks, 'left', env)
    await using second = start(networks, 'left', env)
    await using third = start(networks, 'right', env)
    const all = [first, second, third]
    const [from, to] = ports.split('-').map(Number) as [number, number]
    const taken = await Promise.all(all.map(async (it) => Number((await it.waitForOutput(/^port/)).split(' ')[1])))
    expect([...taken.slice(0, 2)].sort()).toEqual([from, from + 1])
    expect(taken[2]).toBe(from)
    expect(to).toBeGreaterThan(from + 1)
    const address = { left: networks.address('left'), right: networks.address('right') }
    for (const one of [first, second]) await one.waitForOutput(new RegExp(`^\\+ .*@${address.right}$`))
    await third.waitUntil(
      () =>
        third.output.filter((it) => it.startsWith('+') && it.endsWith(address.left)).length === 2 ? true : undefined,
      'to be connected to both',
    )
  })

  it('without TSUNAGI_PORTS, nodes cannot reach each other and report why', async () => {
    using networks = Networks.open(1)
    for (const side of ['left', 'right'] as const) networks.firewall(side, `4369, ${ports}`)
    await using first = start(networks, 'left')
    await using second = start(networks, 'right')
    await Promise.all([first, second].map((it) => it.waitForOutput(/a firewall may be blocking it/)))
    expect([...first.output, ...second.output].filter((it) => it.startsWith('+'))).toEqual([])
  })
}
const missing = [...(hasTool('nft') ? [] : ['nft']), ...missingForNetworks()]
if (missing.length === 0) describe('behind a firewall', body)
else describeSkipped('behind a firewall', missing, body)
