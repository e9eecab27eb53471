/** @module-tag long */
// What a draining call can use, from docs/guarantees/shutdown.md.
import { once } from 'node:events'
import { setTimeout as pause } from 'node:timers/promises'
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest'
import { deferred } from '../../src/base/wait.ts'
import { nats } from '../../src/engines/nats/pubsub/index.ts'
import { Actor, currentCall, type StartOptions, type TsunagiNode } from '../../src/index.ts'
import { internalsOf } from '../../src/node/internals.ts'
import type { PubSubOptions } from '../../src/pubsub/index.ts'
import { describeServer } from '../engines/database/servers.ts'
import { Cluster } from '../support/cluster.ts'
import { NatsServer } from '../support/nats-server.ts'
import { SlowPort } from '../support/slow-network.ts'
import { createDatabase, STORE_SERVERS } from '../support/store-server.ts'
import { describeTools } from '../support/tools.ts'

const WAIT = { timeout: 20_000 }

interface Engine {
  readonly stores?: StartOptions['stores']
  readonly pubsub?: readonly [leaving: PubSubOptions, staying: PubSubOptions]
  readonly lacksLocks?: boolean
  readonly hasThird?: boolean
}

class Counter extends Actor {
  override state = { count: 0 }

  increment(): number {
    return ++this.state.count
  }
}

/** Each row resolves to true if it has worked on the `leaving` node. */
function rowsFor(leaving: TsunagiNode, staying: TsunagiNode, { lacksLocks }: Engine) {
  const [here, there] = [leaving.pubsub('events'), staying.pubsub('events')]
  const receives = async (receiver: typeof here, sender: typeof here): Promise<boolean> => {
    await using messages = receiver.subscribe('news')
    // A broker drops what it gets before the subscription. `count` makes no round trip once the only peer has withdrawn.
    if (receiver.engine === 'nats') await receiver.ready({ nodes: 0, ...WAIT })
    else await receiver.count('news', WAIT)
    sender.broadcast('news', 'headline')
    return (await messages.next()).value === 'headline'
  }
  return {
    'receive a broadcast': () => receives(here, there),
    'send a broadcast': () => receives(there, here),
    'write and read a store': async () => {
      await leaving.store().put('key', 1)
      return (await leaving.store().get('key', { consistent: true })) === 1
    },
    "call another node's module": () => leaving.proxy<{ ok(): boolean }>('theirs', WAIT).ok(),
    'call a GenServer': async () => (await leaving.call('server', 1)) === 1,
    ...(!lacksLocks && {
      'take a lock': () => leaving.store().lock('report', () => true),
      'call a service': async () => (await leaving.service('echo').call(1, WAIT)) === 1,
      'call an actor': async () => (await leaving.actor<Counter>('Counter', 'a', WAIT).increment()) > 0,
    }),
  }
}

async function startPair(cluster: Cluster, engine: Engine): Promise<[leaving: TsunagiNode, staying: TsunagiNode]> {
  const options = engine.stores === undefined ? {} : { stores: engine.stores }
  const nodes = [await cluster.join('leaving', options), await cluster.join('staying', options)] as const
  const [leaving, staying] = nodes
  const third = engine.hasThird ? await cluster.join('third', options) : undefined
  third?.store()
  await Promise.all(nodes.map((node, i) => node.pubsub('events', engine.pubsub?.[i]).ready({ nodes: 1, ...WAIT })))
  await Promise.all(nodes.map((node) => node.store().ready({ nodes: engine.stores ? 0 : 1, ...WAIT })))
  staying.expose({ theirs: { ok: () => true } })
  leaving.expose({ own: { ok: () => true } })
  await leaving.start({ handleCall: (request) => request }, { name: 'server' })

  if (!engine.lacksLocks) {
    leaving.store().service('echo', () => ({ handleCall: (request) => request }))
    await leaving.service('echo').call(1, WAIT)
    await Promise.all([...nodes, third].map((node) => node?.hostActors({ Counter })))
    await leaving.actor<Counter>('Counter', 'a', WAIT).increment()
  }
  return [leaving, staying]
}

/** Runs all rows, and returns the ones that did not work. */
async function failuresOf(rows: Record<string, () => Promise<unknown>>): Promise<string[]> {
  const failures: string[] = []
  for (const [name, run] of Object.entries(rows)) {
    const result = await Promise.race([run().catch(String), pause(10_000, 'no answer', { ref: false })])
    if (result !== true) failures.push(`${name}: ${result}`)
  }
  return failures
}

function testTable(open: () => Promise<Engine> | Engine): void {
  it.for(['drain', 'stop'] as const)(
    'can use what the table promises in the %s phase',
    { timeout: 60_000 },
    async (phase) => {
      await using cluster = await Cluster.create()
      const engine = await open()
      const [leaving, staying] = await startPair(cluster, engine)
      const { shutdown } = internalsOf(leaving)
      const { 'receive a broadcast': receive, ...others } = rowsFor(leaving, staying, engine)
      const rows = {
        // Subscriptions stop after half of the deadline.
        ...(phase === 'drain' && { receive }),
        ...others,
        "call this node's module": () => leaving.proxy<{ ok(): boolean }>('own', WAIT).ok(),
      }
      const started = deferred()
      const work = async (): Promise<string[]> => {
        started.resolve()
        await vi.waitUntil(() => shutdown.hasReached(phase), WAIT)
        return await failuresOf(rows)
      }
      leaving.expose({ shop: { work } })
      const result = staying.proxy<{ work: typeof work }>('shop', { timeout: 50_000 }).work()
      await started.promise

      // The drain ends after three quarters of the deadline.
      await leaving.leave({ deadline: phase === 'drain' ? Number.POSITIVE_INFINITY : 8000 })

      expect(await result).toEqual([])
      expect(cluster.lines('warn', 'leave()')).toEqual([])
    },
  )

  it('can use all but its own modules and subscriptions while it cleans up after its cancellation', {
    timeout: 60_000,
  }, async () => {
    await using cluster = await Cluster.create()
    const engine = await open()
    const [leaving, staying] = await startPair(cluster, engine)
    const { 'receive a broadcast': _, ...rows } = rowsFor(leaving, staying, engine)
    const [started, cleanedUp] = [deferred(), deferred<string[]>()]
    const work = async (): Promise<void> => {
      started.resolve()
      await once(currentCall().signal, 'abort')
      cleanedUp.resolve(await failuresOf(rows))
    }
    leaving.expose({ shop: { work } })
    const result = staying.proxy<{ work: typeof work }>('shop', WAIT).work()
    const failed = expect(result).rejects.toMatchObject({ code: 'ERR_NOCONNECTION' })
    await started.promise

    await leaving.leave({ deadline: 1000 })

    expect(await cleanedUp.promise).toEqual([])
    await failed
  })
}

describe('a call on a leaving node (mesh)', () => {
  testTable(() => ({}))

  it("is awaited until its generator's finally block has finished", async () => {
    await using cluster = await Cluster.create()
    const [leaving, staying] = await startPair(cluster, { lacksLocks: true })
    const { shutdown } = internalsOf(leaving)
    const cleaning = deferred()
    let wasCanceled: boolean | undefined
    const chat = {
      async *answer() {
        try {
          for (;;) yield 'word'
        } finally {
          cleaning.resolve()
          await vi.waitUntil(() => shutdown.hasReached('drain'), WAIT)
          await pause(200)
          wasCanceled = shutdown.hasReached('handover')
        }
      },
    }
    leaving.expose({ chat })
    for await (const _ of staying.proxy<typeof chat>('chat').answer()) break
    await cleaning.promise

    await leaving.leave({ deadline: Number.POSITIVE_INFINITY })

    expect(wasCanceled).toBe(false)
  })

  it('sees the leaving event and the empty groups first, and its subscriptions stop before servers terminate', async () => {
    await using cluster = await Cluster.create()
    const [leaving, staying] = await startPair(cluster, { lacksLocks: true })
    const events: unknown[] = []
    const [started, gate] = [deferred(), deferred()]
    const isGone = () => staying.pubsub('events').nodes().length === 0
    const server = await leaving.start({ terminate: async () => void events.push(await vi.waitUntil(isGone, WAIT)) })
    leaving.pg().join('workers', server)
    await vi.waitUntil(() => staying.pg().members('workers').length === 1, WAIT)
    leaving.pubsub('events').on('leaving', () => events.push('leaving'))
    const work = (): Promise<void> => {
      started.resolve()
      return gate.promise
    }
    leaving.expose({ shop: { work } })
    const result = staying.proxy<{ work: typeof work }>('shop', WAIT).work()
    await started.promise

    const left = leaving.leave({ deadline: Number.POSITIVE_INFINITY })
    await vi.waitUntil(() => staying.pg().members('workers').length === 0, WAIT)
    expect([events, isGone()]).toEqual([['leaving'], false])
    gate.resolve()
    await Promise.all([result, left])

    expect(events).toEqual(['leaving', true])
  })
})

describe('a call on a leaving node (members)', () => {
  testTable(() => ({
    stores: { members: ['leaving@127.0.0.1', 'staying@127.0.0.1', 'third@127.0.0.1'] },
    hasThird: true,
  }))
})

describe('a subscriber on a leaving node', () => {
  /** Broadcasts continuously, and returns how many of the subscriber's runs did not finish. */
  async function leaveUnderLoad(
    cluster: Cluster,
    setup: (leaving: TsunagiNode, staying: TsunagiNode) => unknown,
    workMs = 100,
  ) {
    const [leaving, staying] = await startPair(cluster, { lacksLocks: true })
    const search = { index: () => pause(workMs) }
    leaving.expose({ search })
    const { index } = leaving.proxy<typeof search>('search', WAIT)
    const runs: Promise<unknown>[] = []
    const handle = () =>
      pause(20)
        .then(index)
        .then(() => leaving.store().increment('indexed'))
    leaving.pubsub('events').subscribe('orders', { onMessage: () => void runs.push(handle().catch((error) => error)) })
    const timer = setInterval(() => staying.pubsub('events').broadcast('orders', 1), 10)
    try {
      await vi.waitUntil(() => runs.length > 20, WAIT)
      await setup(leaving, staying)
      await leaving.leave()
    } finally {
      clearInterval(timer)
    }
    return (await Promise.all(runs)).filter((result) => result instanceof Error).length
  }

  it('does not keep its node busy with new calls', async () => {
    await using cluster = await Cluster.create()
    await leaveUnderLoad(cluster, () => {})
    expect(cluster.lines('warn', 'leave()')).toEqual([])
  })

  it('finishes its last messages before an idle stream is canceled', async () => {
    await using cluster = await Cluster.create()
    const failures = await leaveUnderLoad(
      cluster,
      async (leaving, staying) => {
        const feed = { watch: () => leaving.pubsub('events').subscribe('nothing') }
        leaving.expose({ feed })
        const stream = await staying.proxy<typeof feed>('feed', WAIT).watch()
        stream.next().catch(() => {})
      },
      1500,
    )
    expect(failures).toBe(0)
  })

  it('finishes the messages that have arrived while a call was draining', async () => {
    await using cluster = await Cluster.create()
    const failures = await leaveUnderLoad(cluster, async (leaving, staying) => {
      const started = deferred()
      const shop = { work: () => pause(1500, started.resolve()) }
      leaving.expose({ shop })
      void staying.proxy<typeof shop>('shop', WAIT).work()
      await started.promise
    })
    expect([failures, cluster.lines('warn', 'leave()')]).toEqual([0, []])
  })
})

for (const kind of Object.values(STORE_SERVERS)) {
  describeServer(kind, 'a call on a leaving node', (server) => {
    testTable(async () => ({ stores: await createDatabase(server()) }))
  })
}

describeTools('a call on a leaving node (NATS)', ['nats-server'], () => {
  let server: NatsServer
  let slow: SlowPort
  let tests = 0
  beforeAll(async () => {
    server = await NatsServer.start()
    slow = await SlowPort.to(server.port, () => 10)
    return () => slow[Symbol.asyncDispose]()
  })
  afterAll(() => server[Symbol.asyncDispose]())

  testTable(() => {
    const prefix = `test${++tests}`
    const through = (port: number) => ({ engine: nats({ servers: `127.0.0.1:${port}`, prefix }) })
    return {
      // The leaving node's messages overtake the staying node's, as they can on a busy broker.
      pubsub: [through(server.port), through(slow.port)],
    }
  })
})
