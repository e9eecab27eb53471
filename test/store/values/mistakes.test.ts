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
import { warnAboutFrozenWrite } from '../../../src/store/engine/frozen-writes.ts'
import { deleteKey, noChange, type Store } from '../../../src/store/index.ts'
import { storeInternals } from '../../../src/store/store.ts'
import { startCluster } from '../../../src/testing/cluster.ts'
import { describeEveryEngine, type OpenStores } from '../every-engine.ts'

vi.mock('../../../src/base/options.ts', { spy: true })
vi.mock('../../../src/store/engine/frozen-writes.ts', { spy: true })

beforeEach(() => {
  vi.clearAllMocks()
  vi.mocked(warnOnce).mockImplementation(() => {})
})

const warnings = (code: string): string[] =>
  vi.mocked(warnOnce).mock.calls.flatMap(([text, its]) => (its === code ? [text] : []))

/** Returns the methods that have reported a frozen write since the last call. */
function takeFrozenWrites(): string[] {
  const methods = vi.mocked(warnAboutFrozenWrite).mock.calls.flat()
  vi.mocked(warnAboutFrozenWrite).mockClear()
  return methods
}

async function openStore() {
  const cluster = await startCluster(1)
  const node = cluster.nodes[0] as TsunagiNode
  return { node, store: node.store(), [Symbol.asyncDispose]: () => cluster.close() }
}

it('warns once about frozen writes, with the call, the consequence and the quiet forms', async () => {
  await using scene = await openStore()
  await scene.store.put('k', { tea: 1 })
  for (let i = 0; i < 2; i++) await scene.store.update('k', (cart) => cart)
  expect(warnings('TSUNAGI_FROZEN_VALUE')).toEqual([expect.stringMatching(/update.*frozen.*lost.*noChange.*expire/)])
})

function frozenWrites(open: OpenStores): void {
  it.each([
    ['an object', { tea: 1 }],
    ['an array', ['tea']],
    ['an object with a date, which is not cached', { at: new Date(0) }],
  ])('is reported by every write of %s', async (_, value) => {
    await using scene = await open()
    for (const store of scene.stores.map((it) => it.namespace('carts'))) {
      const read = () => store.get<object>('k') as Promise<object>
      const expected = await store.put('k', value)
      await store.put('k', await read(), { expected })
      await store.put('k', await read(), { ttl: 'keep' })
      await store.putMany([['k', await read()]])
      await store.write({ put: [['k', await read(), { ttl: 'keep' }]] })
      await store.put('k', (await store.update('k', (seen) => seen)).value)
      const earlier = await read()
      await store.update('k', async () => earlier)
      expect(takeFrozenWrites()).toEqual(['put', 'put', 'write', 'write', 'update', 'put', 'update'])
      expect(await read()).toEqual(value)
    }
  })

  it('is not reported for a copy, a constant, an edited Set, or another key or store', async () => {
    await using scene = await open()
    const constant = Object.freeze({ tea: 1 })
    for (const [i, store] of scene.stores.entries()) {
      await store.put('k', constant)
      await store.put('k', constant, { ttl: 'keep' })
      const cart = (await store.get<object>('k')) as object
      await store.put('k', { ...cart })
      await store.put('other', cart)
      await store.namespace('inner').put('k', cart)
      await scene.cluster.nodes[i]?.store({ name: 'other' }).put('k', cart)
      await store.expire('k', 600_000)
      await store.update('k', () => noChange)
      await store.put('guests', new Set())
      await store.update<Set<string>>('guests', (guests = new Set()) => guests.add('ada'))
    }
    expect(takeFrozenWrites()).toEqual([])
  })
}

describeEveryEngine('writing a frozen value back to its key', frozenWrites)

it.each([
  ['is large', { text: 'x'.repeat(100_000) }, 0],
  ['was read long ago', { tea: 1 }, 200],
])('reports a frozen write of a cached value that %s', async (_, value, otherReads) => {
  await using scene = await openStore()
  await scene.store.put('k', value)
  const read = await scene.store.get<object>('k')
  await scene.store.put('dated', { at: new Date(0) })
  for (let i = 0; i < otherReads; i++) scene.store.peek('dated')
  await scene.store.put('k', read)
  expect(takeFrozenWrites()).toEqual(['put'])
})

it('reports an update that returns the frozen result of the one before it in a batch', async () => {
  await using scene = await openStore()
  const add = (items: number[] = []): number[] => [...items, 1]
  await Promise.all([add, add, add, (items: number[] = []) => items].map((it) => scene.store.update('k', it)))
  expect(takeFrozenWrites()).toEqual(['update'])
})

it.each([{ tea: 1 }, { at: new Date(0) }])('reports that a service sets %o as it was read', async (value) => {
  await using scene = await openStore()
  scene.store.service<string, null>('carts', () => ({
    handleCall(step, { state }) {
      if (step === 'uncommitted') state.set('k', value)
      const cart = state.get<object>('k') as object
      if (step === 'correct') state.set('other', cart).set('k', { ...cart })
      else state.set('k', cart)
      return null
    },
  }))
  for (const step of ['uncommitted', 'committed', 'correct']) {
    await scene.node.service('carts').call(step)
    expect(takeFrozenWrites(), step).toEqual(step === 'correct' ? [] : ['set'])
  }
})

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
