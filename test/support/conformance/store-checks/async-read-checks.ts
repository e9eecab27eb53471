import { deepStrictEqual, ok, rejects, strictEqual, throws } from 'node:assert/strict'
import type { Store } from '../../../../src/store/store.ts'
import { type Expectation, withCheckTimeout } from '../../../../src/testing/conformance.ts'
import { assertSameTerm, TERMS } from '../engine-trial.ts'
import { HeldComputation, keepSettings, never, type StoreTrial, summarize, until, wait } from './trial.ts'

const HOUR_MS = 3_600_000

function keepNoneCheck(name: string, check: (stores: [Store, Store, Store]) => Promise<void>): Expectation<StoreTrial> {
  return {
    name: `with keep: 'none', if supported, ${name}`,
    async check(trial) {
      if (!trial.subject.engine.isEmbedded) return check(await trial.stores({ keep: 'none' }))
      throws(() => trial.store(0, { keep: 'none' }), { code: 'ERR_UNSUPPORTED' })
    },
  }
}

/** The asynchronous reads, and stores that have no local copy to read from. */
export const ASYNC_READ_CHECKS: readonly Expectation<StoreTrial>[] = [
  {
    name: 'scans, counts and clears the keys with a prefix',
    async check(trial) {
      for (const keep of keepSettings(trial)) {
        const [a] = await trial.stores({ name: `keep-${keep}`, keep })
        const long = 'é'.repeat(1500)
        const keys = [...Array.from({ length: 600 }, (_, i) => `user:${i}`), `user:${long}a`, `user:${long}b`]
        await a.putMany(
          [...keys, 'user', 'users'].map((key) => [key, key]),
          wait,
        )
        await a.namespace('user:').put('inner', 1, wait)
        await a.put('user:expired', 1, { ...wait, ttl: Number.MIN_VALUE })

        const found: unknown[] = []
        for await (const [key, { value }] of a.scan({ prefix: 'user:' })) found.push(key === value && key)
        deepStrictEqual(found.sort(), keys.sort())
        strictEqual(await a.count({ prefix: `user:${long}a` }), 1)
        strictEqual((await a.findKeys({ filter: 'users' })).keys[0]?.key, 'users')
        strictEqual((await a.getEntry('user'))?.value, 'user')

        ok((await a.clear(wait)) >= keys.length + 2, 'too few values were deleted')
        deepStrictEqual([await a.count(), await a.namespace('user:').count()], [0, 1])
      }
    },
  },
  {
    name: 'reports when a counter expires',
    async check(trial) {
      for (const keep of keepSettings(trial)) {
        const [a] = await trial.stores({ name: `keep-${keep}`, keep })
        await a.increment('n', 1, { ...wait, ttl: HOUR_MS })
        const { value, expiresAt = 0 } = await a.increment('n', 2, { ...wait, ttl: 2 * HOUR_MS, withExpiry: true })
        strictEqual(value, 3)
        ok(Math.abs(expiresAt - ((await a.getEntry('n'))?.expiresAt as number)) < 60_000, 'the expiry is wrong')
      }
    },
  },

  keepNoneCheck('reads every acknowledged write, and rejects synchronous reads', async ([a, b]) => {
    let changes = 0
    b.on('change', () => changes++)
    for (const value of TERMS) {
      const version = await a.put('k', value, wait)
      const entry = await b.getEntry('k')
      assertSameTerm(entry?.value, value)
      ok(version.equals(entry?.version), 'the entry has another version')
    }
    strictEqual(changes, 0)

    const unawaited = a.put('k', 'pending', wait)
    strictEqual(await a.get('k'), 'pending')
    await unawaited
    for (const read of [() => a.peek('k'), () => a.has('k'), () => a.entry('k'), () => a.keys(), () => a.entries()]) {
      throws(read, { code: 'ERR_UNSUPPORTED', message: /keep: 'none'/ })
    }
  }),

  keepNoneCheck('loses no concurrent update, and lets only one caller take a value', async (stores) => {
    const change = (store: Store) => [store.update<number>('n', (n = 0) => n + 1, wait), store.increment('n', 1, wait)]
    await Promise.all(Array.from({ length: 30 }, (_, i) => change(stores[i % 3] as Store)).flat())
    const taken = await Promise.all(stores.map((store) => store.take('n', wait)))
    deepStrictEqual(taken.sort(), [60, undefined, undefined])
  }),

  keepNoneCheck('changes and keeps the expiry of a value', async ([a, b]) => {
    await a.put('k', 1, wait)
    strictEqual(await b.expire('k', HOUR_MS, wait), true)
    const expiresAt = (await a.getEntry('k'))?.expiresAt
    ok(expiresAt !== undefined, 'the value has no expiry')

    await a.put('k', 2, { ...wait, ttl: 'keep' })
    await b.putMany([['k', 3]], { ...wait, ttl: 'keep' })
    const entry = await a.getEntry('k')
    deepStrictEqual([entry?.value, entry?.expiresAt], [3, expiresAt])
  }),

  keepNoneCheck('computes a value once, and does not overwrite a concurrent write', async ([a, b, c]) => {
    const computation = new HeldComputation<string>()
    const computed = a.get('k', computation.run, wait)
    await computation.begun.promise
    const waited = b.get('k', never, wait)
    computation.value.resolve('computed')
    deepStrictEqual(await Promise.all([computed, waited]), ['computed', 'computed'])

    strictEqual(await a.get('raced', () => c.put('raced', 'written', wait).then(() => 'computed'), wait), 'written')
    await rejects(a.get('failed', never, wait), /computed again/)
    strictEqual(await a.get('failed', () => 'retried', wait), 'retried')
  }),

  keepNoneCheck('serves a stale value while it is recomputed', async ([a, b]) => {
    await a.put('k', 'old', { ...wait, ttl: 0, stale: HOUR_MS })
    await using watch = a.watch('k')
    while ((await watch.next()).value?.type !== 'synced');

    strictEqual(await b.get('k', () => 'new', { ttl: HOUR_MS }), 'old')
    await withCheckTimeout(watch.next(), 'the value was not recomputed')
    strictEqual(await a.get('k', never), 'new')
  }),

  keepNoneCheck('receives only the changes that it watches', async ([a, b]) => {
    const changed: string[] = []
    b.on('change', ({ key }) => changed.push(key))
    await a.put('user.1', 'ada', wait)

    await using watch = b.watch({ prefix: 'user.' })
    const next = async () => summarize(await withCheckTimeout(watch.next(), 'the watch received nothing'))
    deepStrictEqual(await next(), ['put', 'user.1', 'snapshot'])
    deepStrictEqual(await next(), ['synced', undefined, undefined])

    await a.put('other', 1, wait)
    await a.delete('user.1', wait)
    deepStrictEqual(await next(), ['delete', 'user.1', 'delete'])
    await b.put('user.2', 'bob', { ...wait, ttl: HOUR_MS })
    deepStrictEqual(await next(), ['put', 'user.2', 'put'])
    await a.put('user.2', 'bob', { ...wait, ttl: Number.MIN_VALUE })
    while ((await next())[2] !== 'expire');
    deepStrictEqual([...new Set(changed)], ['user.1', 'user.2'])
  }),

  {
    name: "shares a store between nodes with and without keep: 'none', if supported",
    async check(trial) {
      if (trial.subject.engine.isEmbedded) return
      const [remote, local] = [trial.store(0, { keep: 'none' }), trial.store(1)]
      const writes = Array.from({ length: 300 }, (_, i) => remote.put(`k${i % 100}`, i, wait))
      await Promise.all([...writes, local.ready(wait)])

      await until(local, 'all writes have arrived', () => local.peek('k99') === 299)
      for (let i = 0; i < 100; i++) strictEqual(local.peek(`k${i}`), 200 + i)
    },
  },
]
