/**
 * Warnings and errors for everyday mistakes. Each warning is emitted once per process, so the tests watch the calls
 * that request one.
 *
 * @module-tag isolated
 * @module-tag slow
 */
import { beforeEach, describe, expect, it, vi } from 'vitest'
import { warnOnce } from '../../../src/base/options.ts'
import type { TsunagiNode } from '../../../src/index.ts'
import { deleteKey, noChange } from '../../../src/store/index.ts'
import { startCluster } from '../../../src/testing/cluster.ts'

vi.mock('../../../src/base/options.ts', { spy: true })

beforeEach(() => {
  vi.clearAllMocks()
  vi.mocked(warnOnce).mockImplementation(() => {})
})

const warnings = (code: string): string[] =>
  vi.mocked(warnOnce).mock.calls.flatMap(([text, its]) => (its === code ? [text] : []))

async function openStore() {
  const cluster = await startCluster(1)
  const node = cluster.nodes[0] as TsunagiNode
  return { node, store: node.store(), [Symbol.asyncDispose]: () => cluster.close() }
}

describe('an update that returns undefined', () => {
  it('stores it, and warns if the key had a value', async () => {
    await using scene = await openStore()
    await scene.store.put('k', 0)
    await scene.store.update('k', () => undefined)
    expect(await scene.store.getEntry('k')).toMatchObject({ value: undefined })
    expect(warnings('TSUNAGI_UNDEFINED_UPDATE')).toEqual([expect.stringMatching(/noChange.*deleteKey.*`expected`/)])
  })

  it('stores it, and warns if the key was missing', async () => {
    await using scene = await openStore()
    await scene.store.update('k', () => undefined)
    expect(await scene.store.getEntry('k')).toMatchObject({ value: undefined })
    expect(warnings('TSUNAGI_UNDEFINED_UPDATE')).toHaveLength(1)
  })

  it('is not reported for a stored undefined, a deletion or a put', async () => {
    await using scene = await openStore()
    const { store } = scene
    await store.update('k', () => noChange)
    await store.put('k', undefined)
    await store.update('k', () => undefined)
    await store.put('k', undefined, { expected: await store.put('k', 1) })
    await store.put('k', 1)
    await store.put('k', undefined, { ttl: 'keep' })
    await store.put('k', 1)
    await store.update('k', () => deleteKey)
    expect(warnOnce).not.toHaveBeenCalled()
  })
})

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
