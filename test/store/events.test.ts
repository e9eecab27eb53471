import { on, once } from 'node:events'
import { expect, it } from 'vitest'
import { Cluster } from '../support/cluster.ts'

it('a store and a leader work with events.on and events.once', async () => {
  await using cluster = await Cluster.create()
  const node = await cluster.start('a')
  const [store, other] = [node.store(), node.store({ name: 'other' })]

  const changes = on(store, 'change')
  await other.put('elsewhere', 1)
  await store.put('cart', 3)
  expect((await changes.next()).value).toMatchObject([{ key: 'cart' }])
  await changes.return?.()
  expect(store.listenerCount('change')).toBe(0)

  expect(await once(store.leader('scheduler'), 'change')).toEqual([node.name])
})
