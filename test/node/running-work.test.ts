/** @module-tag long */
// `leave()` never hands over work that is still running: see docs/guarantees/shutdown.md.
import { once } from 'node:events'
import { setTimeout as pause, setImmediate } from 'node:timers/promises'
import { Queue, QueueEvents, Worker } from 'bullmq'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { createTsunagiBackend } from '../../src/adapters/bullmq/index.ts'
import { createRunCoordinator } from '../../src/adapters/node-cron.ts'
import { silentLogger } from '../../src/base/logger.ts'
import { deferred } from '../../src/base/wait.ts'
import { Actor, defineTask, type TsunagiNode } from '../../src/index.ts'
import { internalsOf } from '../../src/node/internals.ts'
import { startCluster } from '../../src/testing/index.ts'
import { describeEveryEngine } from '../store/every-engine.ts'

const WAIT = { timeout: 30_000 }
const PATIENT = { deadline: Number.POSITIVE_INFINITY }
/** A node that does not wait for its work closes well within this time. */
const SETTLE_MS = 500

const reaches = (node: TsunagiNode, phase: 'drain' | 'closed') =>
  vi.waitUntil(() => internalsOf(node).shutdown.hasReached(phase), WAIT)

async function startPair() {
  const warnings: string[] = []
  const logger = { ...silentLogger, warn: (_: unknown, message: string) => void warnings.push(message) }
  const cluster = await startCluster(2, { logger })
  const [old, next] = cluster.nodes
  await Promise.all(cluster.nodes.map((node) => node.store().ready({ nodes: 1, ...WAIT })))
  const losses = () => warnings.filter((text) => text.includes('leave()'))
  return { old, next, losses, [Symbol.asyncDispose]: () => cluster.close() }
}

/** Work that ignores its signal. Its first run lasts until the test finishes it. */
function createWork() {
  const [started, finished] = [deferred(), deferred()]
  const events: string[] = []
  const run = async (): Promise<void> => {
    const isFirst = events.push('start') === 1
    started.resolve()
    if (isFirst) await finished.promise
    events.push('end')
  }
  return { events, run, started: started.promise, finish: finished.resolve }
}

type Work = ReturnType<typeof createWork>
/** Starts the work on `old`, and makes `next` ready to take over. Returns a function that waits until nothing is left to do. */
type Start = (work: Work, old: TsunagiNode, next: TsunagiNode) => Promise<() => Promise<unknown>>

const startTask =
  (background: boolean): Start =>
  async ({ run, started }, old, next) => {
    const last = deferred()
    class Order extends Actor {
      #charge = defineTask(this, 'charge', run, { background })
      #last = defineTask(this, 'last', () => last.resolve(), { background })
      start() {
        this.#charge.schedule()
      }
      finish() {
        this.#last.schedule()
      }
    }
    await old.hostActors({ Order })
    await old.actor<Order>('Order', '1', WAIT).start()
    await started
    await next.hostActors({ Order })
    // A repeated task would be due before this one.
    return () => Promise.all([next.actor<Order>('Order', '1', WAIT).finish(), last.promise])
  }

/** What the error calls the work, how to start it, and how often it should run on both nodes together. */
const KINDS: Record<string, [name: string, start: Start, runs: number]> = {
  'a lock': [
    'the lock "invoice"',
    async ({ run, started }, old, next) => {
      const first = old.store().lock('invoice', run)
      await started
      const second = next.store().lock('invoice', run)
      return () => Promise.all([first, second])
    },
    2,
  ],
  'a semaphore with a handle': [
    'the lock "api"',
    async ({ run }, old, next) => {
      const [own, other] = await Promise.all([old, next].map((node) => node.store().lock('api', { concurrency: 2 })))
      const runs = [run().then(own?.release), next.store().lock('api', run, { concurrency: 2 })]
      return () => Promise.all(runs).then(other?.release)
    },
    2,
  ],
  'a singleton': [
    'the singleton "cron"',
    async ({ run, started }, old, next) => {
      old.store().singleton('cron', run)
      await started
      const second = next.store().singleton('cron', run)
      return () => vi.waitUntil(() => second.isRunning, WAIT)
    },
    2,
  ],
  'a BullMQ job': [
    'job 1 of the queue "charges"',
    async ({ run, started }, old, next) => {
      const work = (connection: TsunagiNode) => {
        const worker = new Worker('charges', run, { connection }, createTsunagiBackend).on('error', () => {})
        onTestFinished(() => worker.close(true))
        return worker.waitUntilReady()
      }
      const queue = new Queue('charges', { connection: next }, createTsunagiBackend)
      await queue.waitUntilReady()
      await work(old)
      const job = await queue.add('charge', {})
      await started
      await work(next)
      return () => vi.waitUntil(() => job.isCompleted(), WAIT)
    },
    1,
  ],
  'a background task': ['a task of Order', startTask(true), 1],
  'a foreground task': ['a task of Order', startTask(false), 1],
  'a service handler': [
    'a handler of the service "mail"',
    async ({ run, started }, old, next) => {
      old.store().service('mail', () => ({ handleCall: run }))
      const reply = next.service('mail').call(null, WAIT)
      await started
      next.store().service('mail', () => ({ handleCall: run }))
      return () => reply
    },
    1,
  ],
}

describe.for(Object.entries(KINDS))('a node that leaves while %s is running', ([, [name, start, runs]]) => {
  const inTurn = Array.from({ length: runs }, () => ['start', 'end']).flat()

  it('waits for it', WAIT, async () => {
    await using scene = await startPair()
    const work = createWork()
    const done = await start(work, scene.old, scene.next)

    const left = scene.old.leave(PATIENT)
    await pause(SETTLE_MS)
    expect([scene.old.closed, work.events]).toEqual([false, ['start']])
    work.finish()
    await left
    await done()

    expect([work.events, scene.losses()]).toEqual([inTurn, []])
  })

  it('rejects at the deadline, and closes only when it has ended', WAIT, async () => {
    await using scene = await startPair()
    const work = createWork()
    const done = await start(work, scene.old, scene.next)
    const terminate = vi.fn()
    await scene.old.start({ terminate })

    const error = await scene.old.leave({ deadline: 1000 }).catch((error) => error)
    expect(error).toMatchObject({ code: 'ERR_TIMEOUT', message: expect.stringContaining(name) })
    // The application is about to exit.
    expect(terminate).toHaveBeenCalledOnce()
    await pause(SETTLE_MS)
    expect([scene.old.closed, work.events]).toEqual([false, ['start']])

    work.finish()
    await reaches(scene.old, 'closed')
    await done()
    expect(work.events).toEqual(inTurn)
  })
})

describeEveryEngine('a job that outlasts the deadline of leave()', (open) => {
  it('keeps its lock, and can still write', WAIT, async () => {
    await using scene = await open()
    const [old, next] = scene.stores
    const work = createWork()
    const job = old.lock('invoice', () => work.run().then(() => old.put('paid', true)))
    await work.started
    const successor = next.lock('invoice', () => next.get('paid', { consistent: true }))

    await expect(scene.cluster.nodes[0]?.leave({ deadline: 500 })).rejects.toMatchObject({ code: 'ERR_TIMEOUT' })
    work.finish()

    await job
    expect(await successor).toBe(true)
  })
})

describe('work that outlasts the deadline of leave()', () => {
  const REPEATED = Object.entries(KINDS).flatMap(([kind, [, start, runs]]) => (runs === 1 ? { kind, start } : []))
  /** Prepares the old node, and returns what the work's first run does once the test lets it continue. */
  type Dependency = (old: TsunagiNode, resumed: Promise<void>) => Promise<() => Promise<unknown>>

  const LOCK_USES: Record<string, Dependency> = {
    "returns early on its lock's signal": async (old, resumed) => () =>
      old.store().lock('ledger', ({ signal }) => Promise.race([resumed, once(signal, 'abort')])),
    'waits for a lock': async (old, resumed) => {
      void resumed.then((await old.store().lock('ledger')).release)
      return () => old.store().lock('ledger', () => {})
    },
  }
  const STOPPED_PARTS: Record<string, Dependency> = {
    GenServer: async (old, resumed) => {
      const server = await old.start({ handleCall: () => null })
      return () => resumed.then(() => server.call(null))
    },
    module: async (old, resumed) => {
      const slow = { run: () => resumed }
      old.expose({ slow })
      return () => old.proxy<typeof slow>('slow', { timeout: 2500 }).run()
    },
  }

  async function startWork(start: Start, dependency: Dependency, old: TsunagiNode, next: TsunagiNode) {
    const [started, resumed] = [deferred(), deferred()]
    const use = await dependency(old, resumed.promise)
    const events: string[] = []
    const run = async (): Promise<void> => {
      started.resolve()
      if (events.push('start') === 1) await use()
      events.push('end')
    }
    const work = { events, run, started: started.promise, finish: resumed.resolve }
    return { ...work, done: await start(work, old, next) }
  }

  describe.for(REPEATED)('$kind', ({ start }) => {
    it.for(Object.entries(LOCK_USES))('is not interrupted if it %s', WAIT, async ([, dependency]) => {
      await using scene = await startPair()
      const work = await startWork(start, dependency, scene.old, scene.next)

      await expect(scene.old.leave({ deadline: 500 })).rejects.toMatchObject({ code: 'ERR_TIMEOUT' })
      expect(work.events).toEqual(['start'])
      work.finish()
      await work.done()

      expect(work.events).toEqual(['start', 'end'])
    })

    it.for(Object.entries(STOPPED_PARTS))("runs again if it fails for its node's %s", WAIT, async ([, dependency]) => {
      await using scene = await startPair()
      const work = await startWork(start, dependency, scene.old, scene.next)

      await scene.old.leave({ deadline: 500 }).catch(() => {})
      work.finish()
      await work.done()

      await expect.poll(() => work.events, WAIT).toEqual(['start', 'start', 'end'])
    })
  })
})

describe("a leaving node's BullMQ job", () => {
  async function startJob(node: TsunagiNode, other: TsunagiNode, run: () => Promise<unknown>) {
    const queue = new Queue('charges', { connection: other }, createTsunagiBackend)
    await queue.waitUntilReady()
    const worker = new Worker('charges', run, { connection: node }, createTsunagiBackend).on('error', () => {})
    onTestFinished(() => worker.close(true))
    const onFailed = vi.fn()
    const [job] = await Promise.all([queue.add('charge', {}), once(worker.on('failed', onFailed), 'active')])
    return { job, onFailed }
  }

  it('fails as usual during the drain', WAIT, async () => {
    await using scene = await startPair()
    const decline = () => reaches(scene.old, 'drain').then(() => Promise.reject(new Error('declined')))
    const { job, onFailed } = await startJob(scene.old, scene.next, decline)

    await scene.old.leave(PATIENT)

    expect([await job.getState(), onFailed.mock.calls.length]).toEqual(['failed', 1])
  })

  it("returns to its queue if a singleton's signal ends it, and the warning names it", WAIT, async () => {
    await using scene = await startPair()
    const started = deferred<{ signal: AbortSignal }>()
    scene.old.store().singleton('consumer', started.resolve)
    const { signal } = await started.promise
    const { job, onFailed } = await startJob(scene.old, scene.next, () => pause(WAIT.timeout, null, { signal }))

    await scene.old.leave({ deadline: 2000 })

    expect([await job.getState(), onFailed.mock.calls]).toEqual(['waiting', []])
    expect(scene.losses()).toEqual([expect.stringContaining('job 1 of the queue "charges": The operation was aborted')])
  })

  it("does not fail if close() aborts its lock's signal", WAIT, async () => {
    await using scene = await startPair()
    const locked = deferred()
    const run = () =>
      scene.old.store().lock('ledger', ({ signal }) => pause(WAIT.timeout, locked.resolve(), { signal }))
    const { job, onFailed } = await startJob(scene.old, scene.next, run)
    await locked.promise

    await scene.old.close()

    expect([await job.isFailed(), onFailed.mock.calls]).toEqual([false, []])
  })
})

describe("a leaving node's singleton", () => {
  const STOPS: Record<string, (signal: AbortSignal, stop: () => void) => Promise<unknown> | (() => unknown)> = {
    'a cleanup': (_, stop) => stop,
    'an async cleanup': (_, stop) => async () => stop(),
    'awaiting its signal': (signal, stop) => once(signal, 'abort').then(stop),
  }

  it.for<[string, boolean]>([
    ['a cleanup', true],
    ['a cleanup', false],
    ['an async cleanup', false],
    ['awaiting its signal', false],
  ])('finishes an unawaited round if it stops by %s (under a lock: %s)', WAIT, async ([shape, locks]) => {
    await using scene = await startPair()
    const [old, next] = [scene.old.store(), scene.next.store()]
    const [work, stopped, round, successor] = [createWork(), deferred(), deferred<unknown>(), deferred<unknown>()]
    const charge = () => work.run().then(() => old.put('paid', true))
    old.singleton('reminders', ({ signal }) => {
      ;(locks ? old.lock('invoice', charge) : charge()).then(() => round.resolve('paid'), round.resolve)
      return STOPS[shape]?.(signal, stopped.resolve)
    })
    await work.started
    next.singleton('reminders', () => next.get('paid', { consistent: true }).then(successor.resolve))
    if (!locks) await new Promise<void>((held) => void old.lock('report', () => Promise.all([held(), round.promise])))

    const left = scene.old.leave(PATIENT)
    await stopped.promise
    await pause(SETTLE_MS)
    work.finish()
    await left

    expect([await round.promise, await successor.promise, scene.losses()]).toEqual(['paid', true, []])
  })

  const LOOPS: Record<string, (signal: AbortSignal) => Promise<void>> = {
    throws: async (signal) => {
      while (true) await pause(10, null, { signal })
    },
    returns: async (signal) => {
      while (!signal.aborted) await pause(10)
    },
  }

  it.for(Object.entries(LOOPS))('does not wait for an unrelated lock if its loop %s', WAIT, async ([, loop]) => {
    await using scene = await startPair()
    const [store, successor] = [scene.old.store(), deferred<unknown>()]
    const singleton = store.singleton('outbox', ({ signal }) => loop(signal))
    const timers = store.singleton('reminders', () => async () => {})
    await vi.waitUntil(() => singleton.isRunning && timers.isRunning, WAIT)
    scene.next.store().singleton('outbox', successor.resolve)
    const nextTimers = scene.next.store().singleton('reminders', () => {})
    await using _ = await store.lock('report')

    void scene.old.leave(PATIENT)
    await successor.promise
    await pause(SETTLE_MS)

    // Nothing tells whether the other singleton's last round has ended.
    expect([scene.old.closed, nextTimers.isRunning]).toEqual([false, false])
  })

  it.for(['it is closed', 'leave() rejects'])('passes on before the node closes if %s', WAIT, async (cause) => {
    await using scene = await startPair()
    const [store, stopped, successor] = [scene.old.store(), deferred(), deferred<unknown>()]
    const singleton = store.singleton('reminders', () => stopped.resolve)
    await vi.waitUntil(() => singleton.isRunning, WAIT)
    scene.next.store().singleton('reminders', successor.resolve)
    await using _ = await store.lock('report')

    scene.old.leave(cause === 'leave() rejects' ? { deadline: 200 } : PATIENT).catch(() => {})
    await stopped.promise
    if (cause === 'it is closed') await singleton.close()
    await successor.promise

    expect(scene.old.closed).toBe(false)
  })
})

describe('a leaving node', () => {
  it('tells the holder of a lock, and a caller that waits for it, that it is leaving', WAIT, async () => {
    await using scene = await startPair()
    const store = scene.old.store()
    const { signal, release } = await store.lock('invoice')
    const waiter = store.lock('invoice', () => {}).catch((error) => error)

    await Promise.all([scene.old.leave(PATIENT), waiter.then(release)])

    expect([signal.reason, await waiter]).toMatchObject([
      { code: 'ERR_CLOSED', message: 'the lock "invoice" must be released: this node is leaving' },
      { code: 'ERR_CLOSED', message: 'the lock "invoice" was not acquired: this node is leaving' },
    ])
  })

  it(
    'is not delayed by holders that wait for their signal, or by a steady flow of locks and handlers',
    WAIT,
    async () => {
      await using scene = await startPair()
      const { old, next } = scene
      const store = old.store()
      const handle = await store.lock('handle')
      void once(handle.signal, 'abort').then(handle.release)
      const singleton = store.singleton('cron', ({ signal }) => once(signal, 'abort'))
      store.service('echo', () => ({ handleCall: () => pause(10) }))
      await vi.waitUntil(() => singleton.isRunning, WAIT)
      await next.service('echo').call(null)
      const repeat = async (step: () => Promise<unknown>) => {
        while (!old.closed) await step().catch(() => setImmediate())
      }
      const flows = [1, 2, 3].flatMap((n) => [
        repeat(() => store.lock(`short ${n}`, () => pause(30))),
        repeat(() => old.service('echo').call(null, { timeout: 2000 })),
      ])

      await old.leave(PATIENT)

      await Promise.all(flows)
      expect(scene.losses()).toEqual([])
    },
  )

  it('says why it cannot create a store, and does not advise a recovery', WAIT, async () => {
    await using scene = await startPair()
    await using _ = await scene.old.store().lock('invoice')
    void scene.old.leave(PATIENT)
    await reaches(scene.old, 'drain')

    const write = scene.old.store({ name: 'late' }).put('n', 1, { timeout: 3000 })

    await expect(write).rejects.toThrow(/this node is shutting down\. Open the store before leave\(\)(?!.*recover)/)
  })

  it('closes at once on close(), after leave() has rejected', WAIT, async () => {
    await using scene = await startPair()
    await scene.old.store().lock('invoice')
    await expect(scene.old.leave({ deadline: 0 })).rejects.toThrow('the lock "invoice"')

    await scene.old.close()

    expect(await scene.next.store().lock('invoice', () => 'acquired', WAIT)).toBe('acquired')
  })

  it('gives terminate its time, although an abandoned stream has used up the deadline', WAIT, async () => {
    await using scene = await startPair()
    const { old, next } = scene
    const [waiting, saved] = [deferred(), vi.fn()]
    await old.start({ terminate: () => pause(1500).then(saved) })
    const news = {
      async *follow() {
        yield 'latest'
        await new Promise(() => waiting.resolve())
      },
    }
    old.expose({ news })
    const stream = await next.proxy<typeof news>('news', WAIT).follow()
    await Promise.all([stream.next(), waiting.promise])
    void stream.return?.(undefined).catch(() => {})

    await old.leave({ deadline: 300 })

    expect(saved).toHaveBeenCalledOnce()
  })

  it('waits for its cron run, and leaves new runs to other nodes', WAIT, async () => {
    await using scene = await startPair()
    const [old, next] = [createRunCoordinator(scene.old), createRunCoordinator(scene.next)]
    expect([await old.shouldRun('report:1', 60_000), await next.shouldRun('report:1', 60_000)]).toEqual([true, false])

    const left = scene.old.leave(PATIENT)
    expect([await old.shouldRun('report:2', 60_000), await next.shouldRun('report:2', 60_000)]).toEqual([false, true])
    await pause(SETTLE_MS)
    expect(scene.old.closed).toBe(false)

    old.onComplete('report:1')
    await left
  })

  it("closes BullMQ's idle workers and event readers", WAIT, async () => {
    await using scene = await startPair()
    const options = { connection: scene.old }
    const worker = new Worker('mails', async () => {}, options, createTsunagiBackend)
    const events = new QueueEvents('mails', options, createTsunagiBackend)
    const errors: unknown[] = []
    worker.on('error', (error) => errors.push(error))
    events.on('error', (error) => errors.push(error))
    await Promise.all([worker.waitUntilReady(), events.waitUntilReady()])

    await scene.old.leave(PATIENT)

    expect([worker.closing, events.closing]).toEqual([expect.any(Promise), expect.any(Promise)])
    await Promise.all([worker.closing, events.closing])
    expect(errors).toEqual([])
  })
})

describe("a leaving host's background task", () => {
  it.for([true, false])('can wait for a call to its actor (another host: %s)', WAIT, async (hasSuccessor) => {
    await using scene = await startPair()
    const { old, next } = scene
    const work = createWork()
    class Order extends Actor {
      override state = { isApproved: false }
      #ship = defineTask(
        this,
        'ship',
        () => Promise.all([work.run(), this.waitForState(() => this.state.isApproved)]),
        {
          background: true,
        },
      )
      place() {
        this.#ship.schedule()
      }
      approve() {
        this.state.isApproved = true
      }
    }
    await old.hostActors({ Order })
    const order = next.actor<Order>('Order', '1', WAIT)
    await order.place()
    await work.started
    work.finish()
    if (hasSuccessor) await next.hostActors({ Order })

    const left = old.leave(PATIENT)
    await reaches(old, 'drain')
    await pause(SETTLE_MS)
    expect(old.closed).toBe(false)
    await Promise.all([order.approve(), left])

    expect([work.events, scene.losses()]).toEqual([['start', 'end'], []])
  })

  it('does not prolong the wait by scheduling its next run', WAIT, async () => {
    await using scene = await startPair()
    let [runs, running, overlaps] = [0, 0, 0]
    class Poller extends Actor {
      #poll = defineTask(
        this,
        'poll',
        async (): Promise<void> => {
          if (running++ > 0) overlaps++
          await pause(100, runs++)
          await this.runExclusive(() => this.#poll.schedule())
          running--
        },
        { background: true },
      )
      start() {
        this.#poll.schedule()
      }
    }
    await scene.old.hostActors({ Poller })
    await scene.old.actor<Poller>('Poller', '1', WAIT).start()
    await scene.next.hostActors({ Poller })

    await scene.old.leave(PATIENT)

    const before = runs
    await vi.waitUntil(() => runs > before, WAIT)
    expect([overlaps, scene.losses()]).toEqual([0, []])
  })

  it('is aborted at the deadline, and retried elsewhere if it stops for that', WAIT, async () => {
    await using scene = await startPair()
    let runs = 0
    class Feed extends Actor {
      #follow = defineTask(this, 'follow', (_, { signal }) => ++runs === 1 && once(signal, 'abort'), {
        background: true,
      })
      start() {
        this.#follow.schedule()
      }
    }
    await scene.old.hostActors({ Feed })
    await scene.old.actor<Feed>('Feed', '1', WAIT).start()
    await vi.waitUntil(() => runs === 1, WAIT)
    await scene.next.hostActors({ Feed })

    await scene.old.leave({ deadline: 1000 })

    await vi.waitUntil(() => runs === 2, WAIT)
    expect(scene.losses()).toEqual([expect.stringContaining('its time was up')])
  })
})
