import { deepStrictEqual, ok, rejects, strictEqual } from 'node:assert/strict'
import { deferred, until as waitUntil } from '../../../../src/base/wait.ts'
import type { Leader } from '../../../../src/store/locks/leader.ts'
import type { LockHandle } from '../../../../src/store/locks/roles.ts'
import type { Store } from '../../../../src/store/store.ts'
import { type Expectation, withCheckTimeout } from '../../../../src/testing/conformance.ts'
import { keepSettings, type StoreTrial, wait } from './trial.ts'

type Check = (stores: [Store, Store, Store], trial: StoreTrial) => Promise<void>

/** Runs a check with each `keep` setting. */
function roleCheck(name: string, check: Check): Expectation<StoreTrial> {
  return {
    name,
    async check(trial) {
      for (const keep of keepSettings(trial)) {
        const stores = await trial.stores({ name: `keep-${keep}`, keep })
        await check(stores, trial)
        await Promise.all(stores.map((store) => store.close()))
      }
    },
  }
}

function untilLeader(election: Leader, node: string): Promise<void> {
  const subscribe = (changed: () => void): (() => void) => {
    election.on('change', changed)
    return () => election.off('change', changed)
  }
  const elected = waitUntil(() => election.node === node, subscribe, new AbortController().signal)
  return withCheckTimeout(elected, `${node} did not become the leader`)
}

/** Ephemeral values, and everything that is built on them. */
export const ROLE_CHECKS: readonly Expectation<StoreTrial>[] = [
  roleCheck('deletes the ephemeral values of a node that leaves', async ([a, , c]) => {
    await c.put('mine', 1, { ...wait, ephemeral: true })
    await c.put('kept', 1, { ...wait, ephemeral: true })
    await c.put('kept', 2, wait)
    await a.update<number>('kept', (n = 0) => n + 1, wait)

    await using watch = a.watch('mine')
    strictEqual((await watch.next()).value?.type, 'put')
    strictEqual((await watch.next()).value?.type, 'synced')
    await c.close()
    strictEqual((await withCheckTimeout(watch.next(), 'the value was not deleted')).value?.type, 'delete')
    strictEqual(await a.get('kept'), 3)
  }),

  roleCheck('grants a lock to one caller at a time, with increasing fencing tokens', async (stores) => {
    const fences: number[] = []
    let holders = 0
    const add = (store: Store): Promise<void> => {
      const use = async ({ fence }: LockHandle): Promise<void> => {
        strictEqual(++holders, 1)
        fences.push(fence)
        await store.put('sum', ((await store.get<number>('sum')) ?? 0) + 1, { ...wait, fence })
        holders--
      }
      return store.lock('sum', use, wait)
    }

    await Promise.all([...stores, ...stores, ...stores].map(add))
    strictEqual(await stores[0].lock('sum', () => stores[0].get('sum'), wait), 9)
    deepStrictEqual(
      fences,
      [...new Set(fences)].sort((a, b) => a - b),
    )
  }),

  roleCheck('accepts a fencing token on any node, but only while its lock is held', async ([a, b]) => {
    const use = async ({ fence }: LockHandle): Promise<number> => {
      await rejects(
        b.lock('job', () => {}, { timeout: 0 }),
        { code: 'ERR_TIMEOUT' },
      )
      await b.put('k', 'held', { ...wait, fence })
      return fence
    }
    const fence = await a.lock('job', use, wait)

    await b.lock('job', () => {}, wait)
    for (const store of [a, b]) await rejects(store.put('k', 'late', { ...wait, fence }), { code: 'ERR_LOCK_LOST' })
    strictEqual(await b.get('k'), 'held')
  }),

  roleCheck('elects the next leader when the leader leaves', async ([a, b, c], trial) => {
    const observer = a.leader('chief', { candidate: false })
    const chief = c.leader('chief')
    await Promise.all([observer, chief].map((election) => untilLeader(election, trial.name(2))))
    const first = chief.fence as number

    const successor = b.leader('chief')
    await c.close()
    await Promise.all([observer, successor].map((election) => untilLeader(election, trial.name(1))))
    ok((successor.fence as number) > first, 'the fencing token did not increase')
  }),

  roleCheck('stops a singleton before it starts on another node', async ([a, b]) => {
    const events: string[] = []
    const run = (store: Store, name: string): Promise<void> => {
      const started = deferred()
      store.singleton('cron', () => {
        events.push(`start ${name}`)
        started.resolve()
        return () => events.push(`stop ${name}`)
      })
      return withCheckTimeout(started.promise, `the singleton did not start on ${name}`)
    }

    await run(b, 'b')
    await Promise.all([run(a, 'a'), b.close()])
    deepStrictEqual(events, ['start b', 'stop b', 'start a'])
  }),

  roleCheck('hands a service over with its state', async ([a, b, c], trial) => {
    const name = `counter of ${a.name}`
    const serve = (store: Store) =>
      store.service(name, (state) => ({
        handleCall() {
          state.set('n', (state.get<number>('n') ?? 0) + 1)
          return [...state.entries()]
        },
      }))
    await Promise.all([1, 2].map((node) => trial.node(0).connect(trial.name(node))))
    const client = trial.node(0).service(name)

    serve(c)
    deepStrictEqual(await client.call(null, wait), [['n', 1]])
    serve(b)
    await c.close()
    deepStrictEqual(await client.call(null, wait), [['n', 2]])
    strictEqual(await a.count(), 0)
  }),
]
