/** @module-tag long */
import { readFileSync } from 'node:fs'
import { describe, expect, it } from 'vitest'
import { startNodeProcess } from '../../support/child.ts'
import { missingForNetworks, Networks } from '../../support/network-namespaces.ts'
import { describeSkipped } from '../../support/tools.ts'

/** Starts a node for each name that it reads. A new node makes the EPMD check its addresses again. */
const program = `
  import { createInterface } from 'node:readline'
  import { startNode } from ${JSON.stringify(new URL('../../../dist/index.js', import.meta.url).href)}
  for await (const name of createInterface(process.stdin)) {
    await startNode({ name, cookie: 'secret', epmd: { port: 4369 } })
    console.log('started')
  }`

/** The IPv4 addresses with a listener on port 4369, in a process's network namespace. */
function epmdAddresses(pid: number | undefined): string[] {
  const rows = readFileSync(`/proc/${pid}/net/tcp`, 'utf8').matchAll(/: (\w{8}):1111 0{8}:0000 0A/g)
  return Array.from(rows, ([, hex = '']) => Buffer.from(hex, 'hex').reverse().join('.')).sort()
}

const body = (): void => {
  it('opens the address of a node that starts before its link is up', async () => {
    using networks = Networks.open(1)
    networks.cut()
    await using host = startNodeProcess(['--input-type=module', '--eval', program], { within: networks.inside('left') })
    host.writeLine(`a@${networks.address('left')}`)
    await host.waitForOutput(/^started/)

    expect(epmdAddresses(host.pid)).toContain(networks.address('left'))
  })

  it('keeps its address while the link is down, and closes it once the address is removed', async () => {
    using networks = Networks.open(1)
    const cabled = networks.address('left')
    await using host = startNodeProcess(['--input-type=module', '--eval', program], { within: networks.inside('left') })
    const start = async (name: string, address: string): Promise<string[]> => {
      host.writeLine(`${name}@${address}`)
      await expect.poll(() => epmdAddresses(host.pid), { timeout: 30_000 }).toContain(address)
      return epmdAddresses(host.pid)
    }
    await start('a', cabled)

    networks.cut()
    networks.ip('left', 'address', 'add', '10.83.1.1/32', 'dev', 'lo')
    expect(await start('b', '10.83.1.1')).toEqual([cabled, '10.83.1.1', '127.0.0.1'])

    networks.ip('left', 'address', 'del', `${cabled}/24`, 'dev', 'cable')
    networks.ip('left', 'address', 'add', '10.83.1.2/32', 'dev', 'lo')
    expect(await start('c', '10.83.1.2')).toEqual(['10.83.1.1', '10.83.1.2', '127.0.0.1'])
  })
}

const missing = missingForNetworks()
if (missing.length === 0) describe('an EPMD on a network interface', body)
else describeSkipped('an EPMD on a network interface', missing, body)
