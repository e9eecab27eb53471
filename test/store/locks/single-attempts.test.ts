/** @module-tag slow */
import { once } from 'node:events'
import { describe, expect, it, vi } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import type { Store, StoreOptions } from '../../../src/store/index.ts'
import { storeInternals } from '../../../src/store/store-impl.ts'
import { FakeClock } from '../../../src/testing/index.ts'
import { clusterOf, roundTrip } from '../../calls/support.ts'

const HEARTBEAT_MS = 1000
const MEMBERS = ['node1@127.0.0.1', 'node2@127.0.0.1', 'node3@127.0.0.1']

/** Opens a store on three nodes, and returns a follower's. Time passes only when the test says so. */
async function setup(options: StoreOptions) {
  const clock = new FakeClock()
  const cluster = await clusterOf(3, { clock })

  async function pass(heartbeats: number): Promise<void> {
    for (let i = 0; i < 4 * heartbeats; i++) {
      clock.advance(HEARTBEAT_MS / 4)
      await Promise.all(cluster.nodes.map(roundTrip))
    }
  }

  async function passUntil<T>(promise: Promise<T>): Promise<T> {
    let isSettled = false
    const settle = () => (isSettled = true)
    promise.then(settle, settle)
    while (!isSettled) await pass(0.25).then(() => new Promise(setImmediate))
    return promise
  }

  const stores = cluster.nodes.map((node) => node.store({ heartbeat: HEARTBEAT_MS, ...options }))
  await passUntil(Promise.all(stores.map((store) => store.ready({ nodes: 2 }))))
  const follower = cluster.nodes.findIndex(({ name }) => name !== stores[0]?.status.loader)
  const cutOff = () => cluster.partition(cluster.nodes.slice(follower, follower + 1))
  return { cutOff, pass, passUntil, store: stores[follower] as Store }
}

describe('a lock with a timeout of 0, on a node without a loader', () => {
  it.for([
    ['waits for a short election', MEMBERS, 1, 'granted'],
    ['is refused once the node is cut off from the members', MEMBERS, 3, 'ERR_NO_QUORUM'],
    ['is refused once the node is cut off from automatic voters', undefined, 3, 'ERR_NO_QUORUM'],
  ] as const)('%s', async ([, members, heartbeats, expected]) => {
    const { pass, passUntil, store } = await setup(members === undefined ? {} : { members })
    const { core, roles } = storeInternals(store)
    const elected = deferred()
    const submit = core.engine.submit.bind(core.engine)
    vi.spyOn(core.engine, 'submit').mockImplementation((...args) => elected.promise.then(() => submit(...args)))

    roles.loaderChanged(undefined)
    const outcome = store.lock('job', () => 'granted', { timeout: 0 }).catch(({ code }) => code)
    await pass(heartbeats)
    roles.loaderChanged(store.status.loader)
    elected.resolve()
    expect(await passUntil(outcome)).toBe(expected)
  })

  it('is lost like any other lock once it has been granted', async () => {
    const { cutOff, passUntil, store } = await setup({ members: MEMBERS, lease: 10 * HEARTBEAT_MS })
    const granted = deferred()
    const hold = async ({ signal }: { signal: AbortSignal }): Promise<unknown> => {
      granted.resolve()
      await once(signal, 'abort')
      return signal.reason
    }
    const reason = store.lock('job', hold, { timeout: 0 })
    await passUntil(granted.promise)

    cutOff()
    expect(await passUntil(reason)).toMatchObject({ code: 'ERR_LOCK_LOST' })
  })
})
