/** @module-tag long */
import { expect, it, onTestFinished, vi } from 'vitest'
import { type DnsOptions, dns } from '../../src/cluster/index.ts'
import type { StartOptions, TsunagiNode } from '../../src/index.ts'
import { NameServer } from '../cluster/strategies/dns/name-server.ts'
import { Cluster } from '../support/cluster.ts'
import { runBlock } from './run-block.ts'

const EVENTUALLY = { timeout: 25_000 }

it("the recipe for Phoenix creates stores while Phoenix's name does not exist, and connects later", async () => {
  await using names = await NameServer.open({})
  await using cluster = await Cluster.create()
  vi.stubEnv('TSUNAGI_PEERS', '127.0.0.1')
  onTestFinished(() => void vi.unstubAllEnvs())
  const start = async (alive: string): Promise<TsunagiNode> => {
    let node: TsunagiNode | undefined
    await runBlock('docs/operate/bootstrap.md', 'my-app.internal', {
      startNode: async ({ name: _, ...options }: StartOptions) => (node = await cluster.start(alive, options)),
      dns: (options: DnsOptions) => dns({ ...options, servers: [names.address] }),
    })
    return node as TsunagiNode
  }

  const first = await start('first')
  await vi.waitFor(() => expect(first.topology('app').lastError?.message).toContain('NXDOMAIN'), EVENTUALLY)
  await first.store().put('cart', 'tea')
  await first.store({ name: 'later' }).put('cart', 'toast')

  const second = await start('second')
  expect(second.store().peek('cart')).toBe('tea')
  await vi.waitFor(() => expect(second.unreadyReason()).toBeUndefined(), EVENTUALLY)

  vi.unstubAllEnvs()
  const phoenix = await cluster.start('my_app')
  names.zone = { 'A my-app.internal': ['127.0.0.1'] }
  await vi.waitFor(() => expect(first.nodes()).toContain(phoenix.name), EVENTUALLY)
})
