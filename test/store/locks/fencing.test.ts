/** @module-tag slow */
import { AsyncLocalStorage } from 'node:async_hooks'
import { setImmediate } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { silentLogger } from '../../../src/base/logger.ts'
import { deferred } from '../../../src/base/wait.ts'
import type { TsunagiNode } from '../../../src/index.ts'
import { isRoleKey } from '../../../src/store/engine/role-rules.ts'
import type { LockHandle, Store } from '../../../src/store/index.ts'
import { storeInternals } from '../../../src/store/store-impl.ts'
import { startCluster } from '../../../src/testing/index.ts'
import { describeEveryEngine, openDefaultStores } from '../every-engine.ts'

const WAIT = { timeout: 30_000 }
const LOST = 'ERR_LOCK_LOST'

const outcome = (write: Promise<unknown>) =>
  write.then(
    () => 'written',
    (error) => error.code,
  )

/** Removes a role's holder, as a loader or a server does. The holder finds out only when the promise resolves. */
function revoke(store: Store, name: string): Promise<unknown> {
  const { engine, table } = storeInternals(store).core
  const key = Array.from(table.entries(), ([key]) => key).find((key) => isRoleKey(key) && key.includes(`\0${name}\0`))
  return engine.submit({ kind: 'delete', key: key as string }, {})
}

const WRITES: Record<string, (store: Store) => Promise<unknown>> = {
  put: (store) => store.put('stock', 0),
  "put with `ttl: 'keep'`": (store) => store.put('stock', 0, { ttl: 'keep' }),
  putMany: (store) => store.putMany([['stock', 0]], { ttl: 'keep' }),
  update: (store) => store.update('stock', () => 0),
  increment: (store) => store.increment('stock'),
  expire: (store) => store.expire('stock', 0),
  take: (store) => store.take('stock'),
  delete: (store) => store.delete('stock'),
  deleteMany: (store) => store.deleteMany(['stock']),
  clear: (store) => store.clear(),
  namespace: (store) => store.namespace('shop').put('stock', 0),
}

describeEveryEngine('writes under a lock', (open) => {
  it.for([{}, { ttl: 600_000 }])('fail once it is revoked, before the holder knows (%o)', WAIT, async (options) => {
    await using scene = await open(options)
    const [first, , store] = scene.stores
    await first.put('stock', 10)

    for (const [name, write] of Object.entries(WRITES)) {
      const [, result] = await store.lock('sale', () => Promise.all([revoke(store, 'sale'), outcome(write(store))]))
      expect([name, result]).toEqual([name, LOST])
    }

    expect(await first.get('stock', { consistent: true })).toBe(10)
  })

  it('carry the tokens of all enclosing locks, and their own', WAIT, async () => {
    await using scene = await open()
    const [, store] = scene.stores

    for (const lost of ['none', 'outer', 'inner', 'handle']) {
      await using handle = await store.lock('handle')
      const write = () =>
        Promise.all([lost !== 'none' && revoke(store, lost), outcome(store.increment('n', 1, { fence: handle.fence }))])
      const [, result] = await store.lock('outer', () => store.lock('inner', write))
      expect([lost, result]).toEqual([lost, lost === 'none' ? 'written' : LOST])
    }

    expect(await store.get('n', { consistent: true })).toBe(1)
  })

  it.for([true, false])('stay fenced after its function only if it was lost (%s)', WAIT, async (isLost) => {
    await using scene = await open()
    const [, , store] = scene.stores
    const settled = deferred()
    let later: Promise<string>[] = []

    const sale = store.lock('sale', () => {
      const writes = [() => store.put('y', 1), () => store.lock('inner', () => store.put('z', 1))]
      later = writes.map((write) => outcome(settled.promise.then(write)))
      return Promise.all([isLost && revoke(store, 'sale'), store.put('x', 1)])
    })
    const first = await outcome(sale)
    settled.resolve()

    expect([first, ...(await Promise.all(later))]).toEqual([...new Array(2).fill(isLost ? LOST : 'written'), 'written'])
  })

  it('succeed while it is held, even if its function does not await them', WAIT, async () => {
    await using scene = await open()
    const [, , store] = scene.stores
    const addSlowly = async (n = 0) => (await setImmediate(n)) + 1

    const { writes } = await store.lock('sale', () => ({
      writes: [store.update<number>('n', addSlowly), store.increment('n'), store.update<number>('n', addSlowly)],
    }))

    expect(await Promise.all(writes.map(outcome))).toEqual(['written', 'written', 'written'])
    expect(await store.get('n', { consistent: true })).toBe(3)
  })
})

describe('a lost lock', () => {
  it("does not fence other callers' writes, other stores or subscribers", async () => {
    await using scene = await openDefaultStores()
    const [[store], [node]] = [scene.stores, scene.cluster.nodes]
    const [revoked, notified] = [deferred(), deferred<string>()]
    const outsider = revoked.promise.then(() => outcome(store.increment('n')))

    const results = await store.lock('sale', async () => {
      const onMessage = () => void outcome(store.put('seen', true)).then(notified.resolve)
      node?.pubsub('events').subscribe('sold', { onMessage })
      // Its update shares a queue with the outsider's.
      const slow = outcome(store.update('n', () => revoked.promise.then(() => 100)))
      await revoke(store, 'sale')
      revoked.resolve()
      node?.pubsub('events').broadcast('sold', 1)

      const elsewhere = outcome(node?.store({ name: 'other' }).put('n', 1) as Promise<unknown>)
      return Promise.all([slow, outsider, elsewhere, notified.promise])
    })

    expect(results).toEqual([LOST, 'written', 'written', 'written'])
    expect(await store.get('n')).toBe(1)
  })

  it.for(['sale', 'next sale'])('does not fence the next run of a job, under the lock %j', async (name) => {
    await using scene = await openDefaultStores()
    const [store] = scene.stores
    const settled = deferred()

    const { next } = await store.lock('sale', async () => {
      await revoke(store, 'sale')
      await outcome(store.put('n', 1))
      return { next: settled.promise.then(() => outcome(store.lock(name, () => store.put('n', 2)))) }
    })
    settled.resolve()

    expect(await next).toBe('written')
  })

  it('fences a lock that is acquired before its function has settled', async () => {
    await using scene = await openDefaultStores()
    const [store] = scene.stores

    const result = await store.lock('sale', async () => {
      await revoke(store, 'sale')
      return outcome(store.lock('inner', () => store.put('n', 1)))
    })

    expect(result).toBe(LOST)
  })

  it('tells a loop that writes outside any lock where to schedule its next run', async () => {
    await using scene = await openDefaultStores()
    const [store] = scene.stores
    const settled = deferred()

    const { next } = await store.lock('sale', async () => {
      await revoke(store, 'sale')
      await outcome(store.put('n', 1))
      return { next: settled.promise.then(() => store.increment('polls')) }
    })
    settled.resolve()

    const message = expect.stringMatching(/^the lock "sale" .*next run outside the lock's function/)
    await expect(next).rejects.toMatchObject({ code: LOST, message })
  })

  it('does not fence the code that has acquired it as a handle', async () => {
    await using scene = await openDefaultStores()
    const [store] = scene.stores
    await using lock = await store.lock('sale')
    await revoke(store, 'sale')

    const writes = [store.put('n', 1), store.put('n', 2, { fence: lock.fence })]
    expect(await Promise.all(writes.map(outcome))).toEqual(['written', LOST])
  })
})

describe("an abort listener's writes", () => {
  type Listen = (handle: LockHandle) => Promise<void>
  const HOLDERS: Record<string, [role: string, hold: (store: Store, listen: Listen) => unknown]> = {
    lock: ['feed', (store, listen) => store.lock('feed', listen).catch(() => {})],
    singleton: ['feed', (store, listen) => store.singleton('feed', listen)],
    service: [
      'service feed',
      (store, listen) =>
        store.service('feed', (_, context) => {
          void listen(context)
          return { handleCall: () => null }
        }),
    ],
  }

  it.for(Object.entries(HOLDERS))('fail once its %s is lost', WAIT, async ([kind, [role, hold]]) => {
    await using scene = await openDefaultStores()
    const [store] = scene.stores
    const [listening, saved] = [deferred(), deferred<string>()]
    hold(store, async ({ signal }) => {
      signal.addEventListener('abort', () => void outcome(store.put('cursor', 100)).then(saved.resolve))
      listening.resolve()
      await saved.promise
    })
    await listening.promise
    if (kind === 'service') await scene.cluster.nodes[0]?.service('feed').call(null, WAIT)

    await revoke(store, role)

    expect(await saved.promise).toBe(LOST)
  })

  it("fail if a service's own write is the first to find its role lost", WAIT, async () => {
    await using scene = await openDefaultStores()
    const [, , store] = scene.stores
    const saved = deferred<string>()
    const stop = new AbortController()
    store.service('feed', (state, { signal }) => {
      signal.addEventListener('abort', () => void outcome(store.put('cursor', 100)).then(saved.resolve))
      return {
        handleCall() {
          stop.abort()
          void revoke(store, 'service feed').catch(() => {})
          state.set('n', 1)
        },
      }
    })
    scene.cluster.nodes[2]
      ?.service('feed')
      .call(null, { signal: stop.signal })
      .catch(() => {})

    expect(await saved.promise).toBe(LOST)
  })

  it('are stored before a closed singleton passes on', WAIT, async () => {
    await using scene = await openDefaultStores()
    const [store] = scene.stores
    const save = () => void outcome(store.update('cursor', () => setImmediate(100)))
    const singleton = store.singleton('feed', ({ signal }) => signal.addEventListener('abort', save))
    await expect.poll(() => singleton.isRunning, WAIT).toBe(true)

    await singleton.close()

    expect(await store.get('cursor', { consistent: true })).toBe(100)
  })
})

describe("a singleton's writes", () => {
  it.for(['lost', 'closed'])('fail in its leftover callbacks once it is %s', async (end) => {
    await using scene = await openDefaultStores()
    const [store] = scene.stores
    const [ended, leftover, cleanup] = [deferred(), deferred<string>(), deferred<string>()]
    const singleton = store.singleton('cron', () => {
      void ended.promise.then(() => outcome(store.put('n', 1))).then(leftover.resolve)
      return () => outcome(store.put('stopped', true)).then(cleanup.resolve)
    })
    await expect.poll(() => singleton.isRunning, WAIT).toBe(true)

    if (end === 'lost') await revoke(store, 'cron')
    await singleton.close()
    ended.resolve()

    expect([await cleanup.promise, await leftover.promise]).toEqual([end === 'lost' ? LOST : 'written', LOST])
  })
})

describe('the processes that a singleton starts', () => {
  /** Starts a process, and returns a function that makes it call `write`. */
  const STARTS: Record<string, (node: TsunagiNode, write: () => void) => Promise<() => unknown>> = {
    handleCall: async (node, write) => {
      const server = await node.start({ handleCall: () => void write() })
      return () => server.call(null)
    },
    handleCast: async (node, handleCast) => {
      const server = await node.start({ handleCast })
      return () => server.cast(null)
    },
    handleInfo: async (node, handleInfo) => {
      const server = await node.start({ handleInfo })
      return () => node.send(server.pid, null)
    },
    handleContinue: async (node, handleContinue) => {
      const server = await node.start({ handleCast: (_, self) => self.continue(null), handleContinue })
      return () => server.cast(null)
    },
    terminate: async (node, terminate) => {
      const server = await node.start({ terminate })
      return () => server.close()
    },
    'a child that is added later': async (node, process) => {
      const supervisor = await node.supervise()
      return () => supervisor.startChild({ process, restart: 'temporary' })
    },
    "a nested supervisor's resource": async (node, close) => {
      const inner = { children: [{ id: 'resource', start: () => ({ close }) }] }
      const supervisor = await node.supervise({ children: [{ id: 'inner', supervisor: inner }] })
      return () => supervisor.close()
    },
    "an abort listener on a child's signal": async (node, write) => {
      const process = ({ signal }: { signal: AbortSignal }) =>
        new Promise(() => signal.addEventListener('abort', write))
      const supervisor = await node.supervise({ children: [{ id: 'poller', process }] })
      return () => supervisor.close()
    },
  }

  it.for(Object.entries(STARTS))('are fenced, and inherit nothing else: %s', WAIT, async ([, start]) => {
    await using scene = await openDefaultStores()
    const [[store], node] = [scene.stores, scene.cluster.nodes[0] as TsunagiNode]
    const tenant = new AsyncLocalStorage<string>()
    const [started, seen] = [deferred<() => unknown>(), deferred<unknown>()]
    const write = () => void Promise.all([tenant.getStore(), outcome(store.put('cursor', 1))]).then(seen.resolve)
    const singleton = store.singleton('importer', () => tenant.run('starter', start, node, write).then(started.resolve))
    const trigger = await started.promise
    await singleton.close()

    await tenant.run('sender', trigger)

    expect(await seen.promise).toEqual([undefined, LOST])
  })

  it('do not include a server that the singleton only calls', WAIT, async () => {
    await using scene = await openDefaultStores()
    const [[store], node] = [scene.stores, scene.cluster.nodes[0] as TsunagiNode]
    const server = await node.start({ handleCall: () => outcome(store.put('cursor', 1)) })
    const [closed, reply] = [deferred(), deferred<unknown>()]
    const singleton = store.singleton(
      'importer',
      () => void closed.promise.then(() => reply.resolve(server.call(null))),
    )
    await expect.poll(() => singleton.isRunning, WAIT).toBe(true)

    await singleton.close().then(closed.resolve)

    expect(await reply.promise).toBe('written')
  })
})

describe('a singleton that is closed during a round', () => {
  const FORMS = {
    function: (store: Store, name: string, work: () => Promise<unknown>) => store.lock(name, work),
    async handle(store: Store, name: string, work: () => Promise<unknown>) {
      await using _ = await store.lock(name)
      await work()
    },
  }

  it.for(['function', 'handle'] as const)("keeps its role until the round's locks end (%s)", WAIT, async (form) => {
    await using scene = await openDefaultStores()
    const [store, other] = scene.stores
    const [charging, charged, round, successor] = [deferred(), deferred(), deferred<string>(), deferred<unknown>()]
    const chargeAll = async () => {
      for (const id of ['1', '2']) {
        await FORMS[form](store, id, async () => {
          charging.resolve()
          await charged.promise
          await store.increment('paid')
        })
      }
    }
    const singleton = store.singleton('cron', () => void outcome(chargeAll()).then(round.resolve))
    await charging.promise
    other.singleton('cron', () => other.get('paid', { consistent: true }).then(successor.resolve))

    const closed = singleton.close()
    await expect.poll(() => singleton.isRunning).toBe(false)
    charged.resolve()
    await closed

    expect([await round.promise, await successor.promise]).toEqual(['written', 2])
  })

  it('does not fence a lock that the round requests after the handover', WAIT, async () => {
    await using scene = await openDefaultStores()
    const [store] = scene.stores
    const [closed, round] = [deferred(), deferred<string>()]
    const charge = () => outcome(store.lock('invoice', () => store.put('paid', true)))
    const singleton = store.singleton('cron', () => void closed.promise.then(charge).then(round.resolve))
    await expect.poll(() => singleton.isRunning, WAIT).toBe(true)

    await singleton.close().then(closed.resolve)

    expect(await round.promise).toBe('written')
  })

  it('can close itself from inside a lock', WAIT, async () => {
    await using scene = await openDefaultStores()
    const [store] = scene.stores
    const round = deferred<string>()
    const finish = (): Promise<unknown> => singleton.close().then(() => store.put('done', true))
    const singleton = store.singleton('cron', () => void outcome(store.lock('last', finish)).then(round.resolve))

    expect(await round.promise).toBe('written')
  })
})

describeEveryEngine("a service's writes to its store", (open) => {
  it.for([false, true])('fail once its role is lost (long polls: %s)', WAIT, async (longPolls) => {
    await using scene = await open()
    const [store] = scene.stores
    const [called, revoked, timer, handler] = [deferred<string>(), deferred(), deferred<string>(), deferred<string>()]
    const writeLater = () => revoked.promise.then(() => outcome(store.put('price', 2)))
    const service = store.service('prices', () => {
      void writeLater().then(timer.resolve)
      const handleCall = async () => {
        called.resolve(await outcome(store.put('price', 1)))
        handler.resolve(await writeLater())
      }
      return { handleCall, longPolls }
    })
    await expect.poll(() => service.isRunning, WAIT).toBe(true)
    const stop = new AbortController()
    scene.cluster.nodes[0]
      ?.service('prices')
      .call(null, { signal: stop.signal })
      .catch(() => {})
    expect(await called.promise).toBe('written')
    stop.abort()

    await revoke(store, 'service prices')
    revoked.resolve()

    expect([await timer.promise, await handler.promise]).toEqual([LOST, LOST])
  })
})

describe('a holder that resumes after its roles have passed on', () => {
  type Held = Record<'singleton' | 'service', { isRunning: boolean }> & {
    leader: { isSelf: boolean }
    signals: AbortSignal[]
  }

  it.for<[string, (held: Held) => boolean]>([
    ['leader.isSelf', ({ leader }) => leader.isSelf],
    ['singleton.isRunning', ({ singleton }) => singleton.isRunning],
    ['service.isRunning', ({ service }) => service.isRunning],
    ["a service's signal", ({ signals }) => !signals[2]?.aborted],
    ["a lock's signal", ({ signals }) => !signals[0]?.aborted],
    ["a singleton's signal", ({ signals }) => !signals[1]?.aborted],
  ])('learns that from %s before any timer has fired', WAIT, async ([, holds]) => {
    await using cluster = await startCluster(3, { logger: silentLogger, store: { heartbeat: 200, lease: 1000 } })
    const [other, , paused] = cluster.nodes
    await Promise.all(cluster.nodes.map((node) => node.store().ready({ nodes: 2, ...WAIT })))
    const store = paused.store()
    await using lock = await store.lock('job')
    const started = deferred<LockHandle>()
    const [leader, singleton] = [store.leader('billing'), store.singleton('cron', started.resolve)]
    const serving = deferred<LockHandle>()
    const service = store.service('prices', (_, context) => {
      serving.resolve(context)
      return { handleCall: () => null }
    })
    const signals = [lock, await started.promise, await serving.promise].map(({ signal }) => signal)
    // A service that is still starting keeps its role through a pause.
    await paused.service('prices').call(null, WAIT)
    const held = { leader, singleton, service, signals }
    await expect.poll(() => leader.isSelf && holds(held), WAIT).toBe(true)

    // A paused node's timers wait, as they do until a resumed process returns to its event loop.
    cluster.pause(paused)
    await other.store().lock('job', () => {}, WAIT)
    const claims = holds(held)
    cluster.resume(paused)

    expect(claims).toBe(false)
    expect(() => lock.signal.throwIfAborted()).toThrow(expect.objectContaining({ code: LOST }))
  })
})
