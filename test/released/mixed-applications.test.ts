/** @module-tag long */
import type * as bullmq from 'bullmq'
import { describe, expect, it, vi } from 'vitest'
import { deferred } from '../../src/base/wait.ts'
import type * as tsunagi from '../../src/index.ts'
import { Cluster } from '../support/cluster.ts'
import { type Libraries, loadReleased, today, WAIT } from './application.ts'
import { describeReleased } from './build.ts'

const eventually = (check: () => unknown) => vi.waitFor(check, { ...WAIT, interval: 20 })
const range = (length: number): number[] => Array.from({ length }, (_, i) => i + 1)

/** Starts node `a`, `b` or `c`, connected to the nodes before it. */
async function join(cluster: Cluster, name: string, build: Libraries): Promise<tsunagi.TsunagiNode> {
  const connectTo = ['a', 'b'].filter((other) => other < name).map((other) => `${other}@127.0.0.1`)
  const node = await cluster.start(name, { connectTo }, build.startNode)
  await node.ready({ nodes: connectTo.length, ...WAIT })
  return node
}

/** A node with the BullMQ classes of its build. */
async function startQueueNode(cluster: Cluster, name: string, build: Libraries, options: { serve?: boolean } = {}) {
  const node = await join(cluster, name, build)
  const connection = { node, ...options }
  const opened: { close(force?: boolean): Promise<unknown> }[] = []
  const track = <T extends (typeof opened)[number]>(resource: T): T => {
    opened.push(resource)
    return resource
  }

  const queue = track(new build.Queue('jobs', { connection }, build.createTsunagiBackend))
  await queue.getJobCounts()
  if (options.serve !== false) await node.store({ name: 'bullmq' }).ready(WAIT)

  const closeQueues = () => Promise.all(opened.splice(0).map((resource) => resource.close(true)))
  return {
    node,
    queue,
    worker: (processor: (job: bullmq.Job) => Promise<unknown>) =>
      track(new build.Worker('jobs', processor, { connection }, build.createTsunagiBackend)),
    events: () => track(new build.QueueEvents('jobs', { connection }, build.createTsunagiBackend)),
    flows: () => track(new build.FlowProducer({ connection }, build.createTsunagiBackend)),
    leave: () => closeQueues().then(() => node.leave()),
    [Symbol.asyncDispose]: async () => void (await closeQueues()),
  }
}

/** A node with a store, and the `counter` service if `isHost`. */
async function startStoreNode(cluster: Cluster, name: string, build: Libraries, { isHost = false } = {}) {
  const node = await join(cluster, name, build)
  const store = node.store()
  await store.ready(WAIT)

  if (isHost) {
    store.service('counter', (state) => {
      const increment = () => {
        const count = (state.get<number>('count') ?? 0) + 1
        state.set('count', count)
        return count
      }
      return {
        handleCall(request: string) {
          if (request === 'host') return node.name
          if (request === 'async') return Promise.resolve().then(increment)
          const count = increment()
          if (request === 'fail') throw new Error('sold out')
          return count
        },
      }
    })
  }
  return { node, store, call: (request: string) => node.service('counter').call(request, WAIT) }
}

describeReleased('applications on a cluster of released and current nodes', () => {
  // Node `a` starts first, so it is the loader and hosts the services. Node `b` runs the other build and takes over.
  describe.each([
    { title: 'an upgrade', builds: () => [loadReleased(), today] as const },
    { title: 'a rollback', builds: () => [today, loadReleased()] as const },
  ])('during $title', ({ builds }) => {
    it('process jobs, flows and events for a client of the other build', async () => {
      const [first, second] = builds()
      await using cluster = await Cluster.create()
      await using _server = await startQueueNode(cluster, 'a', first)
      await using client = await startQueueNode(cluster, 'b', second, { serve: false })
      const events = client.events()
      await events.waitUntilReady()
      const progress: unknown[] = []
      events.on('progress', ({ data }) => progress.push(data))

      client.worker(async (job) => {
        if (job.name === 'flaky' && job.attemptsMade === 0) throw new Error('try again')
        if (job.name === 'broken') throw new Error('no such address')
        if (job.name === 'parent') return Object.values(await job.getChildrenValues())
        if (job.name === 'report') await Promise.all([job.updateProgress(50), job.log('halfway')])
        return job.name
      })
      const run = async (name: string, options: bullmq.JobsOptions = {}) =>
        (await client.queue.add(name, {}, options)).waitUntilFinished(events)

      expect(await run('report', { jobId: 'report' })).toBe('report')
      expect([progress, (await client.queue.getJobLogs('report')).logs]).toEqual([[50], ['halfway']])
      expect(await run('flaky', { attempts: 2, backoff: 10 })).toBe('flaky')
      expect(await run('later', { delay: 20, priority: 2 })).toBe('later')
      await expect(run('broken')).rejects.toThrow('no such address')

      const children = [{ name: 'child', queueName: 'jobs' }]
      const { job } = await client.flows().add({ name: 'parent', queueName: 'jobs', children })
      expect(await job.waitUntilFinished(events)).toEqual(['child'])
      expect(await client.queue.getJobCounts('completed', 'failed')).toEqual({ completed: 5, failed: 1 })
    })

    it('keep waiting, active and finished jobs when the other build takes over the queues', async () => {
      const [first, second] = builds()
      await using cluster = await Cluster.create()
      await using a = await startQueueNode(cluster, 'a', first)
      await using b = await startQueueNode(cluster, 'b', second)
      await using client = await startQueueNode(cluster, 'c', first, { serve: false })
      await a.queue.addBulk(range(50).map((n) => ({ name: 'mail', data: { n } })))
      await a.queue.add('later', {}, { jobId: 'later', delay: 3_600_000, deduplication: { id: 'once' } })
      await a.queue.upsertJobScheduler('yearly', { pattern: '0 0 1 1 *', startDate: new Date('2100-06-01') })

      const processed: number[] = []
      const [isActive, hasLeft] = [deferred(), deferred()]
      client.worker(async ({ data }) => {
        processed.push(data.n)
        if (data.n === 10) {
          isActive.resolve()
          await hasLeft.promise
        }
        return data.n * 2
      })
      await isActive.promise
      await a.leave()
      hasLeft.resolve()

      const added = await client.queue.add('mail', { n: 51 })
      expect(Number(added.id)).toBeGreaterThan(50)
      await eventually(async () => expect(await b.queue.getCompletedCount()).toBe(51))
      expect(processed).toEqual(range(51))
      expect(await b.queue.getJob('3')).toMatchObject({ data: { n: 3 }, returnvalue: 6 })
      expect(await b.queue.getJobSchedulers()).toMatchObject([{ key: 'yearly' }])
      expect((await b.queue.add('later', {}, { deduplication: { id: 'once' } })).id).toBe('later')
    })

    it('report the error of a service to a caller of the other build, and roll it back', async () => {
      const [first, second] = builds()
      await using cluster = await Cluster.create()
      await startStoreNode(cluster, 'a', first, { isHost: true })
      const caller = await startStoreNode(cluster, 'b', second)

      expect(await caller.call('sync')).toBe(1)
      await expect(caller.call('fail')).rejects.toMatchObject({
        code: 'ERR_SERVICE',
        message: expect.stringContaining('sold out'),
      })
      expect(await caller.call('async')).toBe(2)
    })

    it.each(['leave', 'close'] as const)('apply each service call once across a failover by %s()', async (stop) => {
      const [first, second] = builds()
      await using cluster = await Cluster.create()
      const a = await startStoreNode(cluster, 'a', first, { isHost: true })
      const b = await startStoreNode(cluster, 'b', second, { isHost: true })
      const c = await startStoreNode(cluster, 'c', first)
      expect(await c.call('host')).toBe(a.node.name)

      const counts: number[] = []
      const halfway = deferred()
      const callers = [b, c].flatMap(({ call }) =>
        ['sync', 'async'].map(async (request) => {
          for (const _ of range(100)) if (counts.push(Number(await call(request))) === 100) halfway.resolve()
        }),
      )
      await Promise.all([...callers, halfway.promise.then(() => a.node[stop]())])

      expect(counts.sort((x, y) => x - y)).toEqual(range(400))
      expect(await c.call('host')).toBe(b.node.name)
    })

    it('grant a lock to one node at a time, with increasing fencing tokens, across a failover', async () => {
      const [first, second] = builds()
      await using cluster = await Cluster.create()
      const a = await startStoreNode(cluster, 'a', first)
      const contenders = [await startStoreNode(cluster, 'b', second), await startStoreNode(cluster, 'c', first)]

      const fences: number[] = []
      let holders = 0
      let mostHolders = 0
      const contend = async ({ store }: typeof a) => {
        for (const _ of range(20)) {
          await store.lock('invoice', async ({ fence }) => {
            mostHolders = Math.max(mostHolders, ++holders)
            if (fences.push(fence) === 15) await a.node.leave()
            await store.put('fence', fence, { fence, ...WAIT })
            holders--
          })
        }
      }
      await Promise.all(contenders.map(contend))

      expect(mostHolders).toBe(1)
      expect(fences).toEqual([...new Set(fences)].sort((x, y) => x - y))
      const [b, c] = contenders as [typeof a, typeof a]
      const writeLate = ({ store }: typeof a) => store.put('fence', 0, { fence: fences[0] as number })
      await expect(writeLate(b)).rejects.toMatchObject({ code: 'ERR_LOCK_LOST' })
      await expect(writeLate(c)).rejects.toMatchObject({ code: 'ERR_LOCK_LOST' })
      expect(await b.store.get('fence')).toBe(fences.at(-1))
    })

    it('stop a singleton before the other build starts it', async () => {
      const [first, second] = builds()
      await using cluster = await Cluster.create()
      const a = await startStoreNode(cluster, 'a', first)
      const b = await startStoreNode(cluster, 'b', second)
      const history: string[] = []
      for (const [name, { store }] of Object.entries({ a, b })) {
        store.singleton('reminders', () => {
          history.push(`start ${name}`)
          return () => void history.push(`stop ${name}`)
        })
        await eventually(() => expect(history).toEqual(['start a']))
      }

      await a.node.leave()

      await eventually(() => expect(history).toEqual(['start a', 'stop a', 'start b']))
    })

    it('share sessions, and keep them when the first node leaves', async () => {
      await using cluster = await Cluster.create()
      const open = async (name: string, build: Libraries) => {
        const node = await join(cluster, name, build)
        const store = new build.TsunagiSessionStore(node)
        await store.length()
        return { node, store }
      }
      const session = (user: string) => ({ cookie: { originalMaxAge: 3_600_000 }, user })
      const [first, second] = builds()

      const a = await open('a', first)
      await Promise.all(range(500).map((n) => a.store.set(`old-${n}`, session(`user ${n}`))))
      const b = await open('b', second)
      expect(await b.store.get('old-7')).toMatchObject(session('user 7'))

      await b.store.set('new', session('ada'))
      await b.store.touch('old-2', session('user 2'))
      await b.store.destroy('old-1')
      await eventually(async () => expect(await a.store.get('old-1')).toBeFalsy())
      expect(await a.store.get('new')).toMatchObject(session('ada'))

      await a.node.leave()
      await b.store.set('newer', session('grace'))
      expect(await b.store.length()).toBe(501)
      expect(await b.store.get('old-2')).toMatchObject(session('user 2'))
    })
  })
})
