import { deepStrictEqual, ok, rejects, strictEqual } from 'node:assert/strict'
import { yieldToEventLoop } from '../../../../src/base/timers.ts'
import type { Store } from '../../../../src/store/store.ts'
import type { Expectation } from '../../../../src/testing/conformance.ts'

import { HeldComputation, never, type StoreTrial, until, wait } from './trial.ts'

/** Computed values and their leases. */
export const COMPUTATION_CHECKS: readonly Expectation<StoreTrial>[] = [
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
      // If the new value arrived before the first caller noticed its timeout, that caller would get the value instead.
      strictEqual(await b.get('slow', () => tooLate.then(() => 'by b'), wait), 'by b')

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
          here.get(`k${i}`, () => i, { ...wait, ttl: 1 }),
          there.get(`k${i}`, () => i, { ...wait, ttl: 1 }),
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
      // An engine should discard the result, but may store it. Either way, the nodes must agree.
      const stored = await b.get('k', () => 'recomputed', wait)
      strictEqual(await a.get('k', never, wait), stored)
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
]
