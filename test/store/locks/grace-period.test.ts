/** @module-tag slow */
import { once } from 'node:events'
import { setTimeout as pause } from 'node:timers/promises'
import { describe, expect, it, vi } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import type { TsunagiNode } from '../../../src/index.ts'
import { internalsOf } from '../../../src/node/internals.ts'
import { startCluster } from '../../../src/testing/index.ts'
import { describeEveryEngine } from '../every-engine.ts'

/** Longer than any test, so a shutdown that waits it out fails. */
const gracePeriod = 600_000
/** Without a grace period, a shutdown reaches its locks well within this time. */
const SETTLE_MS = 300

describeEveryEngine('a lock with a `gracePeriod`', (open) => {
  it.for(['call', 'store'])('stays with a leaving node until its job ends, if the %s sets it', async (where) => {
    await using scene = await open(where === 'store' ? { gracePeriod } : {})
    const [old, next] = scene.stores
    const lock = await old.lock('invoice', where === 'call' ? { gracePeriod } : {})
    const successor = next.lock('invoice', () => next.get('paid'))

    const left = scene.cluster.nodes[0]?.leave({ deadline: 100 })
    await pause(SETTLE_MS)
    await old.lock('ledger', () => old.put('paid', true, { fence: lock.fence }))
    expect(lock.signal.aborted).toBe(false)
    await lock.release()

    expect(await successor).toBe(true)
    await left
  })
})

describe('the `gracePeriod` of locks', () => {
  it("spares a lock without one the search through a leaving node's calls", async () => {
    await using cluster = await startCluster(1)
    const [node] = cluster.nodes
    const held = await node.store().lock('export', { gracePeriod })
    const left = node.leave()
    using has = vi.spyOn(internalsOf(node).shutdown, 'has')

    await node.store().lock('cleanup', () => {})
    expect(has).not.toHaveBeenCalledWith('earlier-call')
    await Promise.all([held.release(), left])
  })

  it('covers a call that is waiting for its lock, but not a call that is made after leave()', async () => {
    await using cluster = await startCluster(2, { store: { gracePeriod } })
    const [node, other] = cluster.nodes
    const held = await other.store().lock('export')
    const waiting = node.store().lock('export', ({ signal }) => signal.aborted)

    const left = node.leave()
    const later = await node.store().lock('later')
    const isAborted = once(later.signal, 'abort')
    await pause(SETTLE_MS)
    await held.release()

    expect(await waiting).toBe(false)
    await isAborted
    await Promise.all([later.release(), left])
  })

  it.for([0, 50])("lets a call's %i ms replace the store's default, and then aborts the job", async (own) => {
    await using cluster = await startCluster(1, { store: { gracePeriod } })
    const [node] = cluster.nodes
    const lock = await node.store().lock('export', { gracePeriod: own })

    const left = node.leave()
    if (!lock.signal.aborted) await once(lock.signal, 'abort')

    expect(lock.signal.reason).toMatchObject({ code: 'ERR_CLOSED' })
    await Promise.all([lock.release(), left])
  })

  it('does not apply to singletons', async () => {
    await using cluster = await startCluster(1, { store: { gracePeriod } })
    const [node] = cluster.nodes
    const singleton = node.store().singleton('cron', () => {})
    await expect.poll(() => singleton.isRunning).toBe(true)

    await node.leave()

    expect(singleton.isRunning).toBe(false)
  })

  it("keeps idle members voting while a job uses the store's default", async () => {
    const members = [1, 2, 3].map((number) => `node${number}@127.0.0.1`)
    await using cluster = await startCluster(3, { store: { gracePeriod, members } })
    const [busy, ...idle] = cluster.nodes
    await Promise.all(cluster.nodes.map((node) => node.store().ready({ nodes: 2 })))
    const lock = await busy.store().lock('export')

    const left = [busy.leave()]
    await pause(SETTLE_MS)
    left.push(...idle.map((node) => node.leave({ deadline: 200 })))
    // Without the period, a member keeps its vote for a second after its deadline.
    await pause(1500)

    expect(idle.map((node) => internalsOf(node).shutdown.hasReached('services'))).toEqual([false, false])
    await busy.store().put('exported', true, { fence: lock.fence })
    await Promise.all([lock.release(), ...left])
  })

  it.for([-1, 1.5, Number.POSITIVE_INFINITY, '60s'])('rejects %s', async (value) => {
    await using cluster = await startCluster(1)
    const [node] = cluster.nodes
    const options = { gracePeriod: value as number }

    expect(() => node.store({ name: 'other', ...options })).toThrow(/gracePeriod.*milliseconds/)
    await expect(node.store().lock('export', options)).rejects.toThrow(/gracePeriod.*milliseconds/)
  })
})

describe('a leaving provider whose lock has a `gracePeriod`', () => {
  const where = (node: TsunagiNode) => ({ worker: { name: () => node.name } })
  type Worker = ReturnType<typeof where>['worker']

  it('passes new calls to another provider, unless they are pinned or there is none', async () => {
    await using cluster = await startCluster(3)
    const [old, next, web] = cluster.nodes
    old.expose(where(old))
    const exposure = next.expose(where(next))
    const worker = web.proxy<Worker>('worker')
    const ask = async () => new Set([await worker.name(), await worker.name()])
    await expect.poll(ask).toEqual(new Set([old.name, next.name]))
    await old.proxy<Worker>('worker', { node: next.name }).name()
    const lock = await old.store().lock('export', { gracePeriod })

    const left = old.leave()
    try {
      expect(await ask()).toEqual(new Set([next.name]))
      expect(await web.proxy<Worker>('worker', { node: old.name }).name()).toBe(old.name)
      await exposure.close()
      expect(await worker.name()).toBe(old.name)
    } finally {
      await Promise.all([lock.release(), left])
    }
  })

  it('gives the period to a call that it has accepted, but that has not requested its lock yet', async () => {
    await using cluster = await startCluster(2, { store: { gracePeriod } })
    const [old, web] = cluster.nodes
    const [accepted, loaded] = [deferred(), deferred()]
    const billing = {
      async charge(): Promise<boolean> {
        accepted.resolve()
        await loaded.promise
        return old.store().lock('invoice', ({ signal }) => pause(SETTLE_MS).then(() => !signal.aborted))
      },
    }
    old.expose({ billing })
    const lock = await old.store().lock('export')
    const charged = web.proxy<typeof billing>('billing').charge()
    await accepted.promise

    const left = old.leave({ deadline: 100 })
    void lock.release().then(() => pause(SETTLE_MS).then(loaded.resolve))

    expect(await charged).toBe(true)
    await left
  })
})
