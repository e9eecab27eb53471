import { describe, expect, it } from 'vitest'
import { QueueOperation } from '../../../../src/adapters/bullmq/queues/operation.ts'
import type { OperationName } from '../../../../src/adapters/bullmq/queues/operations.ts'
import { withNext, withoutNext } from '../../../../src/adapters/bullmq/queues/working.ts'
import { World } from './world.ts'

describe('a worker', () => {
  it('takes the jobs in order, and those with a priority last', () => {
    const world = new World()
    world.add({ priority: 2 })
    world.add({ priority: 1 })
    world.add()
    expect([world.take(), world.take(), world.take(), world.take()]).toEqual(['3', '2', '1', 0])
  })

  it('takes a delayed job by its own clock, and learns when the next one is due', () => {
    const world = new World()
    world.add({ delay: 100 })
    expect(world.do('moveToActive', 'token')).toEqual([null, 0, 0, world.now + 100])
    world.now += 100
    expect(world.take()).toBe('1')
  })

  it('fetches the next job when it finishes the previous one', () => {
    const world = new World()
    world.add()
    world.add()
    world.take()
    const { result, finishedOn } = world.do('finish', '1', 'completed', '1', undefined, 'token', true)
    expect([result[1], finishedOn]).toEqual(['2', world.now])
    expect(world.do('finish', '2', 'completed', '1', undefined, 'token', true).result).toEqual([])
    expect(world.events().at(-1)).toBe('drained')
  })

  it('can only finish a job whose lock it holds', () => {
    const world = new World()
    const id = world.add()
    expect(() => world.complete(id)).toThrow('Missing lock')
    world.take('mine')
    expect(() => world.complete(id)).toThrow('Lock mismatch')
    expect(() => world.complete('7')).toThrow('Missing key')
    // BullMQ uses this token to finish jobs outside a worker.
    world.complete(id, '1', '0')
    expect(() => world.complete(id, '1', '0')).toThrow('not in the active state')
  })

  it('delays a job, and counts the attempt unless told not to', () => {
    const world = new World()
    const id = world.add()
    world.take()
    // The timestamp is the time of the call, not the job's due time.
    world.do('moveToDelayed', id, world.now, 50, 'token', {})
    expect(world.do('getJobData', id)).toMatchObject({ delay: 50, attemptsMade: 1 })
    world.now += 50
    world.take()
    world.do('moveToDelayed', id, world.now, 0, 'token', { skipAttempt: true })
    expect(world.do('getJobData', id)).toMatchObject({ delay: 0, attemptsMade: 1, attemptsStarted: 2 })
  })

  it('retries a job at the front or back of the queue, and records the failure reason', () => {
    const world = new World()
    world.add()
    world.add()
    world.take()
    world.do('retryJob', '1', false, 'token', { fieldsToUpdate: { failedReason: 'no', stacktrace: '["at"]' } })
    expect(world.do('getJobData', '1')).toMatchObject({ failedReason: 'no', stacktrace: '["at"]', attemptsMade: 1 })
    expect(world.take()).toBe('2')
  })

  it('requeues a job that is rate limited', () => {
    const world = new World()
    world.add()
    world.take('token', { limiter: { max: 1, duration: 100 } })
    expect(world.do('moveJobFromActiveToWait', '1', 'token')).toBe(100)
    expect(world.state('1')).toBe('waiting')
  })
})

describe('a reply that is replayed to a worker', () => {
  const again = (world: World, name: OperationName, note: unknown, args: readonly unknown[]) => {
    const at = new QueueOperation(world.queues, world.queues.get('bull:mails'), { now: world.now, client: 'client' })
    return JSON.parse(JSON.stringify(withNext(at, name, note, args)))
  }

  it('includes the original job, although only its id was stored', () => {
    const world = new World()
    for (let i = 0; i < 3; i++) world.add()
    const taken = world.do('moveToActive', 'token')
    const note = withoutNext('moveToActive', taken)
    expect(note).toEqual([null, '1', 0, 0])
    world.takeOver()
    expect(again(world, 'moveToActive', note, ['token'])).toEqual(taken)
    const args = ['1', 'completed', '1', undefined, 'token', true] as const
    const finished = world.do('finish', ...args)
    expect(again(world, 'finish', withoutNext('finish', finished), args)).toEqual(finished)
    const delayed = world.do('moveToDelayed', '2', world.now, 9, 'token', { fetchNext: true })
    expect(again(world, 'moveToDelayed', withoutNext('moveToDelayed', delayed), ['2', 1, 9, 'token'])).toEqual(delayed)
  })

  it('includes no job if another worker has since taken it', () => {
    const world = new World()
    world.add()
    const note = withoutNext('moveToActive', world.do('moveToActive', 'token', undefined))
    world.now += 60_000
    world.do('moveStalledJobsToWait')
    expect(again(world, 'moveToActive', note, ['token'])).toEqual([null, 0, 0, 0])
    world.take('other')
    expect(again(world, 'moveToActive', note, ['token'])).toEqual([null, 0, 0, 0])
    expect(again(world, 'moveToActive', [null, 0, 5, 0], ['token'])).toEqual([null, 0, 5, 0])
  })
})

describe('a finished job', () => {
  it('is kept or removed according to the worker or job options', () => {
    const world = new World()
    const end = (keep: unknown) => {
      const id = world.add()
      world.take()
      world.do('finish', id, 'completed', '1', keep, 'token', false)
      world.now += 1000
      return world.do('getCounts', ['completed'])[0]
    }
    expect([end(undefined), end(false), end(true), end({ count: 2 }), end(1), end({ age: 1 })]).toEqual([
      1, 2, 2, 2, 1, 1,
    ])
  })

  it('can be retried', () => {
    const world = new World()
    const id = world.add()
    world.take()
    world.fail(id)
    expect(() => world.do('retryFinishedJob', id, 'completed')).toThrow('not in the completed state')
    world.do('retryFinishedJob', id, 'failed', { resetAttemptsMade: true })
    expect(world.do('getJobData', id)).toMatchObject({ attemptsMade: 0, attemptsStarted: 1 })
    expect(world.do('getJobData', id)).not.toHaveProperty('failedReason')
    world.take()
    world.fail(id)
    expect([world.do('retryFinishedJobs', 'failed', 10), world.state(id)]).toEqual([0, 'waiting'])
  })
})

describe('a lock', () => {
  it('requeues the job when it expires, and fails the job after too many stalls', () => {
    const world = new World()
    const id = world.add()
    world.take('token', { lock: 100 })
    world.now += 90
    expect(world.do('extendLocks', [id, 'gone'], ['token', 'token'], 100)).toEqual(['gone'])
    expect(world.do('extendLock', id, 'other', 100)).toBe(0)
    world.now += 90
    expect(world.do('moveStalledJobsToWait')).toEqual([])
    world.now += 10
    expect(world.do('moveStalledJobsToWait')).toEqual([id])
    world.take('token', { lock: 100 })
    world.now += 100
    world.do('moveStalledJobsToWait')
    expect(world.do('getJobData', id)).toMatchObject({
      stalledCounter: 2,
      deferredFailure: 'job stalled more than allowable limit',
    })
  })
})

describe('a rate limit', () => {
  it('caps the jobs started per window, and the queue limit overrides the worker limit', () => {
    const world = new World()
    for (let i = 0; i < 5; i++) world.add()
    const worker = { limiter: { max: 1, duration: 100 } }
    world.take('token', worker)
    expect(world.as(worker, 'moveToActive', 'token')).toEqual([null, 0, 100, 0])
    world.do('setQueueMeta', { max: 2, duration: 50 })
    expect([world.take(), world.do('moveToActive', 'token')[2]]).toEqual(['2', 100])
    expect([world.do('getRateLimitTtl'), world.do('getRateLimitTtl', 3)]).toEqual([100, 0])
    world.now += 100
    expect([world.do('getRateLimitTtl'), world.take()]).toEqual([0, '3'])
  })

  it('opens a full window when the previous one has ended, even after a failover', () => {
    const world = new World()
    for (let i = 0; i < 9; i++) world.add()
    const takeAfter = (ms: number) => {
      world.now += ms
      world.takeOver()
      return world.take('token', { limiter: { max: 2, duration: 100 } })
    }
    expect([0, 60, 39, 1, 0, 99, 1].map(takeAfter)).toEqual(['1', '2', 0, '3', '4', 0, '5'])
  })

  it('that was set manually blocks all workers until it expires or is removed', () => {
    const world = new World()
    world.add()
    world.do('setRateLimit', 100)
    expect(world.do('moveToActive', 'token')[2]).toBe(100)
    expect([world.do('removeRateLimitKey'), world.do('removeRateLimitKey'), world.take()]).toEqual([1, 0, '1'])
  })
})

describe('waiting for a job', () => {
  it('returns immediately if a job is ready, and otherwise when one is added or due', () => {
    const world = new World()
    const waiting = world.wait()
    expect(waiting).toEqual([])
    world.add()
    expect([waiting, world.wait()]).toEqual([[{ member: '0', score: 0 }], [{ member: '0', score: 0 }]])
    world.take()
    world.add({ delay: 100 })
    expect(world.wait()).toEqual([{ member: '1', score: world.now + 100 }])
  })

  it('continues while the queue is paused or at its concurrency limit', () => {
    const world = new World()
    world.do('pause', true)
    world.add()
    const waiting = world.wait()
    world.do('setQueueMeta', { concurrency: 1 })
    world.do('pause', false)
    expect(waiting).toHaveLength(1)
    world.add()
    world.take()
    expect([world.do('isMaxed'), world.wait()]).toEqual([true, []])
  })
})

describe('metrics', () => {
  it('keep only the newest data points', () => {
    const world = new World()
    for (const jobs of [1, 2, 3, 4, 1]) {
      world.now += 60_000
      for (let i = 0; i < jobs; i++) {
        const id = world.add()
        world.take()
        world.as({ metricPoints: 3 }, 'finish', id, 'completed', '1', undefined, 'token', false)
      }
    }
    expect(world.do('getMetrics', 'completed')[1]).toEqual(['4', '3', '2'])
  })

  it('count finished jobs per minute', () => {
    const world = new World()
    const end = () => {
      const id = world.add()
      world.take()
      world.as({ metricPoints: 3 }, 'finish', id, 'completed', '1', undefined, 'token', false)
    }
    end()
    end()
    world.now += 120_000
    end()
    expect(world.do('getMetrics', 'completed')).toEqual([['3', `${world.now}`, '2'], ['0', '2'], 2])
    expect(world.do('getMetrics', 'failed')).toEqual([[], [], 0])
  })
})
