/** @module-tag long */
import { once } from 'node:events'
import { Queue, Worker } from 'bullmq'
import { expect, it, vi } from 'vitest'
import { createTsunagiBackend } from '../../../src/adapters/bullmq/index.ts'
import type { Clock } from '../../../src/base/clock.ts'
import { BATCH_INTERVAL_MS } from '../../../src/engines/database/poll-throttle.ts'
import type { Session } from '../../../src/engines/database/session.ts'
import type { TsunagiNode } from '../../../src/index.ts'
import type { EngineFactory, StoreEngine } from '../../../src/store/engine/engine.ts'
import { describeServer } from '../../engines/database/servers.ts'
import { createDatabase, STORE_SERVERS } from '../../support/store-server.ts'
import { QueueNodes, WAIT } from './queue-nodes.ts'

const HOUR_MS = 3_600_000
const JOBS = 20

/** Stretches heartbeats and batching intervals to an hour, so that no query depends on how long a test takes. */
function withoutTimers(factory: EngineFactory, opened: StoreEngine[]): EngineFactory {
  return {
    ...factory,
    open(context) {
      const clock: Clock = {
        now: () => context.clock.now(),
        after: (delayMs, run) => context.clock.after(delayMs === BATCH_INTERVAL_MS ? HOUR_MS : delayMs, run),
      }
      const options = { ...context.options, heartbeat: HOUR_MS, lease: 3 * HOUR_MS }
      const engine = factory.open({ ...context, clock, options })
      opened.push(engine)
      return engine
    },
  }
}

async function openQueue(nodes: QueueNodes, node: TsunagiNode, standby?: 'cold') {
  const queue = nodes.track(new Queue('jobs', { connection: { node, standby } }, createTsunagiBackend))
  await queue.waitUntilReady()
  await queue.getJobCounts()
  return queue
}

for (const kind of Object.values(STORE_SERVERS)) {
  describeServer(kind, 'the standbys of a queue', (server) => {
    /** Starts the node that serves the queues. */
    async function serve(nodes: QueueNodes, standby?: 'cold') {
      const engines: StoreEngine[] = []
      const stores = { engine: withoutTimers(kind.engine(await createDatabase(server())), engines) }
      const first = await nodes.cluster.start('first', { stores })
      const queue = await openQueue(nodes, first, standby)
      const join = (name: string) => nodes.cluster.start(name, { stores, connectTo: [first.name] })
      return { engines, stores, first, queue, join }
    }

    it.for([
      ['no query if they are cold', 'cold', 0],
      ['one query per interval by default', undefined, 1],
    ] as const)('make %s, however many jobs run', async ([, standby, allowed]) => {
      await using nodes = await QueueNodes.create()
      const { engines, first, queue, join } = await serve(nodes, standby)
      const worker = nodes.track(new Worker('jobs', async () => {}, { connection: first }, createTsunagiBackend))
      const spyOn = ({ session }: StoreEngine) => vi.spyOn((session as Session).pool, 'request')
      const catchUp = () => Promise.all(engines.map((engine) => engine.catchUp?.(new AbortController().signal)))
      const runJobs = async () => {
        for (let i = 0; i < JOBS; i++) await Promise.all([once(worker, 'completed'), queue.add('job', {})])
      }

      for (const name of ['b', 'c', 'd', 'e']) await openQueue(nodes, await join(name), standby)
      // The notifications about the new nodes arrive during these jobs.
      await catchUp()
      await runJobs()
      await catchUp()

      const spies = engines.map(spyOn)
      await runJobs()
      const [ofServer, ...ofStandbys] = spies.map(({ mock }) => mock.calls.length)
      expect(ofServer).toBeGreaterThan(JOBS)
      expect(ofStandbys).toHaveLength(4)
      expect(Math.max(...ofStandbys)).toBeLessThanOrEqual(allowed)
    })

    it.for([undefined, 'cold'] as const)('take over without waiting for a timer (standby: %s)', async (standby) => {
      await using nodes = await QueueNodes.create()
      const { first, join } = await serve(nodes, standby)
      const queue = await openQueue(nodes, await join('b'), standby)
      for (let i = 0; i < JOBS; i++) await queue.add('job', {})

      await first.leave()
      expect(await queue.getWaitingCount()).toBe(JOBS)
    })

    it.for([
      ['before', undefined],
      ['after', undefined],
      ['before', 'cold'],
    ] as const)(
      'keep a current copy for a program that opens their store %s them (standby: %s)',
      async ([when, standby]) => {
        await using nodes = await QueueNodes.create()
        const { first, join, stores } = await serve(nodes)
        const node = await join('b')
        // `lag` has no effect on a server.
        const open = () => node.store({ name: 'bullmq', ...stores, lag: BATCH_INTERVAL_MS })
        if (when === 'before') open()
        const queue = await openQueue(nodes, node, standby)
        await queue.add('job', {})

        const writer = first.store({ name: 'bullmq' })
        await writer.put('count', 0)
        const store = when === 'before' ? node.stores()[0] : open()
        for (let count = 0; count < 3; count++) {
          await expect.poll(() => store?.peek('count'), WAIT).toBe(count)
          await writer.increment('count')
        }
        await first.leave()
        expect(await queue.getWaitingCount()).toBe(1)
      },
    )

    it('leave the values on the server for a program that opens the store of a cold standby', async () => {
      await using nodes = await QueueNodes.create()
      const { first } = await serve(nodes, 'cold')
      const store = first.store({ name: 'bullmq' })
      await store.put('count', 1)
      expect([store.keep, await store.get('count')]).toEqual(['none', 1])
    })
  })
}

it('a cold standby holds a replica on the default store', async () => {
  await using nodes = await QueueNodes.create()
  const node = await nodes.cluster.start('a')
  await openQueue(nodes, node, 'cold')
  expect(node.store({ name: 'bullmq' }).keep).toBe('all')
})
