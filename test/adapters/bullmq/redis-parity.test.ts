/** @module-tag long */
// Applications that behaved differently after they had moved from Redis. `test/differential` searches for more.
import { FlowProducer, type Job, Queue, QueueEvents, Worker, type WorkerOptions } from 'bullmq'
import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest'
import { createTsunagiBackend } from '../../../src/adapters/bullmq/index.ts'
import type { TsunagiNode } from '../../../src/index.ts'
import { Cluster } from '../../support/cluster.ts'

const HOUR_MS = 3_600_000
const MiB = 1024 * 1024

let cluster: Cluster
let connection: TsunagiNode
let scenes = 0
const opened: { close(force?: boolean): Promise<void> }[] = []

beforeAll(async () => {
  cluster = await Cluster.create()
  connection = await cluster.start('parity')
})
afterEach(async () => {
  for (const it of opened.splice(0)) await it.close(true)
})
afterAll(() => cluster[Symbol.asyncDispose]())

/** A new queue with a worker that is driven by hand. */
function scene(options: Partial<WorkerOptions> = {}) {
  const name = `queue${++scenes}`
  const common = { connection, prefix: options.prefix ?? 'bull' }
  const queue = new Queue(name, common, createTsunagiBackend)
  const worker = new Worker(name, null, { ...options, ...common }, createTsunagiBackend)
  const flows = new FlowProducer(common, createTsunagiBackend)
  opened.push(queue, worker, flows)

  const take = (): Promise<Job> => worker.getNextJob('token', { block: false })
  const complete = async (): Promise<unknown> => (await take())?.moveToCompleted('done', 'token', false)
  const fail = async (): Promise<Job> => {
    const job = await take()
    await job.moveToFailed(new Error('failed'), 'token', false)
    return job
  }
  return { name, queue, worker, flows, take, complete, fail }
}

describe('values that the types forbid', () => {
  it('find and remove a job by a numeric id', async () => {
    const { queue } = scene()
    const id = Number((await queue.add('remind', {}, { delay: HOUR_MS })).id) as never

    expect((await queue.getJob(id))?.name).toBe('remind')
    expect([await queue.remove(id), await queue.count()]).toEqual([1, 0])
  })

  it('run a job whose delay is a string', async () => {
    const { queue, take } = scene()
    await queue.add('welcome', {}, { delay: '300' as never })

    expect((await take()).name).toBe('welcome')
  })

  it.each([{ attempts: Number.POSITIVE_INFINITY }, { delay: Number.NaN }])('reject the options %o', async (opts) => {
    const { queue } = scene()

    await expect(queue.add('hook', {}, opts)).rejects.toMatchObject({ code: 'ERR_INVALID_OPTION' })
    expect(await queue.count()).toBe(0)
  })

  it.each([null, Number.POSITIVE_INFINITY])('keep completed jobs if their maximum age is %s', async (age) => {
    const { queue, complete } = scene({ removeOnComplete: { count: 2, age: age as number } })
    for (let i = 0; i < 3; i++) await queue.add('report', {}).then(complete)

    expect(await queue.getCompletedCount()).toBe(2)
  })

  it('remove nothing if the grace period is not a number', async () => {
    const { queue } = scene()
    await queue.add('mail', {})

    await expect(queue.clean(undefined as never, 0, 'wait')).rejects.toThrow('a number')
    expect(await queue.count()).toBe(1)
  })

  it('fail alone, without the requests that are sent with them', async () => {
    const { queue } = scene()
    const job = await queue.add('login', { token: 'secret' })

    const results = await Promise.allSettled([
      job.updateData(undefined),
      job.updateProgress(1n as never),
      queue.add('bad id', {}, { jobId: 'x'.repeat(501) }),
      queue.add('welcome', {}),
    ])
    expect(results.map(({ status }) => status)).toEqual(['fulfilled', 'rejected', 'rejected', 'fulfilled'])
    expect((await queue.getJob(job.id as string))?.data).toEqual({})
  })

  it('do not stop QueueEvents when a progress is missing', async () => {
    const { name, queue } = scene()
    const events = new QueueEvents(name, { connection }, createTsunagiBackend)
    opened.push(events)
    const seen: unknown[] = []
    events.on('progress', ({ data }) => seen.push(data))
    await events.waitUntilReady()

    const job = await queue.add('export', {})
    for (const progress of [null, undefined, 5]) await job.updateProgress(progress as never)
    await expect.poll(() => seen, { timeout: 20_000 }).toEqual([null, null, 5])
  })
})

describe('large requests', () => {
  const data = { html: 'x'.repeat(40_000) }

  it('add a bulk that needs several messages, in order', async () => {
    const { queue } = scene()
    const jobs = await queue.addBulk(Array.from({ length: 600 }, (_, i) => ({ name: `mail ${i}`, data })))

    expect((await queue.getWaiting()).map(({ id, name }) => [id, name])).toEqual(jobs.map(({ id, name }) => [id, name]))
  })

  it.each([
    ['too large', { data: 'x'.repeat(16 * MiB) }],
    ['has an invalid id', { opts: { jobId: 'x'.repeat(501) } }],
    ['has an invalid option', { opts: { delay: Number.NaN } }],
  ])('add nothing of a bulk or flow whose last job is invalid: %s', async (_, invalid) => {
    const { name, queue, flows } = scene()
    const valid = Array.from({ length: 600 }, () => ({ name: 'mail', queueName: name, data: {} }))
    const last = { name: 'mail', queueName: name, data: {}, ...invalid }

    await expect(queue.addBulk([...valid, last])).rejects.toThrow()
    await expect(flows.add({ name: 'all', queueName: name, children: [...valid, last] })).rejects.toThrow()
    expect(await queue.count()).toBe(0)
  })

  it('add a large flow atomically, and reject one beyond the limit', async () => {
    const { name, queue, flows } = scene()
    const flow = (length: number) => ({
      name: 'all',
      queueName: name,
      children: Array.from({ length }, () => ({ name: 'mail', queueName: name, data })),
    })

    await expect(flows.add(flow(900))).rejects.toMatchObject({ code: 'ERR_LIMIT' })
    await flows.add(flow(600))
    expect(await queue.getJobCounts('waiting', 'waiting-children')).toEqual({ waiting: 600, 'waiting-children': 1 })
  })
})

describe('deduplication', () => {
  it('lasts for its TTL although the job is removed on completion', async () => {
    const { queue, complete } = scene()
    const opts = { deduplication: { id: 'customer-7', ttl: HOUR_MS }, removeOnComplete: true }
    await queue.add('remind', {}, opts).then(complete)
    await queue.add('remind', {}, opts)

    expect(await queue.count()).toBe(0)
  })
})

describe('clean', () => {
  it('measures the age of a job that awaits a retry from its last attempt', async () => {
    const { queue, fail } = scene()
    await queue.add('deliver', {}, { attempts: 10, backoff: HOUR_MS, timestamp: Date.now() - 2 * HOUR_MS }).then(fail)

    expect(await queue.clean(HOUR_MS, 0, 'delayed')).toEqual([])
  })

  it('accepts the paused state', async () => {
    const { queue } = scene()
    await queue.pause()
    await queue.add('welcome', {})

    expect(await queue.clean(0, 1000, 'paused')).toEqual([])
  })
})

describe('a flow', () => {
  it('is read with its children if the prefix has a colon', async () => {
    const { name: queueName, flows } = scene({ prefix: 'shop:production' })
    const { job } = await flows.add({ name: 'order', queueName, children: [{ name: 'pay', queueName }] })

    const { children = [] } = await flows.getFlow({ id: job.id as string, queueName })
    expect(children.map((child) => child.job.name)).toEqual(['pay'])
  })

  it('completes although an optional child is retried while the parent runs', async () => {
    const { name: queueName, flows, take, fail } = scene()
    const children = [{ name: 'preview', queueName, opts: { removeDependencyOnFailure: true } }]
    await flows.add({ name: 'publish', queueName, children })
    const preview = await fail()
    const publish = await take()

    await preview.retry()
    await publish.moveToCompleted(null, 'token', false)
    expect(await publish.getState()).toBe('completed')
  })
})

describe('a scheduled job', () => {
  it('is retried however often it stalls', async () => {
    const { queue, worker, take } = scene({ lockDuration: 1, maxStalledCount: 0 })
    await queue.upsertJobScheduler('backup', { every: HOUR_MS })
    const { id } = await take()

    await expect.poll(() => worker.getBackend().moveStalledJobsToWait(), { timeout: 20_000 }).toEqual([id])
    expect((await queue.getJob(id as string))?.toJSON()).not.toHaveProperty('deferredFailure')
  })
})
