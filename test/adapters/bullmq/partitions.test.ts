/** @module-tag long */
import { type Job, Worker } from 'bullmq'
import { describe, expect, it } from 'vitest'
import { createTsunagiBackend } from '../../../src/adapters/bullmq/index.ts'
import { deferred } from '../../../src/base/wait.ts'
import { type QueueNode, QueueNodes, WAIT } from './queue-nodes.ts'

/** Without this option, sending to a disconnected node would end the partition. */
const ISOLATED = { distAutoConnect: 'never' } as const

const serverOf = ({ node }: QueueNode) => node.service('bullmq_queues').node

async function cutOff(one: QueueNode, others: readonly QueueNode[]): Promise<void> {
  const { node } = one
  await Promise.all(others.flatMap((it) => [node.disconnect(it.node.name), it.node.disconnect(node.name)]))
}

async function heal(one: QueueNode, others: readonly QueueNode[]): Promise<void> {
  for (const { node } of others) await one.node.connect(node.name)
}

describe.for(['the server', 'a standby'])('while %s is cut off from two other nodes,', (role) => {
  async function start(nodes: QueueNodes) {
    const a = await nodes.start('a', [], ISOLATED)
    const b = await nodes.start('b', [a], ISOLATED)
    const c = await nodes.start('c', [a, b], ISOLATED)
    await expect.poll(() => [a, b, c].map(serverOf), WAIT).toEqual([a, a, a].map(({ node }) => node.name))
    return role === 'the server'
      ? { minority: a, majority: [b, c] as const }
      : { minority: c, majority: [b, a] as const }
  }

  it('its requests wait, and every job gets its own id and runs once', async () => {
    await using nodes = await QueueNodes.create()
    const { minority, majority } = await start(nodes)
    const jobs = [await minority.queue.add('before', {})]

    await cutOff(minority, majority)
    let isAcknowledged = false
    const waiting = minority.queue.add('minority', {}).finally(() => (isAcknowledged = true))
    const ran: string[] = []
    for (const { node } of [minority, ...majority]) {
      const processor = async ({ id, name }: Job) => void ran.push(`${id} ${name}`)
      nodes.track(new Worker('jobs', processor, { connection: node }, createTsunagiBackend))
    }
    jobs.push(await majority[0].queue.add('majority', {}))
    await expect.poll(() => majority[0].queue.getCompletedCount(), WAIT).toBe(2)
    expect(isAcknowledged).toBe(false)

    await heal(minority, majority)
    jobs.push(await waiting)

    await expect.poll(() => minority.queue.getCompletedCount(), WAIT).toBe(3)
    expect(ran).toEqual(jobs.map(({ id, name }) => `${id} ${name}`))
    expect(new Set(jobs.map(({ id }) => id)).size).toBe(3)
  })

  it('its worker keeps the job that it runs, and completes it afterwards', async () => {
    await using nodes = await QueueNodes.create()
    const { minority, majority } = await start(nodes)
    const [started, isCutOff] = [deferred(), deferred()]
    const errors: Error[] = []
    const processor = async (job: Job): Promise<string> => {
      started.resolve()
      await isCutOff.promise
      await job.updateProgress(50)
      return 'done'
    }
    const worker = nodes.track(new Worker('jobs', processor, { connection: minority.node }, createTsunagiBackend))
    worker.on('error', (error) => errors.push(error)).on('failed', (_, error) => errors.push(error))
    const { queue } = majority[0]
    const job = await queue.add('running', {})
    await started.promise

    await cutOff(minority, majority)
    isCutOff.resolve()
    expect(await job.getState()).toBe('active')
    await heal(minority, majority)

    await expect.poll(() => job.getState(), WAIT).toBe('completed')
    expect(await queue.getJob(`${job.id}`)).toMatchObject({ attemptsStarted: 1, progress: 50, returnvalue: 'done' })
    expect(errors).toEqual([])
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
})
