/**
 * Errors for everyday mistakes.
 *
 * @module-tag slow
 */
import { expect, it } from 'vitest'
import type { TsunagiNode } from '../../../src/index.ts'
import { startCluster } from '../../../src/testing/cluster.ts'

async function openStore() {
  const cluster = await startCluster(1)
  const node = cluster.nodes[0] as TsunagiNode
  return { node, store: node.store(), [Symbol.asyncDispose]: () => cluster.close() }
}

it('says how to store an instance of a class', async () => {
  await using scene = await openStore()
  class User {}
  await expect(scene.store.put('k', { user: new User() })).rejects.toThrow(/User.*`types`.*`values: 'json'`.*\.user$/)
  await expect(scene.store.put('k', Promise.resolve(1) as never)).rejects.toThrow('is an `await` missing?')
})

it('opens a store by its name alone', async () => {
  await using scene = await openStore()
  const open = scene.node.store({ name: 'carts', ttl: 1000 })
  expect(scene.node.store('carts' as never)).toBe(open)
  expect(() => Reflect.apply(scene.node.store, scene.node, ['codes', { ttl: 50 }])).toThrow(
    'store({ name, ...options })',
  )
  expect(scene.node.store('orders' as never).name).toBe('orders')
  expect(() => scene.node.store('' as never)).toThrow('name')
})
