import { describe, expect, it } from 'vitest'
import { World } from './world.ts'

const EVERY = { every: 1000, name: 'tick' }

function upsert(world: World, repeat: Record<string, unknown> = {}, nextMillis = world.now) {
  const jobOpts = { repeat: { every: 1000 } } as object
  return world.do(
    'addJobScheduler',
    's',
    nextMillis,
    '{"n":1}',
    { attempts: 2 },
    { ...EVERY, offset: null, ...repeat } as never,
    jobOpts,
  )
}

describe('a scheduler', () => {
  it('keeps a promoted job that waits in a paused queue, and adds the next one under another id', () => {
    const world = new World()
    const upsertCron = () => upsert(world, { every: undefined, pattern: '0 * * * *' }, world.now + 60_000)[0]
    const promoted = upsertCron()
    world.do('pause', true)
    world.do('promote', promoted)

    const next = upsertCron()
    expect(next).toBe(`${promoted}:2`)
    expect([promoted, next].map((id) => world.do('getState', id))).toEqual(['waiting', 'delayed'])
  })

  it('adds its first job, and adds the next when a worker takes the first', () => {
    const world = new World()
    const [first, delay] = upsert(world)
    expect([first, delay, world.take()]).toEqual([`repeat:s:${world.now}`, 0, first])
    const next = world.do('updateJobSchedulerNextMillis', 's', 0, '{}', {}, first)
    expect(next).toBe(`repeat:s:${world.now + 1000}`)
    // A second worker with the same job does not add a duplicate.
    expect(world.do('updateJobSchedulerNextMillis', 's', 0, '{}', {}, first)).toBeNull()
    expect(world.do('getJobData', next as string)).toMatchObject({ name: 'tick', data: '{"n":1}', delay: 1000 })
  })

  it('skips missed slots', () => {
    const world = new World()
    const [first] = upsert(world)
    world.now += 3500
    expect(world.do('updateJobSchedulerNextMillis', 's', 0, '{}', {}, first)).toBe('repeat:s:1004000')
  })

  it('has exactly one pending job after an upsert, even while the previous job runs', () => {
    const world = new World()
    upsert(world)
    world.take()
    upsert(world)
    upsert(world, { every: 500 })
    expect(world.do('getCounts', ['active', 'wait', 'delayed'])).toEqual([1, 0, 1])
  })

  it('adds another job for a slot whose job was promoted', () => {
    const world = new World()
    const pattern = { pattern: '*/10 * * * * *', every: undefined }
    const [first] = upsert(world, pattern, world.now + 10_000)
    world.do('promote', first)
    world.take()
    const [next, delay] = upsert(world, pattern, world.now + 10_000)
    expect([next, delay, world.state(next)]).toEqual([`${first}:2`, 10_000, 'delayed'])
  })

  it('can be listed and read, even after a failover', () => {
    const world = new World()
    upsert(world)
    world.takeOver()
    expect([world.do('getJobSchedulersCount'), world.do('isJobScheduler', 's')]).toEqual([1, true])
    expect(world.do('getJobSchedulersRange', 0, -1, true)).toEqual(['s', `${world.now}`])
    expect(world.do('getJobSchedulerData', 's')).toMatchObject({ name: 'tick', every: '1000', opts: '{"attempts":2}' })
    expect(world.do('getJobScheduler', 's')).toEqual([expect.arrayContaining(['name', 'tick']), `${world.now}`])
    expect(world.do('getJobScheduler', 'other')).toEqual([null, null])
  })

  it('removes its next job when it is removed, and protects that job from bulk removal', () => {
    const world = new World()
    upsert(world, { startDate: world.now + 1000 })
    const id = `repeat:s:${world.now + 1000}`
    expect(() => world.do('remove', id, false)).toThrow('belongs to a job scheduler')
    world.do('drain', true)
    expect(world.state(id)).toBe('delayed')
    expect([world.do('removeJobScheduler', 's'), world.do('removeJobScheduler', 's')]).toEqual([0, 1])
    expect(world.state(id)).toBe('unknown')
  })
})
