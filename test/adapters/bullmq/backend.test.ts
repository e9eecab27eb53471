/** @module-tag slow */
import { FlowProducer, type Job, Queue, QueueEvents, Worker } from 'bullmq'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { TsunagiBackendImpl } from '../../../src/adapters/bullmq/backend.ts'
import { createTsunagiBackend } from '../../../src/adapters/bullmq/index.ts'
import { deferred } from '../../../src/base/wait.ts'
import type { TsunagiNode } from '../../../src/index.ts'
import { Cluster } from '../../support/cluster.ts'

let cluster: Cluster
let node: TsunagiNode
/** Belongs to another node, which has no replica of the queues. */
let caller: TsunagiNode
const opened: { close(): Promise<unknown> }[] = []
let names = 0

beforeAll(async () => {
  cluster = await Cluster.create()
  node = await cluster.start('a')
  caller = await cluster.start('b', { connectTo: [node.name] })
})
afterAll(async () => {
  for (const it of opened.reverse()) await it.close()
  await cluster[Symbol.asyncDispose]()
})

function keep<T extends { close(): Promise<unknown> }>(it: T): T {
  opened.push(it)
  return it
}

/** Creates a queue, and factories for its workers and event readers. */
async function scene() {
  const name = `queue${++names}`
  const connection = { node: caller, serve: false }
  // The node that serves the queues.
  const queue = keep(new Queue(name, { connection: node }, createTsunagiBackend))
  await queue.waitUntilReady()
  const backend = queue.getBackend()
  return {
    backend,
    queue,
    work(work: (job: Job) => unknown = () => 'done', opts: object = {}) {
      const worker = new Worker(name, async (job) => await work(job), { connection, ...opts }, createTsunagiBackend)
      return keep(worker)
    },
    async read() {
      const events = keep(new QueueEvents(name, { connection }, createTsunagiBackend))
      await events.waitUntilReady()
      return events
    },
    /** Adds a job and takes it, so that it is active. */
    async active(opts: object = {}) {
      const job = await queue.add('mail', { to: 'ada' }, opts)
      await backend.moveToActive('token')
      return job
    },
  }
}
type Scene = Awaited<ReturnType<typeof scene>>

const anyJob = { name: 'n', data: '{}', opts: {}, timestamp: 1 } as never

/** One case for each member of BullMQ's contract. */
const members: Record<string, (scene: Scene) => Promise<unknown>> = {
  async waitUntilReady({ backend }) {
    expect(await backend.waitUntilReady()).toBeUndefined()
  },
  async close({ queue }) {
    const other = new Queue(queue.name, { connection: node }, createTsunagiBackend)
    const closed = new Promise((resolve) => other.getBackend().once('close', resolve))
    await other.close()
    await closed
    await expect(other.add('n', {})).rejects.toThrow('Connection is closed.')
  },
  async disconnect({ backend }) {
    const waiting = backend.waitForJob(10)
    await backend.disconnect()
    await expect(waiting).rejects.toThrow('Connection is closed.')
  },
  async disconnectBlocking({ backend, queue }) {
    const waiting = backend.waitForJob(10)
    await backend.disconnectBlocking()
    await expect(waiting).rejects.toThrow('Connection is closed.')
    await backend.reconnectBlocking()
    const next = backend.waitForJob(10)
    await queue.add('n', {})
    expect(await next).toEqual({ member: '0', score: 0 })
  },
  async reconnectBlocking({ backend }) {
    await backend.reconnectBlocking()
    expect(await backend.waitForJob(0.001)).toBeNull()
  },
  async setName({ backend }) {
    await backend.setName('mine')
    expect(await backend.getClientList()).toEqual([expect.stringContaining('name=mine')])
  },
  async getClientList({ queue, work }) {
    await work(undefined, { name: 'ann' }).waitUntilReady()
    await expect
      .poll(() => queue.getWorkers(), { timeout: 20_000 })
      .toMatchObject([{ name: queue.name, addr: caller.name }])
    expect(await queue.getWorkersCount()).toBe(1)
  },
  async forQueue({ backend }) {
    expect(backend.forQueue('other', 'p').qualifiedName).toBe('p:other')
    expect(backend.forQueue('other').qualifiedName).toBe('bull:other')
  },
  async toKey({ backend, queue }) {
    expect(backend.toKey('7:processed')).toBe(`bull:${queue.name}:7:processed`)
  },
  async parseNodeKey({ backend }) {
    expect(backend.parseNodeKey('bull:mails:a:b:c')).toEqual({ prefix: 'bull', queueName: 'mails', id: 'a:b:c' })
    expect(backend.parseNodeKey('shop:live:mails:7')).toEqual({ prefix: 'shop:live', queueName: 'mails', id: '7' })
  },
  async clientName({ backend, queue }) {
    expect(backend.clientName(':x')).toBe(`bull:${Buffer.from(queue.name).toString('base64')}:x`)
  },
  async addJob({ backend, queue }) {
    expect(await backend.addJob(anyJob, 'mine')).toBe('mine')
    expect(await queue.getJob('mine')).toMatchObject({ name: 'n', timestamp: 1 })
  },
  async addJobs({ backend }) {
    const added: unknown[] = []
    const entries = [
      { job: anyJob, jobId: 'a' },
      { job: anyJob, jobId: '', parentKeyOpts: { parentKey: 'bull:x:1' } },
    ]
    const failed = backend.addJobs(entries, (...args) => added.push(args))
    await expect(failed).rejects.toMatchObject({ code: -5 })
    expect(added).toEqual([[0, 'a']])
  },
  async addFlow({ queue, work }) {
    const flows = keep(new FlowProducer({ connection: node }, createTsunagiBackend))
    const children = [1, 2].map((n) => ({ name: 'child', queueName: queue.name, data: { n } }))
    const { job } = await flows.add({ name: 'parent', queueName: queue.name, children })
    const events = await new Promise<object>((resolve) => {
      work(async (it) => (it.name === 'parent' ? resolve(await it.getChildrenValues()) : it.data.n))
    })
    expect([Object.values(events).sort(), job.name]).toEqual([[1, 2], 'parent'])
  },
  async moveToActive({ backend, queue }) {
    await queue.add('mail', { to: 'ada' })
    expect(await backend.moveToActive('token')).toMatchObject([{ name: 'mail', data: '{"to":"ada"}' }, '1', 0, 0])
  },
  async moveToCompleted({ active, backend }) {
    const job = await active()
    const { finishedOn, result } = await backend.moveToCompleted(job as never, undefined, false, 'token', false)
    expect([finishedOn, result, await backend.isFinished('1', true)]).toEqual([expect.any(Number), [], [1, 'null']])
  },
  async moveToFailed({ active, backend }) {
    const job = await active()
    await backend.moveToFailed(job as never, 'no', true, 'token', false, { stacktrace: '[]' })
    expect(await backend.getState('1')).toBe('unknown')
  },
  async moveToDelayed({ active, backend }) {
    await active()
    await backend.moveToDelayed('1', Date.now(), 60_000, 'token')
    expect(await backend.getState('1')).toBe('delayed')
  },
  async moveToWaitingChildren({ active, backend }) {
    await active()
    expect(await backend.moveToWaitingChildren('1', 'token')).toBe(false)
  },
  async moveJobFromActiveToWait({ active, backend }) {
    await active()
    expect([await backend.moveJobFromActiveToWait('1', 'token'), await backend.getState('1')]).toEqual([0, 'waiting'])
  },
  async retryJob({ active, backend }) {
    await active()
    await backend.retryJob('1', false, 'token', { fieldsToUpdate: { failedReason: 'no' } })
    expect(await backend.getJobData('1')).toMatchObject({ failedReason: 'no', attemptsMade: 1 })
  },
  async retryFinishedJob({ active, backend }) {
    const job = (await active()) as never
    await backend.moveToFailed(job, 'no', false, 'token', false)
    await backend.retryFinishedJob(job, 'failed')
    expect(await backend.getState('1')).toBe('waiting')
  },
  async retryFinishedJobs({ active, backend }) {
    await backend.moveToFailed((await active()) as never, 'no', false, 'token', false)
    expect([await backend.retryFinishedJobs('failed', 10), await backend.getState('1')]).toEqual([0, 'waiting'])
  },
  async moveStalledJobsToWait({ active, backend }) {
    await active()
    expect(await backend.moveStalledJobsToWait()).toEqual([])
  },
  async promote({ backend, queue }) {
    const job = await queue.add('n', {}, { delay: 60_000 })
    await job.promote()
    expect(await backend.getState('1')).toBe('waiting')
  },
  async promoteJobs({ backend, queue }) {
    await queue.add('n', {}, { delay: 60_000 })
    expect([await backend.promoteJobs(), await backend.getState('1')]).toEqual([0, 'waiting'])
  },
  async extendLock({ active, backend }) {
    await active()
    expect([await backend.extendLock('1', 'token', 100), await backend.extendLock('1', 'x', 100)]).toEqual([1, 0])
  },
  async extendLocks({ active, backend }) {
    await active()
    expect(await backend.extendLocks(['1', '2'], ['token', 'token'], 100)).toEqual(['2'])
  },
  async updateData({ backend, queue }) {
    await (await queue.add('n', {})).updateData({ a: 1 })
    expect(await backend.getJobData('1')).toMatchObject({ data: '{"a":1}' })
  },
  async updateProgress({ queue }) {
    await (await queue.add('n', {})).updateProgress({ done: 0.5 })
    expect((await queue.getJob('1'))?.progress).toEqual({ done: 0.5 })
  },
  async addLog({ queue }) {
    expect(await (await queue.add('n', {})).log('row')).toBe(1)
  },
  async clearLogs({ backend, queue }) {
    const job = await queue.add('n', {})
    await job.log('row')
    await job.clearLogs()
    expect(await backend.getJobLogs('1', 0, -1, true)).toEqual({ logs: [], count: 0 })
  },
  async getJobLogs({ queue }) {
    await (await queue.add('n', {})).log('row')
    expect(await queue.getJobLogs('1')).toEqual({ logs: ['row'], count: 1 })
  },
  async changeDelay({ backend, queue }) {
    await (await queue.add('n', {}, { delay: 60_000 })).changeDelay(5)
    expect(await backend.getJobData('1')).toMatchObject({ delay: 5 })
  },
  async changePriority({ backend, queue }) {
    await (await queue.add('n', {})).changePriority({ priority: 3 })
    expect(await backend.getState('1')).toBe('prioritized')
  },
  async remove({ backend, queue }) {
    await queue.add('n', {})
    expect([await queue.remove('1'), await backend.getState('1')]).toEqual([1, 'unknown'])
  },
  async removeUnprocessedChildren({ active, backend }) {
    await active()
    await backend.addJob(anyJob, 'child', { parentKey: backend.toKey('1') })
    await backend.removeUnprocessedChildren('1')
    expect(await backend.getState('child')).toBe('unknown')
  },
  async removeChildDependency({ active, backend }) {
    await active()
    await backend.addJob(anyJob, 'child', { parentKey: backend.toKey('1') })
    expect(await backend.removeChildDependency('child', backend.toKey('1'))).toBe(true)
  },
  async removeDeduplicationKey({ backend, queue }) {
    await queue.add('n', {}, { deduplication: { id: 'd' } })
    expect(await backend.removeDeduplicationKey('d', '2')).toBe(0)
  },
  async deleteDeduplicationKey({ queue }) {
    await queue.add('n', {}, { deduplication: { id: 'd' } })
    expect(await queue.removeDeduplicationKey('d')).toBe(1)
  },
  async getDeduplicationJobId({ queue }) {
    await queue.add('n', {}, { deduplication: { id: 'd' } })
    expect(await queue.getDeduplicationJobId('d')).toBe('1')
  },
  async drain({ queue }) {
    await queue.add('n', {})
    await queue.drain()
    expect(await queue.count()).toBe(0)
  },
  async cleanJobsByState({ active, backend, queue }) {
    await backend.moveToFailed((await active()) as never, 'no', false, 'token', false)
    expect(await queue.clean(0, 0, 'failed')).toEqual(['1'])
  },
  async obliterate({ queue }) {
    await queue.add('n', {})
    await queue.obliterate()
    expect(await queue.getJobCounts('wait')).toEqual({ wait: 0 })
  },
  async removeOrphanedJobs({ queue }) {
    expect(await queue.removeOrphanedJobs()).toBe(0)
  },
  async addJobScheduler({ queue }) {
    const job = await queue.upsertJobScheduler('s', { every: 60_000 }, { name: 'tick' })
    expect(job?.name).toBe('tick')
  },
  async updateJobSchedulerNextMillis({ queue, work }) {
    const done = deferred<string>()
    work((job) => job.id !== first && done.resolve(job.name))
    const first = (await queue.upsertJobScheduler('s', { every: 50 }, { name: 'tick' }))?.id
    expect(await done.promise).toBe('tick')
    await queue.removeJobScheduler('s')
  },
  async removeJobScheduler({ queue }) {
    await queue.upsertJobScheduler('s', { pattern: '0 0 1 1 *' })
    expect([await queue.removeJobScheduler('s'), await queue.removeJobScheduler('s')]).toEqual([true, false])
  },
  async getJobScheduler({ queue }) {
    await queue.upsertJobScheduler('s', { pattern: '0 0 1 1 *' }, { name: 'new year', data: { a: 1 } })
    const scheduler = await queue.getJobScheduler('s')
    expect(scheduler).toMatchObject({ key: 's', name: 'new year', pattern: '0 0 1 1 *', template: { data: { a: 1 } } })
  },
  async isJobScheduler({ backend }) {
    expect(await backend.isJobScheduler('s')).toBe(false)
  },
  async getJobSchedulerData({ backend, queue }) {
    await queue.upsertJobScheduler('s', { every: 60_000 }, { name: 'tick' })
    expect(await backend.getJobSchedulerData('s')).toMatchObject({ every: '60000', name: 'tick' })
  },
  async getJobSchedulersRange({ queue }) {
    await queue.upsertJobScheduler('s', { every: 60_000 })
    expect(await queue.getJobSchedulers()).toMatchObject([{ key: 's', every: 60_000 }])
  },
  async getJobSchedulersCount({ queue }) {
    expect(await queue.getJobSchedulersCount()).toBe(0)
  },
  async getState({ queue }) {
    expect(await (await queue.add('n', {})).getState()).toBe('waiting')
  },
  async isFinished({ backend, queue }) {
    await queue.add('n', {})
    expect(await backend.isFinished('1')).toBe(0)
  },
  async isMaxed({ active, queue }) {
    await queue.setGlobalConcurrency(1)
    await active()
    expect(await queue.isMaxed()).toBe(true)
  },
  async isJobInState({ queue }) {
    expect(await (await queue.add('n', {})).isWaiting()).toBe(true)
  },
  async getJobData({ backend }) {
    expect(await backend.getJobData('gone')).toBeUndefined()
  },
  async getRateLimitTtl({ queue }) {
    expect(await queue.getRateLimitTtl()).toBe(-2)
  },
  async setRateLimit({ queue }) {
    await queue.rateLimit(60_000)
    expect(await queue.getRateLimitTtl()).toBeGreaterThan(50_000)
  },
  async removeRateLimitKey({ queue }) {
    await queue.rateLimit(60_000)
    await queue.removeRateLimitKey()
    expect(await queue.getRateLimitTtl()).toBe(-2)
  },
  async getCounts({ queue }) {
    await queue.add('n', {}, { delay: 60_000 })
    expect(await queue.getJobCounts('delayed', 'wait')).toEqual({ delayed: 1, wait: 0 })
  },
  async getCountsPerPriority({ queue }) {
    await queue.add('n', {}, { priority: 2 })
    expect(await queue.getCountsPerPriority([0, 2])).toEqual({ 0: 0, 2: 1 })
  },
  async getRanges({ queue }) {
    await queue.addBulk(['a', 'b'].map((name) => ({ name, data: {} })))
    expect((await queue.getJobs('wait', 0, -1, true)).map(({ name }) => name)).toEqual(['a', 'b'])
    expect((await queue.getJobs('wait')).map(({ name }) => name)).toEqual(['b', 'a'])
  },
  async getDependencyCounts({ active, backend }) {
    const job = await active()
    await backend.addJob(anyJob, 'child', { parentKey: backend.toKey('1') })
    expect(await job.getDependenciesCount()).toMatchObject({ processed: 0, unprocessed: 1 })
  },
  async getDependencies({ active, backend }) {
    const job = await active()
    await backend.addJob(anyJob, 'child', { parentKey: backend.toKey('1') })
    expect(await job.getDependencies()).toMatchObject({ processed: {}, unprocessed: [backend.toKey('child')] })
  },
  async getProcessedChildrenValues({ active, backend }) {
    await active()
    expect(await backend.getProcessedChildrenValues('1')).toEqual({})
  },
  async getIgnoredChildrenFailures({ active }) {
    expect(await (await active()).getIgnoredChildrenFailures()).toEqual({})
  },
  async getMetrics({ queue }) {
    expect(await queue.getMetrics('completed')).toMatchObject({ meta: { count: 0 }, count: 0 })
  },
  async paginate({ backend }) {
    const page = await backend.paginate(backend.toKey('1:dependencies'), { start: 0, end: -1 })
    expect(page).toMatchObject({ items: [], total: 0 })
  },
  async pause({ queue }) {
    await queue.pause()
    expect(await queue.isPaused()).toBe(true)
    await queue.resume()
    expect(await queue.isPaused()).toBe(false)
  },
  async setQueueMeta({ queue }) {
    await queue.setGlobalRateLimit(3, 1000)
    expect(await queue.getGlobalRateLimit()).toEqual({ max: 3, duration: 1000 })
  },
  async getQueueMetaField({ backend }) {
    expect(await backend.getQueueMetaField('none')).toBeNull()
  },
  async getQueueMetaFields({ queue }) {
    await queue.setGlobalConcurrency(4)
    expect(await queue.getGlobalConcurrency()).toBe(4)
  },
  async getQueueMeta({ queue }) {
    await queue.setGlobalConcurrency(4)
    expect(await queue.getMeta()).toMatchObject({ concurrency: 4, paused: false })
  },
  async removeQueueMetaFields({ queue }) {
    await queue.setGlobalConcurrency(4)
    await queue.removeGlobalConcurrency()
    expect(await queue.getGlobalConcurrency()).toBeNull()
  },
  async hasQueueMetaField({ backend }) {
    expect(await backend.hasQueueMetaField('none')).toBe(false)
  },
  async removeDeprecatedPriorityKey({ backend }) {
    expect(await backend.removeDeprecatedPriorityKey()).toBe(0)
  },
  async trimEvents({ queue }) {
    await queue.add('n', {})
    expect(await queue.trimEvents(0)).toBe(2)
  },
  async publishEvent({ backend, read }) {
    const events = await read()
    const heard = new Promise((resolve) => events.on('mine' as never, resolve as never))
    await backend.publishEvent({ event: 'mine', text: 'ü' })
    expect(await heard).toEqual({ text: 'ü' })
  },
  async readEvents({ backend, queue }) {
    const reading = backend.readEvents('$', 5000)
    await queue.add('n', {})
    expect(await reading).toMatchObject([
      [backend.toKey('events'), [[expect.any(String), ['event', 'added', 'jobId', '1', 'name', 'n']]]],
    ])
    expect(await backend.readEvents(`${Date.now() + 1000}-0`, 1)).toBeNull()
  },
  async waitForJob({ backend, queue }) {
    const waiting = backend.waitForJob(10)
    await queue.add('n', {})
    expect(await waiting).toEqual({ member: '0', score: 0 })
  },
}

describe('the BullMQ backend', () => {
  it('has a case for each member of the contract', () => {
    const own = Object.getOwnPropertyNames(TsunagiBackendImpl.prototype).filter((name) => name !== 'constructor')
    expect(Object.keys(members).sort()).toEqual(own.sort())
  })

  it.each(Object.entries(members))('%s', async (_name, check) => {
    expect.hasAssertions()
    await check(await scene())
  })
})
