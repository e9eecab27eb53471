/**
 * Warnings and errors for everyday mistakes. Each warning is emitted once per process, so the tests watch the calls
 * that request one.
 *
 * @module-tag isolated
 * @module-tag slow
 */
import { setImmediate } from 'node:timers/promises'
import { beforeEach, describe, expect, it, vi } from 'vitest'
import { warnOnce } from '../../../src/base/options.ts'
import { atom, type TsunagiNode, tuple } from '../../../src/index.ts'
import { deleteKey, noChange, type Store } from '../../../src/store/index.ts'
import { storeInternals } from '../../../src/store/store.ts'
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

describe('a synchronous read that misses', () => {
  const READS: Record<string, (store: Store) => unknown> = {
    peek: (store) => store.peek('k'),
    has: (store) => store.has('k'),
    entry: (store) => store.entry('k'),
    keys: (store) => [...store.keys()],
    entries: (store) => [...store.entries()],
  }

  /** Opens a store that never gets ready, because its other members do not exist. */
  const openUnready = (node: TsunagiNode): Store =>
    node.store({ name: 'unready', members: [node.name, 'absent1@127.0.0.1', 'absent2@127.0.0.1'] })

  it.each(Object.entries(READS))('warns once if %s() is called before the store is ready', async (method, read) => {
    await using scene = await openStore()
    const store = openUnready(scene.node)
    read(store)
    read(store)
    const warning = expect.stringMatching(`^store.${method}.* unready was ready.*store.ready`)
    await expect.poll(() => warnings('TSUNAGI_NOT_READY')).toEqual([warning])
  })

  it('is quiet on a ready store, even if nobody has awaited ready()', async () => {
    await using scene = await openStore()
    const { engine } = storeInternals(scene.store).core
    await engine.ready()
    const ready = vi.spyOn(engine, 'ready')
    for (const read of Object.values(READS)) read(scene.store)
    await Promise.all(ready.mock.results.map(({ value }) => value))
    await setImmediate()
    expect(warnOnce).not.toHaveBeenCalled()
  })

  it('is not how a request from another node checks for a key', async () => {
    await using scene = await openStore()
    const check = vi.spyOn(storeInternals(scene.store).core, 'warnIfNotReady')
    expect(await scene.node.call(scene.store.name, tuple(atom('has'), 'k'))).toBe(false)
    expect(check).not.toHaveBeenCalled()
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
