import { describe, expect, it, vi } from 'vitest'
import { QueueNodes, WAIT } from './queue-nodes.ts'

const LARGE = 'x'.repeat(15_000_000)

describe('the queue server', () => {
  it('rejects new jobs while the store is full, and lets workers drain the queue', async () => {
    await using nodes = await QueueNodes.create()
    const { node, queue, work } = await nodes.start('a')
    await queue.add('before', {})
    await queue.upsertJobScheduler('known', { pattern: '0 3 1 1 *' })

    const store = node.store({ name: 'bullmq' })
    const status = vi.spyOn(store, 'status', 'get').mockReturnValue({ ...store.status, full: 'the heap is full' })
    const error = { code: 'ERR_LIMIT', message: 'the heap is full' }
    await expect(queue.add('rejected', {})).rejects.toMatchObject(error)
    await expect(queue.addBulk([{ name: 'rejected', data: {} }])).rejects.toMatchObject(error)
    await expect(queue.upsertJobScheduler('new', { every: 1000 })).rejects.toMatchObject(error)
    await queue.upsertJobScheduler('known', { pattern: '0 4 1 1 *' })

    work(async () => {})
    await expect.poll(() => queue.getCompletedCount(), WAIT).toBe(1)
    status.mockRestore()
    expect((await queue.add('after', {})).name).toBe('after')
  })

  it('reloads its queues after a change that was too large to store', { tags: ['long'] }, async () => {
    await using nodes = await QueueNodes.create()
    const { queue } = await nodes.start('a')
    for (let i = 0; i < 5; i++) await (await queue.add('large', {}, { delay: 3_600_000 })).updateProgress(LARGE)

    await expect(queue.promoteJobs()).rejects.toThrow('bytes in one write')

    expect(await queue.getJobCounts('delayed', 'wait')).toMatchObject({ delayed: 5, wait: 0 })
  })

  it('fails only the requests whose replies are too large to send', { tags: ['long'] }, async () => {
    await using nodes = await QueueNodes.create()
    const { queue } = await nodes.start('a')
    await queue.add('large', LARGE)

    const reads = Promise.allSettled(Array.from({ length: 10 }, () => queue.getJob('1')))
    const added = await queue.add('small', {})

    expect((await reads).filter(({ status }) => status === 'rejected')).toHaveLength(4)
    expect(await added.getState()).toBe('waiting')
  })
})
