import { Job, Worker } from 'bullmq'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { createTsunagiBackend } from '../../../src/adapters/bullmq/index.ts'
import { openQueue, type QueueNode, QueueNodes } from './queue-nodes.ts'

const DELAYED = { delay: 3_600_000 }
let nodes: QueueNodes
let host: QueueNode
let queueCount = 0

beforeAll(async () => {
  nodes = await QueueNodes.create()
  host = await nodes.start('a')
})
afterAll(() => nodes[Symbol.asyncDispose]())

const newQueue = () => nodes.track(openQueue(`q${++queueCount}`, host.node))

async function takeJob(queue: ReturnType<typeof newQueue>): Promise<Job> {
  const worker = nodes.track(new Worker(queue.name, null, { connection: host.node }, createTsunagiBackend))
  return (await worker.getNextJob('token')) as Job
}

// An obliterated queue counts from 1 again, as a store that has lost its data does.
describe.each(['added', 'read', 'running', 'running with a custom id'])('a job that was %s', (kind) => {
  it('cannot change or read another job that has its id', async () => {
    const queue = newQueue()
    const id = kind.endsWith('custom id') ? { jobId: 'custom' } : {}
    const added = await queue.add('job', 'mine', { ...id, timestamp: 1 })
    const held = kind === 'added' ? added : kind === 'read' ? ((await queue.getJob('1')) as Job) : await takeJob(queue)
    await queue.obliterate({ force: true })
    const other = await queue.add('job', 'theirs', { ...id, ...DELAYED })
    await other.log('row')
    const describeOther = async () => [
      (await queue.getJob(`${other.id}`))?.asJSON(),
      await queue.getJobLogs(`${other.id}`),
    ]
    const before = await describeOther()
    expect(other.id).toBe(held.id)

    const changes = [
      () => held.updateData('changed'),
      () => held.updateProgress(50),
      () => held.log('foreign'),
      () => held.changePriority({ priority: 3 }),
      () => held.changeDelay(5),
      () => held.retry(),
      () => held.moveToWait(),
      () => held.moveToFailed(new Error('late'), 'token'),
      () => held.removeChildDependency(),
    ]
    for (const change of changes) await expect(change()).rejects.toThrow(`Missing key for job ${held.id}`)
    await expect(held.promote()).rejects.toThrow('not in the delayed state')
    await held.clearLogs()
    await held.remove()

    expect(await held.getState()).toBe('unknown')
    expect(await describeOther()).toEqual(before)
    expect(await other.getState()).toBe('delayed')
  })
})

describe('a job', () => {
  it('cannot read or remove the children of another job that has its id', async () => {
    const queue = newQueue()
    const held = await queue.add('first', {})
    await queue.obliterate()
    const parent = await queue.add('second', {}, DELAYED)
    await queue.add('child', {}, { parent: { id: `${parent.id}`, queue: queue.qualifiedName } })

    await held.removeUnprocessedChildren()

    expect(await held.getDependenciesCount()).toMatchObject({ unprocessed: 0 })
    expect(await parent.getDependenciesCount()).toMatchObject({ unprocessed: 1 })
  })

  it.each([{ jobId: 'custom' }, { deduplication: { id: 'once' } }])(
    'stands for the job that it duplicates: %j',
    async (opts) => {
      const queue = newQueue()
      const first = await queue.add('first', 1, opts)
      const duplicate = await queue.add('second', 2, opts)

      await duplicate.updateData(3)

      expect((await queue.getJob(`${first.id}`))?.data).toBe(3)
      expect(duplicate).toBeInstanceOf(Job)
    },
  )
})
