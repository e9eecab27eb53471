import { deepStrictEqual, ok, rejects, strictEqual, throws } from 'node:assert/strict'
import { addListeners } from '../base/events.ts'
import { wallClock, yieldToEventLoop } from '../base/timers.ts'
import { deferred, until as waitUntil } from '../base/wait.ts'
import type { Change, Durability, EngineFactory } from '../store/engine.ts'
import type { Store } from '../store/store.ts'
import type { StoreEvents } from '../store/store-core.ts'
import type { StoreOptions } from '../store/store-options.ts'
import { type Term, tuple } from '../term/index.ts'
import {
  assertSameTerm,
  CHECK_TIMEOUT_MS,
  type ConformanceCheck,
  conformanceChecks,
  EngineTrial,
  type EngineUnderTest,
  type Expectation,
  NOT_A_TERM,
  TERMS,
  withCheckTimeout,
} from './conformance.ts'

/** A store engine, and nodes to test it on. */
export type StoreEngineUnderTest = EngineUnderTest<EngineFactory>

/**
 * Conformance checks for a store engine. `make` is called once per check. The checks cover the features that the engine
 * declares in its `capabilities`, and verify that options for undeclared features are rejected. Network partitions and
 * disk loss need separate tests.
 *
 * @example describe('myEngine', () => { for (const { name, run } of storeEngineChecks(makeFixture)) it(name, run) })
 */
export function storeEngineChecks(
  make: () => Promise<StoreEngineUnderTest> | StoreEngineUnderTest,
): ConformanceCheck[] {
  return conformanceChecks(make, (fixture) => new StoreTrial(fixture), CHECKS)
}

const wait = { timeout: CHECK_TIMEOUT_MS }

/** Stores with the engine under test. */
class StoreTrial extends EngineTrial<EngineFactory> {
  store(node: number, options: Omit<StoreOptions, 'engine'> = {}): Store {
    return this.node(node).store({ name: 'checks', engine: this.subject.engine, ...options })
  }

  /** Returns three stores that are ready and, if the engine supports that, connected to each other. */
  async stores(options: Omit<StoreOptions, 'engine'> = {}): Promise<[Store, Store, Store]> {
    const stores = [0, 1, 2].map((node) => this.store(node, options)) as [Store, Store, Store]
    await this.ready(stores)
    return stores
  }

  async ready(stores: readonly Store[]): Promise<void> {
    await Promise.all(
      stores.map(async (store) => {
        await store.ready({ nodes: stores.length - 1, ...wait }).catch((error: { code?: unknown }) => {
          if (error.code !== 'ERR_UNSUPPORTED') throw error
          return store.ready(wait)
        })
      }),
    )
  }
}

/** Resolves when `test` returns true. It is called now, and after each change of the store. */
function until(store: Store, what: string, test: () => boolean): Promise<void> {
  const changes = (changed: () => void): (() => void) => addListeners<StoreEvents>(store, { change: changed })
  return withCheckTimeout(
    waitUntil(test, changes, new AbortController().signal),
    `expected that ${what}, but this did not happen`,
  )
}

/** A computation that stays pending until the check settles it. */
class HeldComputation<T = never> {
  calls = 0
  readonly begun = deferred<AbortSignal>()
  readonly value = deferred<T>()
  readonly run = ({ signal }: { readonly signal: AbortSignal }): Promise<T> => {
    this.calls++
    this.begun.resolve(signal)
    return this.value.promise
  }
}

function never(): never {
  throw new Error('the value was computed again')
}

const CHECKS: readonly Expectation<StoreTrial>[] = [
  {
    name: 'replicates writes to all nodes, and applies them locally before they resolve',
    async check(trial) {
      const [a, b, c] = await trial.stores()
      for (const [i, value] of TERMS.entries()) {
        await a.put(`k${i}`, value, wait)
        ok(a.has(`k${i}`), 'a node cannot read its own write')
      }

      for (const store of [a, b, c]) {
        await until(store, 'all values have arrived', () => TERMS.every((_, i) => store.has(`k${i}`)))
        for (const [i, value] of TERMS.entries()) {
          assertSameTerm(store.peek(`k${i}`), value)
          assertSameTerm(await store.get(`k${i}`, never), value)
        }
        strictEqual([...store.keys()].length, TERMS.length)
      }
    },
  },
  {
    name: 'returns values that one reader cannot change for others',
    async check(trial) {
      const [a, b] = await trial.stores()
      await a.put('k', { list: [1, { deep: [2] }], tuple: tuple([3]) }, wait)
      await a.put('bytes', { bytes: new Uint8Array([1, 2]) }, wait)
      await until(b, 'both values have arrived', () => b.has('k') && b.has('bytes'))

      for (const store of [a, b]) {
        const value = store.peek('k') as { list: [number, { deep: number[] }]; tuple: [number[]] }
        throws(() => void value.list.push(5 as never), TypeError)
        throws(() => void value.list[1].deep.push(5), TypeError)
        throws(() => void value.tuple[0].push(5), TypeError)
        const changed = store.peek('bytes') as { bytes: Uint8Array }
        changed.bytes[0] = 9
        deepStrictEqual([...(store.peek('bytes') as { bytes: Uint8Array }).bytes], [1, 2])
      }
    },
  },
  {
    name: 'reports changes in the same order on every node, with increasing versions',
    async check(trial) {
      const stores = await trial.stores()
      const [a, b, c] = stores
      const observed = stores.map((store) => {
        const changes: Change[] = []
        store.on('change', (change) => void changes.push(change))
        return changes
      })

      for (let i = 0; i < 20; i++) await (i % 2 === 0 ? a : b).put(`k${i % 3}`, i, wait)
      await b.delete('k0', wait)
      await c.put('last', 1, wait)
      await Promise.all(stores.map((store) => until(store, 'the last value has arrived', () => store.has('last'))))

      const summaries = observed.map((changes) =>
        changes.map(({ key, entry, cause, version }) => [key, entry?.value, cause, version.sequence]),
      )
      deepStrictEqual(summaries[1], summaries[0])
      deepStrictEqual(summaries[2], summaries[0])
      strictEqual(summaries[0]?.length, 22)
      for (const changes of observed) {
        for (const [i, { version }] of changes.entries()) {
          const before = changes[i - 1]?.version
          ok(before === undefined || version.compare(before) > 0, 'a version did not increase')
        }
      }
    },
  },
  {
    name: 'accepts any string as a key',
    async check(trial) {
      const [a, b] = await trial.stores()
      const keys = [
        ' ',
        '.',
        'a.b',
        '..',
        '*',
        '>',
        '$KV',
        'a b',
        'grüße',
        '\u{1F600}',
        '=',
        '%41',
        'A',
        'a',
        '/',
        '\n',
      ]
      keys.push('x'.repeat(4096), 'é'.repeat(2048), `${'x'.repeat(4095)}y`)

      for (const key of keys) await a.put(key, key, wait)
      await a.namespace('n').put('a', 'inner', wait)
      await a.put('last', 1, wait)
      await until(b, 'all values have arrived', () => b.has('last'))

      for (const key of keys) strictEqual(b.peek(key), key)
      deepStrictEqual([...b.keys()].sort(), [...keys, 'last'].sort())
      strictEqual(b.namespace('n').peek('a'), 'inner')
    },
  },
  {
    name: 'deletes a value on all nodes, and returns whether there was one',
    async check(trial) {
      const [a, b] = await trial.stores()
      strictEqual(await a.delete('k', wait), false)
      await a.put('k', undefined, wait)
      await until(b, 'the value has arrived', () => b.has('k'))
      strictEqual(await b.delete('k', wait), true)
      strictEqual(b.has('k'), false)
      await until(a, 'the value is deleted', () => !a.has('k'))
      strictEqual(await a.delete('k', wait), false)
      await a.put('k', 1, { ...wait, expected: 'absent' })
      await until(b, 'the new value has arrived', () => b.peek('k') === 1)
    },
  },
  {
    name: 'accepts only one of several concurrent writes with the same expected version, and reports the new version',
    async check(trial) {
      const stores = await trial.stores()
      const [a, b] = stores
      const settled = async (expected: 'absent' | Awaited<ReturnType<Store['put']>>) => {
        const outcomes = await Promise.allSettled(
          [...stores, ...stores].map((store, i) => store.put('k', i, { ...wait, expected })),
        )
        const taken = outcomes.filter((outcome) => outcome.status === 'fulfilled')
        strictEqual(taken.length, 1)
        const { value } = taken[0] as PromiseFulfilledResult<Awaited<ReturnType<Store['put']>>>
        for (const outcome of outcomes) {
          if (outcome.status === 'rejected') strictEqual(outcome.reason.code, 'ERR_VERSION')
        }
        return value
      }

      const first = await settled('absent')
      const second = await settled(first)
      ok(second.compare(first) > 0)
      await rejects(b.delete('k', { ...wait, expected: first }), { code: 'ERR_VERSION', current: second })
      strictEqual(await a.delete('k', { ...wait, expected: second }), true)
    },
  },
  {
    name: 'loses no concurrent updates from several nodes',
    async check(trial) {
      const stores = await trial.stores()
      const updates = stores.flatMap((store) =>
        Array.from({ length: 50 }, () => store.update<number>('n', (n = 0) => n + 1, wait)),
      )
      await Promise.all(updates)
      await Promise.all(stores.map((store) => until(store, 'the value is 150', () => store.peek('n') === 150)))
    },
  },
  {
    name: 'applies each concurrent increment exactly once, and returns each sum',
    async check(trial) {
      const stores = await trial.stores()
      const sums = await Promise.all(
        stores.flatMap((store) => Array.from({ length: 50 }, () => store.increment('n', 1, wait))),
      )
      deepStrictEqual(
        sums.sort((a, b) => a - b),
        Array.from({ length: 150 }, (_, i) => i + 1),
      )

      const [a, b] = stores
      strictEqual(await b.increment('n', -151, wait), -1)
      await until(a, 'the value is -1', () => a.peek('n') === -1)
    },
  },
  {
    name: 'increments integers only, and keeps their expiry time',
    async check(trial) {
      const [a] = await trial.stores()
      strictEqual(await a.increment('n', 2, { ...wait, ttl: 3_600_000 }), 2)
      const expiresAt = a.entry('n')?.expiresAt as number
      strictEqual(await a.increment('n', 3, { ...wait, ttl: 7_200_000 }), 5)
      ok(Math.abs((a.entry('n')?.expiresAt as number) - expiresAt) < 60_000, 'an increment has changed the expiry')
      for (const value of ['text', 1.5, 2n ** 60n, Number.MAX_SAFE_INTEGER]) {
        await a.put('k', value, wait)
        await rejects(a.increment('k', 1, wait), { code: 'ERR_NOT_INTEGER' })
        strictEqual(a.peek('k'), value)
      }
    },
  },
  {
    name: 'writes several values, atomically if supported',
    async check(trial) {
      const [a, b] = await trial.stores()
      const entries = Array.from({ length: 50 }, (_, i): [string, number] => [`k${i}`, i])
      await a.putMany(entries, wait)
      deepStrictEqual(
        await a.getMany(entries.map(([key]) => key)),
        entries.map(([, value]) => value),
      )
      await until(b, 'all values have arrived', () => entries.every(([key]) => b.has(key)))
      if (trial.capabilities.atomicBatch) {
        const versions = new Set(entries.map(([key]) => String(b.entry(key)?.version)))
        strictEqual(versions.size, 1)
      }
    },
  },
  {
    name: 'deletes several values, and clears a namespace without affecting other namespaces or later writes',
    async check(trial) {
      const [a, b] = await trial.stores()
      const users = a.namespace('users')
      const entries = Array.from({ length: 1500 }, (_, i): [string, number] => [`k${i}`, i])
      await users.putMany(entries, wait)
      await a.putMany(entries.slice(0, 3), wait)

      strictEqual(await users.deleteMany(['k0', 'k1', 'k1', 'other'], wait), 2)
      const cleared = users.clear(wait)
      // This node issues the write to k2 after the clear, so the value must survive.
      await users.put('k2', 'later', wait)
      const deleted = await cleared
      ok(deleted === 1497 || deleted === 1498, `${deleted} values were deleted`)
      deepStrictEqual(
        [...users.entries()].map(([key, { value }]) => [key, value]),
        [['k2', 'later']],
      )

      strictEqual(await a.clear(wait), 3)
      await until(b, 'only one value is left', () => [...b.namespace('users').keys()].length === 1 && !b.has('k0'))
    },
  },
  {
    name: 'gives each value of a batch its own TTL',
    async check(trial) {
      const [a] = await trial.stores()
      const own: [string, Term, { ttl?: number; stale?: number }][] = [
        ['long', 1, { ttl: 3_600_000 }],
        ['longer', 1, { stale: 3_600_000 }],
        ['forever', 1, { ttl: Number.POSITIVE_INFINITY }],
      ]

      await a.putMany([...own, ['short', 1]], { ...wait, ttl: 60_000 })
      const left = (key: string): number => Math.round(((a.entry(key)?.expiresAt ?? Number.NaN) - wallClock()) / 60_000)
      deepStrictEqual(['short', 'long', 'longer', 'forever'].map(left), [1, 60, 61, Number.NaN])
    },
  },
  {
    name: 'writes nothing if a part of a value is not a term, and reports the path',
    async check(trial) {
      const [a] = await trial.stores()
      await rejects(a.put('k', NOT_A_TERM, wait), { code: 'ERR_ENCODE', path: '.list[1]' })
      await rejects(
        a.putMany(
          [
            ['good', 1],
            ['k', NOT_A_TERM],
          ],
          wait,
        ),
        { code: 'ERR_ENCODE' },
      )
      deepStrictEqual([a.has('k'), a.has('good')], [false, false])
    },
  },
  {
    name: 'computes a value once in the whole cluster',
    async check(trial) {
      const stores = await trial.stores()
      const computation = new HeldComputation<string>()
      const asked = [...stores, ...stores].map((store) => store.get('k', computation.run, wait))
      await computation.begun.promise
      computation.value.resolve('world')
      deepStrictEqual(await Promise.all(asked), new Array<string>(6).fill('world'))
      strictEqual(computation.calls, 1)
      ok(!(await computation.begun.promise).aborted, 'the signal of a successful computation has aborted')
      for (const store of stores) strictEqual(await store.get('k', never), 'world')
    },
  },
  {
    name: 'rejects all callers if a computation throws, stores nothing, and computes again for the next caller',
    async check(trial) {
      const [a, b, c] = await trial.stores()
      const failing = new HeldComputation()
      const failure = new RangeError('too far')
      const here = a.get('k', failing.run, wait)
      await failing.begun.promise
      const others = [b, c].map((store) => store.get('k', never, wait))

      const observed = [
        rejects(here, (error: unknown) => error === failure),
        ...others.map((other) => rejects(other, { code: 'ERR_COMPUTE', message: /too far/, node: trial.name(0) })),
      ]

      // Gives the other callers time to start waiting, which cannot be observed.
      for (let i = 0; i < 50; i++) await yieldToEventLoop()
      failing.value.reject(failure)
      await Promise.all(observed)

      deepStrictEqual(
        [a, b, c].map((store) => store.has('k')),
        [false, false, false],
      )
      strictEqual(await b.get('k', () => 1, wait), 1)
    },
  },
  {
    name: 'lets another caller compute if the first one takes too long, gives up, or closes its store',
    async check(trial) {
      const [a, b, c] = await trial.stores()
      const [slow, given, held] = [new HeldComputation(), new HeldComputation(), new HeldComputation()]
      const tooLate = rejects(a.get('slow', slow.run, { ...wait, computeTimeout: 50 }), { code: 'ERR_COMPUTE_TIMEOUT' })
      await slow.begun.promise
      strictEqual(await b.get('slow', () => 'by b', wait), 'by b')
      await tooLate

      const controller = new AbortController()
      const gaveUp = rejects(a.get('given', given.run, { ...wait, signal: controller.signal }), /enough/)
      await given.begun.promise
      const next = b.get('given', () => 'by b', wait)
      controller.abort(new Error('enough'))
      strictEqual(await next, 'by b')
      await gaveUp

      const closed = rejects(c.get('held', held.run, wait), { code: 'ERR_CLOSED' })
      await held.begun.promise
      const successor = b.get('held', () => 'by b', wait)
      await c.close()
      strictEqual(await successor, 'by b')
      await closed
    },
  },
  {
    name: 'returns a computed value, however short its TTL',
    async check(trial) {
      const stores = await trial.stores()
      for (let i = 0; i < 15; i++) {
        const [here, there] = [stores[i % 3], stores[(i + 1) % 3]] as [Store, Store]
        const values = await Promise.all([
          here.get(`k${i}`, () => i, { ...wait, ttl: i % 2 }),
          there.get(`k${i}`, () => i, { ...wait, ttl: i % 2 }),
        ])
        deepStrictEqual(values, [i, i])
      }
    },
  },
  {
    name: 'aborts a computation if its key is written, and returns the written value to all callers',
    async check(trial) {
      const [a, b, c] = await trial.stores()
      const computation = new HeldComputation()
      const computed = a.get('k', computation.run, wait)
      const signal = await computation.begun.promise
      const waited = c.get('k', never, wait)

      await yieldToEventLoop()
      await b.put('k', 'written', wait)
      deepStrictEqual(await Promise.all([computed, waited]), ['written', 'written'])
      ok(signal.aborted, 'the computation was not aborted')
      strictEqual(a.stats.failed, 0)
    },
  },
  {
    name: 'continues a computation if its key is deleted and had no value',
    async check(trial) {
      const [a, b] = await trial.stores()
      const computation = new HeldComputation<string>()
      const computed = a.get('k', computation.run, wait)
      await computation.begun.promise
      strictEqual(await b.delete('k', wait), false)
      computation.value.resolve('computed')
      strictEqual(await computed, 'computed')
      strictEqual(await b.get('k', never, wait), 'computed')
    },
  },
  {
    name: 'serves a stale value while one node recomputes it',
    async check(trial) {
      const [a, b] = await trial.stores()
      await a.put('k', 'old', { ...wait, ttl: 0, stale: 3_600_000 })
      await until(b, 'the value has arrived', () => b.has('k'))
      strictEqual(await b.get('k', () => 'new', { ttl: 3_600_000 }), 'old')
      await Promise.all([a, b].map((store) => until(store, 'the value is refreshed', () => store.peek('k') === 'new')))
      strictEqual(await a.get('k', never), 'new')
    },
  },
  {
    name: 'removes expired values on all nodes, and accepts new ones',
    async check(trial) {
      const stores = await trial.stores()
      const [a, b] = stores
      const gone = stores.map(
        (store) =>
          new Promise<void>((resolve) => {
            store.on('change', ({ key, entry }) => {
              if (key === 'k' && entry === undefined) resolve()
            })
          }),
      )

      await a.put('k', 1, { ...wait, ttl: 20, stale: 20 })
      await Promise.all(gone)
      deepStrictEqual(
        stores.map((store) => store.has('k')),
        [false, false, false],
      )

      await b.put('k', 2, { ...wait, expected: 'absent' })
      await until(a, 'the value has arrived', () => a.peek('k') === 2)
    },
  },
  {
    name: 'replicates all values to a node that joins later',
    async check(trial) {
      const early = [trial.store(0), trial.store(1)]
      await trial.ready(early)
      const [a] = early as [Store, Store]
      await a.putMany(
        Array.from({ length: 500 }, (_, i): [string, Term] => [`k${i}`, i]),
        wait,
      )
      for (let i = 0; i < 100; i++) await a.delete(`k${i}`, wait)

      const late = trial.store(2)
      await late.ready(wait)
      strictEqual([...late.keys()].length, 400)
      strictEqual(late.peek('k499'), 499)
      strictEqual(String(late.entry('k499')?.version), String(a.entry('k499')?.version))

      await late.put('k499', 'late', wait)
      await until(a, 'the value has arrived', () => a.peek('k499') === 'late')
    },
  },
  {
    name: 'watches the existing values, and then the changes from other nodes',
    async check(trial) {
      const [a, b] = await trial.stores()
      await a.put('user.1', 'ada', wait)
      await until(b, 'the value has arrived', () => b.has('user.1'))

      const watch = b.watch({ prefix: 'user.' })
      deepStrictEqual(summarize(await watch.next()), ['put', 'user.1', 'snapshot'])
      deepStrictEqual(summarize(await watch.next()), ['synced', undefined, undefined])

      const next = watch.next()
      await a.put('other', 1, wait)
      await a.put('user.2', 'bob', wait)
      deepStrictEqual(summarize(await next), ['put', 'user.2', 'put'])

      const last = watch.next()
      await a.delete('user.1', wait)
      deepStrictEqual(summarize(await last), ['delete', 'user.1', 'delete'])
      watch.close()
    },
  },
  {
    name: 'supports the durability levels and options that it declares, and rejects the rest',
    async check(trial) {
      const { capabilities } = trial
      const refused = (options: Omit<StoreOptions, 'engine'>): void => {
        throws(() => trial.store(0, { name: 'refused', ...options }), { code: 'ERR_UNSUPPORTED' })
      }

      const all: readonly Durability[] = ['local', 'majority', 'all']
      for (const durability of all) if (!capabilities.durability.includes(durability)) refused({ durability })
      if (!capabilities.loader) refused({ loader: trial.name(0) })
      if (!capabilities.members) refused({ members: [trial.name(0)] })
      if (!capabilities.disk) refused({ directory: '/nowhere' })
      if (!trial.subject.engine.limits) refused({ maxEntries: 1 })
      if (!trial.subject.engine.keep) refused({ keep: 'used' })
      if (!capabilities.functions) refused({ functions: { from: [trial.name(0)] } })

      const [a, b] = await trial.stores()
      for (const durability of capabilities.durability) {
        await a.put('k', durability, { ...wait, durability })
        await until(b, 'the value has arrived', () => b.peek('k') === durability)
      }
    },
  },
  {
    name: 'distributes functions, if supported',
    async check(trial) {
      if (!trial.capabilities.functions) return
      const from = [0, 1, 2].map((node) => trial.name(node))
      const [a, b] = await trial.stores({ functions: { from } })
      await a.define('sum', (x: number, y: number) => x + y)
      strictEqual(await b.call('sum', [1, 4], never), 5)
    },
  },
  {
    name: 'rejects pending calls when it is closed, and can be opened again',
    async check(trial) {
      const [a, b] = await trial.stores()
      await b.put('k', 1, wait)
      const rejected = rejects(a.get('other', new HeldComputation().run, wait), { code: 'ERR_CLOSED' })
      const writes = Array.from({ length: 20 }, (_, i) => a.put(`late ${i}`, i, wait))
      const outcomes = Promise.allSettled(writes)

      await a.close()
      await rejected
      for (const outcome of await outcomes) {
        if (outcome.status === 'rejected') strictEqual(outcome.reason.code, 'ERR_CLOSED')
      }
      await rejects(a.put('k', 2), { code: 'ERR_CLOSED' })
      strictEqual(a.status.role, 'closed')

      const again = trial.store(0)
      await again.ready(wait)
      strictEqual(again.peek('k'), 1)
      await again.put('k', 2, wait)
      await until(b, 'the value is 2', () => b.peek('k') === 2)
    },
  },
]

function summarize({ value }: IteratorResult<{ type: string; key?: string; cause?: string }, undefined>) {
  return [value?.type, value?.key, value?.cause]
}
