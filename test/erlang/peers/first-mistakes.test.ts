/**
 * @module-tag isolated
 * @module-tag slow
 */
import { once } from 'node:events'
import { expect, it } from 'vitest'
import { createClient } from '../../../src/elixir/client/index.ts'
import { startNode } from '../../../src/start/tsunagi.ts'
import { Cluster } from '../../support/cluster.ts'

it('refuses a listener for a misspelled event', async () => {
  await using cluster = await Cluster.create()
  const node = await cluster.start('a')

  void once(node, 'close')
  expect(() => node.on('nodeUp', () => {})).toThrow('a node has no event nodeUp (did you mean nodeup?)')
  expect(() => node.store().once('changed', () => {})).toThrow('a store has no event changed (did you mean change?)')
  expect(() => node.pubsub('Shop').on('message', () => {})).toThrow('has no event message (its events are dropped, ')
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
