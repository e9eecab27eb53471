/** @module-tag long */
import { once } from 'node:events'
import { describe, expect, it } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import type { TsunagiNode } from '../../../src/index.ts'
import { type StoreNode, StoreNodes, type StoreScene } from '../../fault/store-nodes.ts'
import { Cluster } from '../../support/cluster.ts'
import { openStores } from '../stores.ts'

const members = ['a@127.0.0.1', 'b@127.0.0.1', 'c@127.0.0.1']

/** Takes a lock, and never releases it. */
function holdForever({ store }: StoreScene): Promise<void> {
  return new Promise((resolve) => void store.lock('x', () => new Promise(() => resolve())))
}

describe.each([
  { title: 'the loader', isLoader: true },
  { title: 'a follower', isLoader: false },
])('with members, a lock that $title holds', { timeout: 120_000 }, ({ isLoader }) => {
  it('is not granted again before the holder is told, when its connections are closed', async () => {
    await using cluster = await Cluster.create()
    const { nodes } = await openStores(cluster, ['a', 'b', 'c'], { members, heartbeat: 300, lease: 2000 })
    const holder = nodes.find((node) => (node.store().status.loader === node.name) === isLoader) as TsunagiNode
    const others = nodes.filter((node) => node !== holder)
    const held = deferred<AbortSignal>()
    const released = holder.store().lock('x', ({ signal }) => {
      held.resolve(signal)
      return once(signal, 'abort')
    })
    const signal = await held.promise

    await Promise.all(others.flatMap((other) => [holder.disconnect(other.name), other.disconnect(holder.name)]))
    expect(await others[0]?.store().lock('x', () => signal.reason)).toMatchObject({ code: 'ERR_LOCK_LOST' })
    await released
  })

  it('is granted again without waiting for the lease, when the holder is killed on the same machine', async () => {
    const places = members.map((name) => ({ name }))
    await using nodes = await StoreNodes.start(places, { members, heartbeat: 300, lease: 600_000 })
    const loader = await nodes.all[0]?.run(({ store }) => store.status.loader)
    const holder = nodes.all.find(({ name }) => (name === loader) === isLoader) as StoreNode
    await holder.run(holdForever)

    holder.process.kill('SIGKILL')
    const next = nodes.all.find((node) => node !== holder) as StoreNode
    expect(await next.run(({ store }) => store.lock('x', () => 'granted', { timeout: 50_000 }))).toBe('granted')
  })
})
