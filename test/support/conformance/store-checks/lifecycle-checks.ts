import { deepStrictEqual, rejects, strictEqual, throws } from 'node:assert/strict'
import type { Term } from '../../../../src/erlang/term/index.ts'
import type { Durability } from '../../../../src/store/engine/engine.ts'
import type { Store } from '../../../../src/store/store.ts'
import type { StoreOptions } from '../../../../src/store/store-options.ts'
import type { Expectation } from '../../../../src/testing/conformance.ts'

import { HeldComputation, keepSettings, type StoreTrial, summarize, until, wait } from './trial.ts'

/** Expiry, watches, options, and nodes that join or leave. */
export const LIFECYCLE_CHECKS: readonly Expectation<StoreTrial>[] = [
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
    name: 'supports every durability level and the options that it declares, and rejects the rest',
    async check(trial) {
      const { isEmbedded } = trial.subject.engine
      const refused = (options: Omit<StoreOptions, 'engine'>): void => {
        throws(() => trial.store(0, { name: 'refused', ...options }), { code: 'ERR_UNSUPPORTED' })
      }

      const all: readonly Durability[] = ['local', 'majority', 'all']
      if (!isEmbedded) refused({ loader: trial.name(0) })
      if (!isEmbedded) refused({ members: [trial.name(0)] })
      if (!isEmbedded) refused({ directory: '/nowhere' })
      if (!isEmbedded) refused({ maxEntries: 1 })
      if (!isEmbedded) refused({ keep: 'used' })

      const [a, b] = await trial.stores()
      for (const durability of all) {
        await a.put('k', durability, { ...wait, durability })
        await until(b, 'the value has arrived', () => b.peek('k') === durability)
      }
    },
  },
  {
    name: 'distributes functions',
    async check(trial) {
      const from = [0, 1, 2].map((node) => trial.name(node))
      for (const keep of keepSettings(trial)) {
        const [a, b] = await trial.stores({ name: `keep-${keep}`, keep, functions: { from } })
        await a.define('sum', (x: number, y: number) => x + y)
        strictEqual(await b.run('sum', [1, 4]), 5)
      }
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
