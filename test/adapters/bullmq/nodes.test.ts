/** @module-tag long */
import { fileURLToPath } from 'node:url'
import { type Job, Queue, QueueEvents, Worker } from 'bullmq'
import { describe, expect, it } from 'vitest'
import { createTsunagiBackend } from '../../../src/adapters/bullmq/index.ts'
import { deferred } from '../../../src/base/wait.ts'
import type { TsunagiNode } from '../../../src/index.ts'
import { Cluster } from '../../support/cluster.ts'

/** Two replicas, of which the first serves the queues, and one client-only node. */
async function scene() {
  const cluster = await Cluster.create()
  const opened: { close(force?: boolean): Promise<unknown> }[] = []
  const keep = <T extends { close(force?: boolean): Promise<unknown> }>(it: T): T => {
    opened.push(it)
    return it
  }
  const first = await cluster.start('first')
  const queue = (node: TsunagiNode) => keep(new Queue('jobs', { connection: node }, createTsunagiBackend))
  await queue(first).getJobCounts()
  const second = await cluster.start('second', { connectTo: [first.name] })
  const user = await cluster.start('user', { connectTo: [first.name, second.name] })
  await second.ready()
  const jobs = queue(second)
  await second.store({ name: 'bullmq' }).ready()
  const connection = { node: user, serve: false }
  return {
    cluster,
    first,
    jobs,
    second,
    user,
    work: (work: string | ((job: Job) => Promise<unknown>), opts: object = {}) =>
      keep(new Worker('jobs', work, { connection, ...opts }, createTsunagiBackend)),
    read: () => keep(new QueueEvents('jobs', { connection }, createTsunagiBackend)),
    async [Symbol.asyncDispose]() {
      for (const it of opened.reverse()) await it.close(true)
      await cluster[Symbol.asyncDispose]()
    },
  }
}

/** A timeout that is long enough for a busy machine. */
const SOON = { timeout: 20_000 }

function closing<T extends { close(): Promise<unknown> }>(it: T) {
  return { it, [Symbol.asyncDispose]: async () => void (await it.close()) }
}

describe('the queues of several nodes', () => {
  it('are served by the next node when the first one leaves, and readers miss nothing', async () => {
    await using all = await scene()
    const events = all.read()
    await events.waitUntilReady()
    const seen: string[] = []
    events.on('completed', ({ jobId }) => seen.push(jobId))
    const gate = deferred()
    all.work(async ({ id }) => {
      if (id === '1') await gate.promise
      return id
    })
    const job = await all.jobs.add('slow', {})
    const finished = job.waitUntilFinished(events, 20_000)
    expect(all.user.service('bullmq_queues').node).toBe(all.first.name)
    await all.first.leave()
    await expect.poll(() => all.user.service('bullmq_queues').node, SOON).toBe(all.second.name)
    gate.resolve()
    expect(await finished).toBe('1')
    await all.jobs.add('next', {})
    await expect.poll(() => seen, SOON).toHaveLength(2)
    expect(await all.jobs.getJobCounts('completed')).toEqual({ completed: 2 })
  })

  it('leave a job with its leaving worker when they move', async () => {
    await using all = await scene()
    const [started, gate] = [deferred(), deferred()]
    all.work(() => {
      started.resolve()
      return gate.promise
    })
    await all.jobs.add('slow', {})
    await started.promise
    const left = all.user.leave()
    await expect.poll(() => all.second.nodes(), SOON).not.toContain(all.user.name)

    await all.first.leave()
    const next = await all.jobs.add('next', {})
    gate.resolve()
    await left

    expect(await all.jobs.getWaiting()).toMatchObject([{ id: next.id }])
    expect(await all.jobs.getCompletedCount()).toBe(1)
  })

  it('leave a job with its worker during a brief disconnect', async () => {
    await using all = await scene()
    const starts: string[] = []
    const gate = deferred()
    all.work(async ({ id }) => {
      starts.push(id as string)
      await gate.promise
    })
    await all.jobs.add('slow', {})
    await expect.poll(() => starts, SOON).toEqual(['1'])
    const back = new Promise((resolve) => all.first.once('nodeup', resolve))
    await all.first.disconnect(all.user.name)
    await all.user.connect(all.first.name)
    await back
    gate.resolve()
    await expect.poll(() => all.jobs.getJobCounts('completed'), SOON).toEqual({ completed: 1 })
    expect([starts, (await all.jobs.getJob('1'))?.stalledCounter]).toEqual([['1'], 0])
  })

  it('retry the job of a process that has exited', async () => {
    await using all = await scene()
    const taken = deferred()
    const worker = all.work(async () => {
      taken.resolve()
      await new Promise(() => {})
    })
    const errors: Error[] = []
    worker.on('error', (error) => errors.push(error))
    await all.jobs.add('slow', {})
    await taken.promise
    const time = performance.now()
    await all.user.close()
    const again = deferred<string | undefined>()
    all.work(async ({ id }) => again.resolve(id), { connection: all.second })
    expect(await again.promise).toBe('1')
    expect([performance.now() - time < 5_000, errors]).toEqual([true, []])
  })

  it('run jobs in sandboxed processes', async () => {
    await using all = await scene()
    const events = all.read()
    await events.waitUntilReady()
    all.work(fileURLToPath(new URL('sandbox.cjs', import.meta.url)))
    const job = await all.jobs.add('double', { n: 21 })
    expect(await job.waitUntilFinished(events, 20_000)).toBe(42)
    expect([(await all.jobs.getJob('1'))?.progress, (await all.jobs.getJobLogs('1')).logs]).toEqual([50, ['half']])
  })

  it('can be used by a process that does not set `members`', async () => {
    await using cluster = await Cluster.create()
    const member = await cluster.start('member')
    const members = { node: member, members: [member.name] }
    await using one = closing(new Queue('jobs', { connection: members }, createTsunagiBackend))
    await one.it.add('first', {})
    const other = await cluster.start('other', { connectTo: [member.name] })
    await using two = closing(new Queue('jobs', { connection: other }, createTsunagiBackend))
    expect([await two.it.getWaitingCount(), other.stores()]).toEqual([1, []])
  })

  it('stop being served by a process without `members` once the members join', async () => {
    await using cluster = await Cluster.create()
    const other = await cluster.start('other')
    await using one = closing(new Queue('jobs', { connection: other }, createTsunagiBackend))
    await one.it.add('before', {})
    const member = await cluster.start('member', { connectTo: [other.name] })
    const members = { node: member, members: [member.name] }
    await using two = closing(new Queue('jobs', { connection: members }, createTsunagiBackend))
    await expect.poll(() => cluster.lines('error', 'Set the same `members` in all processes'), SOON).toHaveLength(1)
    await expect.poll(() => other.service('bullmq_queues').node, SOON).toBe(member.name)
    await two.it.add('after', {})
    expect((await one.it.getWaiting()).map(({ name }) => name)).toEqual(['before', 'after'])
  })

  it('reject conflicting options and oversized data', async () => {
    await using all = await scene()
    const open = () => new Queue('jobs', { connection: { node: all.first, directory: 'x' } }, createTsunagiBackend)
    expect(open).toThrow('the same options as for the other queues of this node')
    await expect(all.jobs.add('large', 'x'.repeat(17_000_000))).rejects.toThrow('keep large data elsewhere')
  })

  it('report what is wrong with an invalid connection', async () => {
    await using cluster = await Cluster.create()
    const node = await cluster.start('a')
    const open = (connection: unknown) => () => new Queue('q', { connection } as never, createTsunagiBackend)
    expect(open(undefined)).toThrow('connection: expected a node, as `startNode()` returns it')
    expect(open({ host: '127.0.0.1', port: 6379 })).toThrow('connection.host')
    expect(open({ directory: 'x' })).toThrow('node: expected a node')
    expect(open({ node, directory: 7 })).toThrow('connection.directory')
    expect(open({ node, members: 'a@127.0.0.1' })).toThrow('connection.members: expected node names')
    expect(open({ node, members: ['a'] })).toThrow('connection.members[0]')
    expect(open({ node, serve: 'no' })).toThrow('connection.serve')
  })

  it('log an error instead of crashing if a process cannot host them', async () => {
    await using cluster = await Cluster.create()
    const node = await cluster.start('a')
    node.store({ name: 'bullmq', ttl: 1000 })
    await using queue = closing(new Queue('q', { connection: { node, directory: 'x' } }, createTsunagiBackend))
    await expect.poll(() => cluster.lines('error', 'this process cannot host the queues'), SOON).toHaveLength(1)
    expect(queue.it.name).toBe('q')
  })
})

it('a closing worker gives up if no process serves the queues any more', { timeout: 60_000 }, async () => {
  await using nodes = await scene()
  const [started, finish] = [deferred(), deferred()]
  const worker = nodes.work(() => {
    started.resolve()
    return finish.promise
  })
  await nodes.jobs.add('mail', {})
  await started.promise
  await Promise.all([nodes.first.leave(), nodes.second.leave()])

  const closed = worker.close()
  finish.resolve()
  await closed

  expect(nodes.cluster.lines('warn', 'is closing without a reply')).toHaveLength(1)
})
