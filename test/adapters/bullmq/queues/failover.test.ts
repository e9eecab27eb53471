import { describe, expect, it } from 'vitest'
import { QueueOperation } from '../../../../src/adapters/bullmq/queues/operation.ts'
import { readEvents } from '../../../../src/adapters/bullmq/queues/waiting.ts'
import { restartJobsOf } from '../../../../src/adapters/bullmq/queues/working.ts'
import { World } from './world.ts'

function read(world: World, after: string): string[] {
  const names: string[] = []
  const at = new QueueOperation(world.queues, world.queues.get('bull:mails'), { now: world.now, client: 'reader' })
  readEvents(at, after, (found) => {
    for (const [, fields] of found?.[0][1] ?? []) names.push(fields[1] as string)
  })
  return names
}

describe('a server after a failover', () => {
  it('preserves the order of jobs', () => {
    const world = new World()
    for (const opts of [{}, { lifo: true }, { priority: 2 }, { priority: 1 }, {}]) world.add(opts)
    world.takeOver()
    world.add({ lifo: true })
    expect(Array.from({ length: 6 }, () => world.take())).toEqual(['1001', '2', '1', '5', '4', '3'])
  })

  it('restores large data, which is stored separately', () => {
    const world = new World()
    const data = JSON.stringify('x'.repeat(5000))
    const id = world.do('addJob', { name: 'n', data, opts: {}, timestamp: 1 })
    world.take()
    world.takeOver()
    expect(world.do('getJobData', id)?.data).toBe(data)
    const sizes = () => Array.from(world.stored, ([key, text]) => [key.split(' ')[0], text.length > 5000]).sort()
    expect(sizes()).toEqual([
      ['active', false],
      ['data', true],
      ['job', false],
      ['queue', false],
    ])
    world.do('updateData', id, '1')
    world.takeOver()
    expect([world.do('getJobData', id)?.data, sizes().length]).toEqual(['1', 3])
  })

  it('never reuses an id', () => {
    const world = new World()
    const ids = new Set<string>()
    for (let i = 0; i < 2500; i++) {
      if (i % 700 === 0) world.takeOver()
      ids.add(world.add({ removeOnComplete: true }))
      world.do('remove', [...ids].at(-1) as string, false)
    }
    expect(ids.size).toBe(2500)
  })

  it('restores unread events, but only for an hour after the last reader', () => {
    const world = new World()
    world.add()
    expect([...world.stored.keys()].filter((key) => key.startsWith('events'))).toEqual([])
    const start = world.do('lastEvent')
    world.now += 3_000_000
    world.add()
    world.takeOver()
    world.complete(world.take() as string)
    expect(read(world, start)).toEqual(['added', 'waiting', 'active', 'completed'])
    world.now += 3_700_000
    world.add()
    expect([...world.stored.keys()].filter((key) => key.startsWith('events'))).toEqual([])
  })

  it('keeps event ids increasing, even if its clock is behind', () => {
    const world = new World()
    world.do('lastEvent')
    world.add()
    const last = world.do('lastEvent')
    world.stored.clear()
    world.now -= 60_000
    world.takeOver()
    expect(read(world, last)).toEqual([])
    world.add()
    expect(read(world, last)).toEqual(['added', 'waiting'])
  })

  it('keeps no more events than the queue', () => {
    const world = new World()
    world.do('setQueueMeta', { 'opts.maxLenEvents': 10 })
    world.do('lastEvent')
    for (let i = 0; i < 500; i++) world.add()
    const kept = [...world.stored.keys()].filter((key) => key.startsWith('events')).length
    expect(kept * 2).toBeLessThanOrEqual(112)
    expect([world.do('trimEvents', 4), read(world, '0-0')]).toEqual([
      expect.any(Number),
      new Array(4).fill(expect.anything()),
    ])
  })

  it('restores the owner of each lock, and renews the lock for its full duration', () => {
    const world = new World()
    const id = world.add()
    world.take('token', { lock: 100, maxStalled: 5 })
    world.now += 90
    world.takeOver()
    world.now += 90
    expect(world.do('moveStalledJobsToWait')).toEqual([])
    expect(world.do('extendLock', id, 'token', 100)).toBe(1)
    const at = new QueueOperation(world.queues, world.queues.get('bull:mails'), { now: world.now, client: '' })
    restartJobsOf(at, 'other')
    expect(world.state(id)).toBe('active')
    restartJobsOf(at, 'client')
    expect([world.state(id), world.do('getJobData', id)?.stalledCounter]).toEqual(['waiting', 1])
    expect(() => world.complete(id)).toThrow('Missing lock')
  })

  it('continues the rate limit window', () => {
    const world = new World()
    for (let i = 0; i < 2; i++) world.add()
    const worker = { limiter: { max: 1, duration: 100 } }
    world.take('token', worker)
    world.takeOver()
    expect(world.as(worker, 'moveToActive', 'token')[2]).toBe(100)
  })
})
