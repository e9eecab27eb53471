/** @module-tag long */
import { execFileSync } from 'node:child_process'
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, expect, it, onTestFinished } from 'vitest'
import type { StartOptions } from '../../src/index.ts'
import { type NodeOptions, startCommand, startNodeProcess } from '../support/child.ts'
import { missingForNetworks } from '../support/network-namespaces.ts'
import type { OsProcess } from '../support/os-process.ts'
import { describeSkipped } from '../support/tools.ts'

const NUMBERS = [1, 2, 3]

/** Creates web1 to web3 on an isolated switch. As on Debian, each maps its own name to 127.0.1.1. */
function createHosts(peers = 'web1,web2,web3'): [NodeOptions, NodeOptions, NodeOptions] {
  const ip = (command: string): string => execFileSync('ip', command.split(' '), { encoding: 'utf8' })
  const directory = mkdtempSync(join(tmpdir(), 'tsunagi-hosts-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  const addNamespace = (name: string): string => {
    const namespace = `tsu${process.pid}-${name}`
    ip(`netns add ${namespace}`)
    onTestFinished(() => void ip(`netns del ${namespace}`))
    return namespace
  }

  const hub = addNamespace('switch')
  ip(`-n ${hub} link add lan up type bridge`)
  const addHost = (n: number): NodeOptions => {
    const namespace = addNamespace(`web${n}`)
    ip(`-n ${hub} link add port${n} up master lan type veth peer name eth0 netns ${namespace}`)
    ip(`-n ${namespace} address add 10.84.0.${n}/24 dev eth0`)
    for (const device of ['lo', 'eth0']) ip(`-n ${namespace} link set ${device} up`)

    const home = join(directory, `web${n}`)
    mkdirSync(home)
    const entries = NUMBERS.map((i) => `${i === n ? '127.0.1.1' : `10.84.0.${i}`} web${i}\n`)
    writeFileSync(join(home, 'hosts'), `127.0.0.1 localhost\n${entries.join('')}`)
    const boot = `until ip link show eth0 | grep -q 'state UP'; do sleep 0.05; done
      hostname web${n} && mount --bind "$TMPDIR/hosts" /etc/hosts && exec "$@"`
    return {
      within: ['ip', 'netns', 'exec', namespace, 'unshare', '--uts', '--mount', 'sh', '-c', boot, 'sh'],
      env: { TMPDIR: home, TSUNAGI_PEERS: peers, TSUNAGI_COOKIE: 'Xq3vLm8TzR5wKb7NpJ2c', TSUNAGI_APART: 'false' },
    }
  }
  return [addHost(1), addHost(2), addHost(3)]
}

/** Starts a node that prints its warnings, its name, and then the number of its peers whenever one connects. */
async function start(host: NodeOptions, options: StartOptions): Promise<OsProcess> {
  const program = `
    import { startNode } from ${JSON.stringify(new URL('../../dist/index.js', import.meta.url).href)}
    const warn = (_, text) => /no other nodes/.test(text) || console.log('warning', text)
    const node = await startNode({ ...${JSON.stringify(options)}, logger: { debug() {}, info() {}, warn, error: warn } })
    console.log('started', node.name, 'on', node.listening.host)
    node.on('nodeup', () => console.log('peers', node.nodes().length))
    node.store().ready({ timeout: Infinity }).then(() => console.log('ready'))`
  const child = startNodeProcess(['--input-type=module', '--eval', program], host)
  onTestFinished(() => child[Symbol.asyncDispose]())
  await child.waitForOutput(/^started/)
  return child
}

const body = (): void => {
  it.each(['web1,web2,web3', 'web1'])(
    'form a healthy cluster from TSUNAGI_PEERS=%s',
    { timeout: 120_000 },
    async (peers) => {
      const hosts = createHosts(peers)
      const nodes: OsProcess[] = []
      for (const host of hosts) nodes.push(await start(host, { cluster: 'shop', name: 'api' }))

      for (const [i, node] of nodes.entries()) {
        expect(node.output).toContain(`started api@10.84.0.${i + 1} on 10.84.0.${i + 1}`)
        await node.waitForOutput(/^peers 2/)
        await node.waitForOutput(/^ready/, { timeout: 60_000 })
        expect(node.output.join('\n')).not.toMatch(/127\.0\.1\.1|loopback/)
      }
      for (const host of hosts) {
        await using status = startCommand(['status'], host)
        expect((await status.exited).code, status.output.join('\n')).toBe(0)
        expect(status.output.join('\n')).toContain('3 nodes')
      }
    },
  )

  it('warn at startup about a fixed name, which still works on its own machine', async () => {
    const [web1] = createHosts()
    const first = await start(web1, { cluster: 'shop', sname: 'a' })
    expect(first.output[0]).toMatch(/^warning a@web1 listens only on loopback.*\/etc\/hosts/)
    expect(first.output).toContain('started a@web1 on 127.0.1.1')
    await start(web1, { sname: 'b', connectTo: 'a@web1' })
    await first.waitForOutput(/^peers 1/)
  })

  it('let nodes without names reach each other, on one machine and across machines', async () => {
    const [web1, web2, web3] = createHosts('')
    const nodes = [await start(web3, { sname: 'app', listen: { host: '0.0.0.0' } })]
    for (const host of [web1, web1, web2]) nodes.push(await start(host, { connectTo: 'app@web3' }))
    for (const node of nodes) await node.waitForOutput(/^peers 3/)

    const named = await start(web2, { cluster: { name: 'shop', peers: [] }, connectTo: 'y@10.84.0.3' })
    expect(named.output.join()).toContain('@10.84.0.2 on 10.84.0.2')
    const local = await start(web2, { cluster: { name: 'wiki', peers: [] }, connectTo: 'y@web2' })
    expect(local.output.join()).toContain('@127.0.0.1 on 127.0.0.1')
    const fixed = await start(web2, { cluster: { name: 'blog', peers: [] }, name: 'api', connectTo: 'y@10.84.0.3' })
    expect(fixed.output.join()).toMatch(/only on loopback.*started api@127.0.0.1/)
    const long = await start(web1, { connectTo: ['x@127.0.0.1', 'y@10.84.0.2'] })
    expect(long.output.join()).toContain('@10.84.0.1 on 10.84.0.1')
  })
}

const missing = missingForNetworks()
if (missing.length === 0) describe("hosts with Debian's /etc/hosts", body)
else describeSkipped("hosts with Debian's /etc/hosts", missing, body)
