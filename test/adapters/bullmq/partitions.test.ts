/** @module-tag long */
import { once } from 'node:events'
import { type Job, Worker } from 'bullmq'
import { describe, expect, it } from 'vitest'
import { createTsunagiBackend } from '../../../src/adapters/bullmq/index.ts'
import { type QueueNode, QueueNodes, WAIT } from './queue-nodes.ts'

/** Without this option, sending to a disconnected node would end the partition. */
const ISOLATED = { distAutoConnect: 'never' } as const
const LARGE_MERGE_JOBS = Number(process.env.TSUNAGI_MERGE_JOBS ?? 6_000)

const serverOf = ({ node }: QueueNode) => node.service('bullmq_queues').node
const nameOf = async ({ queue }: QueueNode, id: string | undefined) => (await queue.getJob(id as string))?.name

/** Separates two nodes, and waits until each serves its own queues. */
async function partition(a: QueueNode, b: QueueNode): Promise<void> {
  await Promise.all([a.node.disconnect(b.node.name), b.node.disconnect(a.node.name)])
  await expect.poll(() => [a, b].map(serverOf), WAIT).toEqual([a.node.name, b.node.name])
}

async function heal(nodes: QueueNodes, a: QueueNode, b: QueueNode): Promise<void> {
  await b.node.connect(a.node.name)
  await expect.poll(() => nodes.cluster.lines('warn', 'the queues were merged'), WAIT).not.toEqual([])
  await expect.poll(() => serverOf(a) !== undefined && serverOf(a) === serverOf(b), WAIT).toBe(true)
}

describe('after a partition', () => {
  it('the jobs of both sides keep their ids, and completed jobs do not run again', async () => {
    await using nodes = await QueueNodes.create()
    const a = await nodes.start('a', [], ISOLATED)
    const b = await nodes.start('b', [a], ISOLATED)
    const shared = await b.queue.addBulk(
      ['done on a', 'done on b'].map((name) => ({ name, data: {}, opts: { delay: 3_600_000 } })),
    )

    await partition(a, b)
    const added: (Pick<Job, 'id' | 'name'> | undefined)[] = []
    for (const [i, side] of [a, b].entries()) {
      const job = await side.queue.getJob(shared[i]?.id as string)
      await job?.promote()
      const worker = side.work(async () => {})
      await expect.poll(() => job?.getState(), WAIT).toBe('completed')
      await worker.close()

      // More jobs than the first server had reserved ids for.
      const jobs = await side.queue.addBulk(Array.from({ length: 1_100 }, (_, n) => ({ name: `${i}.${n}`, data: {} })))
      added.push(jobs[0], jobs.at(-1))
    }
    await heal(nodes, a, b)

    expect(await a.queue.getJobCounts('waiting', 'delayed', 'completed')).toMatchObject({
      waiting: 2_200,
      delayed: 0,
      completed: 2,
    })
    for (const job of added) expect(await nameOf(b, job?.id)).toBe(job?.name)
    expect(nodes.cluster.lines('error', '')).toEqual([])
  })

  it('jobs that finish while the queues are merging are completed, with their progress', async () => {
    await using nodes = await QueueNodes.create()
    const a = await nodes.start('a', [], ISOLATED)
    const b = await nodes.start('b', [a], ISOLATED)
    await partition(a, b)

    const errors: Error[] = []
    const started: string[] = []
    for (const { node, queue } of [a, b]) {
      // A client turns to the other side's server as soon as it sees it, which is before any merge.
      const reconnected = once(node.pg('tsunagi_service'), 'join')
      const processor = async (job: Job): Promise<void> => {
        started.push(job.name)
        await reconnected
        if (job.name === 'reporting') await job.updateProgress(50)
      }
      const worker = nodes.track(
        new Worker('jobs', processor, { connection: node, concurrency: 2 }, createTsunagiBackend),
      )
      worker.on('error', (error) => errors.push(error)).on('failed', (_, error) => errors.push(error))
      for (const name of ['plain', 'reporting']) await queue.add(name, {})
    }
    await expect.poll(() => started, WAIT).toHaveLength(4)
    await heal(nodes, a, b)

    await expect.poll(async () => errors.length > 0 || (await a.queue.getCompletedCount()) === 4, WAIT).toBe(true)
    expect(errors).toEqual([])
    expect((await b.queue.getCompleted()).map(({ progress }) => progress).sort()).toEqual([0, 0, 50, 50])
    expect(started).toHaveLength(4)
  })

  it('an id that two unrelated clusters have both used resolves to neither job', async () => {
    await using nodes = await QueueNodes.create()
    const a = await nodes.start('a')
    const b = await nodes.start('b')
    const jobs = [await a.queue.add('first', {}), await b.queue.add('second', {})]

    await heal(nodes, a, b)

    expect([jobs.map(({ id }) => id), await nameOf(a, '1')]).toEqual([['1', '1'], undefined])
    expect((await b.queue.getWaiting()).map(({ name }) => name).sort()).toEqual(['first', 'second'])
  })

  it('more data is merged than fits in one write', { tags: ['long'], timeout: 280_000 }, async () => {
    await using nodes = await QueueNodes.create()
    const a = await nodes.start('a', [], ISOLATED)
    const b = await nodes.start('b', [a], ISOLATED)

    await partition(a, b)
    const bulk = Array.from({ length: 100 }, () => ({ name: 'large', data: 'x'.repeat(72_000_000 / LARGE_MERGE_JOBS) }))
    for (const { queue } of [a, b]) for (let n = 0; n < LARGE_MERGE_JOBS; n += bulk.length) await queue.addBulk(bulk)
    await b.node.connect(a.node.name)

    const counts = () => Promise.all([a, b].map(({ queue }) => queue.getWaitingCount()))
    await expect.poll(counts, { timeout: 200_000 }).toEqual([2 * LARGE_MERGE_JOBS, 2 * LARGE_MERGE_JOBS])
  })
})

describe('automatic ids', () => {
  it.each(['leave', 'close'] as const)('continue their sequence after the server calls %s()', async (stop) => {
    await using nodes = await QueueNodes.create()
    const a = await nodes.start('a')
    const b = await nodes.start('b', [a])
    const before = await b.queue.add('before', {})

    await a.node[stop]()
    const after = await b.queue.add('after', {})

    expect([before.id, after.id]).toEqual(['1', '1001'])
  })

  it('come from a distant range if the previous server may still be running', async () => {
    await using nodes = await QueueNodes.create()
    const a = await nodes.start('a', [], ISOLATED)
    const b = await nodes.start('b', [a], ISOLATED)
    await b.queue.add('before', {})

    await partition(a, b)
    const [kept, jumped] = await Promise.all([a, b].map(({ queue }) => queue.add('during', {})))

    expect(kept?.id).toBe('2')
    expect(Number(jumped?.id)).toBeGreaterThan(100_000_000)
  })
})
