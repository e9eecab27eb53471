/**
 * @module-tag isolated
 * @module-tag slow
 */
import { once } from 'node:events'
import { expect, it, vi } from 'vitest'
import { createClient } from '../../../src/elixir/client/index.ts'
import { startNode } from '../../../src/start/tsunagi.ts'
import { Cluster } from '../../support/cluster.ts'

it('warns once about each misspelled event', async () => {
  await using cluster = await Cluster.create()
  const node = await cluster.start('a')
  using emitWarning = vi.spyOn(process, 'emitWarning').mockImplementation(() => {})

  void once(node, 'close')
  for (let i = 0; i < 2; i++) node.on('nodeUp' as 'nodeup', () => {})
  node.store().once('changed' as 'change', () => {})
  node.pubsub('Shop').on('message' as 'closed', () => {})

  expect(emitWarning.mock.calls.map(([warning]) => warning)).toEqual([
    'a node has no event nodeUp (did you mean nodeup?)',
    'a store has no event changed (did you mean change?)',
    expect.stringContaining('a pub/sub has no event message (its events are dropped, '),
  ])
})

it("rejects a misspelled idempotent method of an Elixir module's client", async () => {
  await using cluster = await Cluster.create()
  const node = await cluster.start('a')
  const options = { specs: { getUser: [] }, idempotent: ['getUser', 'count', 'get_user'] }

  expect(() => createClient(node, 'app@*', 'Accounts', options)).toThrow('no method get_user (did you mean getUser?')
})

it('suggests stores for a URL in store, without showing the URL', async () => {
  await expect(startNode({ store: 'file:./data' as never })).rejects.toThrow(/got a string \(did you mean stores\?\)$/)
})

it('rounds the timeouts in messages, since a nested call inherits a fractional one', async () => {
  await using cluster = await Cluster.create()
  const node = await cluster.start('a')
  const options = { timeout: 10.123 }
  node.expose({ slow: { wait: () => new Promise(() => {}) } })

  await expect(node.proxy<{ wait(): void }>('slow', options).wait()).rejects.toThrow('within 10 ms')
  await expect(node.proxy<{ wait(): void }>('absent', options).wait()).rejects.toThrow('within 10 ms')
  await expect(node.stopActor('Room', 'lobby', options)).rejects.toThrow('within 10 ms')
})
