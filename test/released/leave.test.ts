/**
 * Programs that need their share of `leave({ deadline: 8000 })`. The first group worked on 0.7.0, but not on 0.8.0. The
 * second relies on the waits that 0.8.0 added.
 *
 * @module-tag long
 */
import { EventEmitter, on, once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { it, vi } from 'vitest'
import { deferred } from '../../src/base/wait.ts'
import * as today from '../../src/index.ts'
import { Cluster } from '../support/cluster.ts'
import { type Build, describeRelease } from './build.ts'

const WAIT = { timeout: 30_000 }

/** A worker whose audit server buffers entries, and needs `saveMs` to save them. Prices are broadcast ten times a second. */
async function open(build: Build, saveMs: number) {
  const cluster = await Cluster.create()
  const gateway = await cluster.start('gateway', {}, build.startNode)
  const worker = await cluster.start('worker', { connectTo: gateway.name }, build.startNode)
  const [sender, events] = [gateway.pubsub('events'), worker.pubsub('events')]
  await Promise.all([sender, events, gateway.store(), worker.store()].map((it) => it.ready({ nodes: 1, ...WAIT })))
  const timer = setInterval(() => sender.broadcast('prices', 1), 100)

  const buffer: unknown[] = []
  let saved: unknown[] | undefined
  const audit = await worker.start({
    handleCast: (entry) => void buffer.push(entry),
    async terminate() {
      saved = await sleep(saveMs, buffer)
    },
  })
  return {
    build,
    worker,
    sender,
    events,
    audit,
    async startSlowCall(): Promise<void> {
      const started = deferred()
      const reports = { build: () => sleep(3700, started.resolve()) }
      worker.expose({ reports })
      void gateway.proxy<typeof reports>('reports', WAIT).build()
      await started.promise
    },
    async abandon(follow: () => AsyncGenerator<unknown>): Promise<void> {
      worker.expose({ news: { follow } })
      for await (const _ of gateway.proxy<{ follow: typeof follow }>('news', WAIT).follow()) break
    },
    /** Resolves with the audit entries, if they have been saved. */
    leave: () => worker.leave({ deadline: 8000 }).then(() => saved),
    [Symbol.asyncDispose]() {
      clearInterval(timer)
      return cluster[Symbol.asyncDispose]()
    },
  }
}

type Scene = Awaited<ReturnType<typeof open>>
/** Resolves with whether all of its work has finished. */
type Program = (scene: Scene) => Promise<boolean>

/** Casts prices to a server three times as fast as it handles them. Returns a function that counts the unhandled ones. */
async function flood({ events, worker }: Scene): Promise<() => number> {
  let [accepted, handled] = [0, 0]
  const indexer = await worker.start({ handleCast: () => sleep(300).then(() => void handled++) })
  events.subscribe('prices', { onMessage: () => void indexer.cast(++accepted) })
  await vi.waitUntil(() => accepted >= 2, WAIT)
  return () => accepted - handled
}

const SLOW_TERMINATE: Record<string, Program> = {
  async 'an idle subscriber'({ events, leave, startSlowCall }) {
    events.subscribe('prices', { onMessage() {} })
    await startSlowCall()
    return (await leave()) !== undefined
  },
  async 'an abandoned generator'({ abandon, events, leave }) {
    await abandon(async function* () {
      yield 'latest'
      yield* events.subscribe('news')
    })
    return (await leave()) !== undefined
  },
  async 'a subscriber that floods a server'(scene) {
    const countUnhandled = await flood(scene)
    return (await scene.leave()) !== undefined && countUnhandled() === 0
  },
}

/** A subscriber needs 2.5 s for each message, and then the audit server. `connect` says how it starts that work. */
function subscriber(connect: (work: () => Promise<void>) => () => unknown): Program {
  return async ({ audit, events, leave, startSlowCall }) => {
    const start = connect(() => sleep(2500).then(() => void audit.cast('handled')))
    let received = 0
    events.subscribe('prices', {
      onMessage() {
        received++
        return start() as undefined
      },
    })
    await startSlowCall()
    return (await leave())?.length === received
  }
}

/** An abandoned generator waits for something, and then needs `cleanupMs` and the audit server in its `finally` block. */
function generator(wait: (scene: Scene) => Promise<unknown>, cleanupMs: number): Program {
  return async (scene) => {
    await scene.abandon(async function* () {
      try {
        yield 'latest'
        yield await wait(scene)
      } finally {
        scene.audit.cast(await sleep(cleanupMs, 'closed'))
      }
    })
    return (await scene.leave())?.length === 1
  }
}

const nextNews = ({ events }: Scene) => events.subscribe('news')[Symbol.asyncIterator]().next()

const SLOW_WORK: Record<string, Program> = {
  'an async subscriber': subscriber((work) => work),
  'work that a subscriber does not await': subscriber((work) => () => void work()),
  "a subscriber's timer": subscriber((work) => () => setTimeout(work, 10)),
  'a loop that a subscriber wakes': subscriber((work) => {
    const bus = new EventEmitter()
    void (async () => {
      for await (const _ of on(bus, 'price')) void work()
    })()
    return () => bus.emit('price')
  }),
  async 'work that a loop over a subscription starts'({ audit, events, leave, startSlowCall }) {
    let received = 0
    void (async () => {
      for await (const _ of events.subscribe('prices')) void sleep(2500, ++received).then((it) => audit.cast(it))
    })()
    await startSlowCall()
    return (await leave())?.length === received
  },
  async 'a handler from before the shutdown'({ audit, events, leave, startSlowCall }) {
    events.subscribe('prices', { onMessage() {} })
    events.subscribe('exports', { onMessage: () => sleep(6200).then(() => void audit.cast('exported')) })
    events.broadcast('exports', 1)
    await startSlowCall()
    return (await leave())?.length === 1
  },
  async "a timer that stores a subscriber's batch"({ events, leave, startSlowCall, worker }) {
    const batch: number[] = []
    events.subscribe('prices', { onMessage: () => void batch.push(1) })
    await startSlowCall()
    const stored = sleep(6200).then(() => worker.store().put('prices', batch))
    return Promise.all([stored, leave()]).then(Boolean, () => false)
  },
  "a generator's slow step": generator(() => sleep(6500), 0),
  'a finally block after a broadcast': generator(
    ({ events }) => events.subscribe('prices')[Symbol.asyncIterator]().next(),
    6500,
  ),
  'a finally block after a heartbeat': generator((scene) => Promise.race([nextNews(scene), sleep(1000)]), 5500),
  'a finally block after an abort': generator((scene) => {
    const { signal } = scene.build.currentCall()
    return Promise.race([nextNews(scene), once(signal, 'abort').then(() => signal.throwIfAborted())])
  }, 6500),
  'a finally block after a late heartbeat': generator(
    ({ events }) => Promise.race([events.subscribe('news').next(), sleep(6500)]),
    0,
  ),
  async 'a server that waits for broadcasts'({ audit, events, leave, worker }) {
    const quotes = await worker.start({
      async handleCast(delayMs) {
        await sleep(delayMs as number)
        await using prices = events.subscribe('prices')
        audit.cast((await prices.next()).value)
      },
    })
    quotes.cast(1500)
    setTimeout(() => Array.from({ length: 12 }, () => quotes.cast(0)), 500)
    return (await leave())?.length === 13
  },
}

function expectOnBoth(released: Build, programs: Record<string, Program>, saveMs: number): void {
  it.concurrent.for(Object.entries(programs))('%s', { timeout: 60_000 }, async ([, program], { expect }) => {
    const results = [released, today].map(async (build) => {
      await using scene = await open(build, saveMs)
      return await program(scene)
    })
    expect(await Promise.all(results)).toEqual([true, true])
  })
}

describeRelease('0.7.0', 'a slow terminate finishes despite', (released) =>
  expectOnBoth(released, SLOW_TERMINATE, 2000),
)
describeRelease('0.8.0', 'a quick terminate takes no time from', (released) => expectOnBoth(released, SLOW_WORK, 10))
