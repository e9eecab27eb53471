import { deepStrictEqual, ok, rejects, strictEqual } from 'node:assert/strict'
import { wallClock } from '../../../../src/base/timers.ts'
import { type Term, tuple } from '../../../../src/erlang/term/index.ts'
import type { Change } from '../../../../src/store/engine/engine.ts'
import type { Store } from '../../../../src/store/store.ts'
import type { Expectation } from '../../../../src/testing/conformance.ts'
import { assertSameTerm, NOT_A_TERM, TERMS } from '../engine-trial.ts'

import { never, type StoreTrial, until, wait } from './trial.ts'

/** Reads, writes and their order. */
export const VALUE_CHECKS: readonly Expectation<StoreTrial>[] = [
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
        value.list.push(5 as never)
        value.list[1].deep.push(5)
        value.tuple[0].push(5)
        deepStrictEqual(store.peek('k'), { list: [1, { deep: [2] }], tuple: tuple([3]) })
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
    name: 'rejects an update only if its function throws on the current value',
    async check(trial) {
      const stores = await trial.stores()
      const debit = (balance = 0): number => {
        if (balance === 0) throw new RangeError('insufficient funds')
        return balance - 1
      }
      for (const writer of stores) {
        for (const other of stores) {
          await writer.put('balance', 1, wait)
          await other.update('balance', debit, wait)
          await rejects(writer.update('balance', debit, wait), RangeError)
        }
      }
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
      const versions = new Set(entries.map(([key]) => String(b.entry(key)?.version)))
      strictEqual(versions.size, 1)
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
]
