import { describe, expect, it } from 'vitest'
import { World } from './world.ts'

describe('adding a job', () => {
  it('assigns the next sequential id, or the given id', () => {
    const world = new World()
    expect([world.add(), world.add({ jobId: 'mine' }), world.add()]).toEqual(['1', 'mine', '3'])
    expect(world.events().slice(0, 2)).toEqual(['added', 'waiting'])
  })

  it('keeps the existing job if the id is taken', () => {
    const world = new World()
    world.add({ jobId: 'mine' }, 'first')
    world.add({ jobId: 'mine' }, 'second')
    expect(world.do('getJobData', 'mine')).toMatchObject({ name: 'first' })
    expect(world.events()).toContain('duplicated')
  })

  it('puts it in the state that its options specify', () => {
    const world = new World()
    const ids = [world.add(), world.add({ delay: 100 }), world.add({ priority: 3 }), world.add({ lifo: true })]
    expect(ids.map((id) => world.state(id))).toEqual(['waiting', 'delayed', 'prioritized', 'waiting'])
    expect(world.take()).toBe('4')
  })

  it('rejects an id that is too long for a key', () => {
    const world = new World()
    expect(() => world.add({ jobId: 'ä'.repeat(251) })).toThrow('longer than 500 bytes')
    expect(world.add({ jobId: 'ä'.repeat(250) })).toHaveLength(250)
  })

  it('accepts any string as an id or a queue name', () => {
    const world = new World()
    const key = 'bull:12:a|b 5:c'
    expect(world.on(key, {}, 'addJob', { name: 'n', data: '{}', opts: {}, timestamp: 1 }, '3:x y')).toBe('3:x y')
    world.takeOver()
    expect(world.on(key, {}, 'getJobData', '3:x y')).toMatchObject({ name: 'n' })
  })

  it('reports the result of each job in a bulk', () => {
    const world = new World()
    const job = { name: 'n', data: '{}', opts: {}, timestamp: 1 }
    const entries = [{ job }, { job, parentKeyOpts: { parentKey: 'bull:mails:gone' } }]
    expect(world.do('addJobs', entries)).toEqual([
      { id: '1' },
      { error: expect.stringContaining('Missing key'), code: -5 },
    ])
  })
})

describe('deduplication', () => {
  const add = (world: World, deduplication: Record<string, unknown>, opts: Record<string, unknown> = {}) =>
    world.add({ deduplication: { id: 'd', ...deduplication }, ...opts })

  it('adds no later job for a duplicate of an active job, unless keepLastIfActive is set', () => {
    const world = new World()
    const id = add(world, {})
    world.take()
    expect([add(world, {}), world.events().at(-1)]).toEqual([id, 'deduplicated'])
    world.complete(id)
    expect(world.queues.get('bull:mails').waitingCount).toBe(0)
  })

  it.each(['replace', 'reschedule'])('does not %s a job that is no longer delayed', (option) => {
    const world = new World()
    const id = add(world, {})
    expect([add(world, { [option]: true }, { delay: 1000 }), world.state(id)]).toEqual([id, 'waiting'])
  })

  it('keeps the due time of a delayed job, unless reschedule is set', () => {
    const world = new World()
    const id = add(world, {}, { delay: 1000 })
    add(world, {}, { delay: 5000 })
    world.now += 1000
    expect(world.take()).toBe(id)
  })

  it('drops duplicates until the job has finished', () => {
    const world = new World()
    expect([add(world, {}), add(world, {})]).toEqual(['1', '1'])
    world.complete(world.take() as string)
    expect(add(world, {})).toBe('3')
  })

  it('drops duplicates for a TTL, which each duplicate can extend', () => {
    const world = new World()
    add(world, { ttl: 100 })
    world.now += 80
    expect(add(world, { ttl: 100, extend: true })).toBe('1')
    world.now += 80
    expect(add(world, { ttl: 100 })).toBe('1')
    world.now += 30
    expect(add(world, { ttl: 100 })).toBe('4')
  })

  it('frees the id of a removed job, unless a later job owns it', () => {
    const world = new World()
    add(world, { ttl: 100 })
    world.now += 100
    expect(add(world, { ttl: 100 })).toBe('2')
    world.do('remove', '1', false)
    expect(world.do('getDeduplicationJobId', 'd')).toBe('2')
    world.do('remove', '2', false)
    expect(world.do('getDeduplicationJobId', 'd')).toBeNull()
  })

  it('keeps the id when a job finishes within its TTL, or after a later job has taken the id', () => {
    const world = new World()
    add(world, { ttl: 100 })
    world.complete(world.take() as string)
    expect(add(world, {})).toBe('1')

    world.now += 100
    add(world, { ttl: 100 })
    world.now += 100
    const owner = add(world, {})
    world.complete(world.take() as string)
    expect(add(world, {})).toBe(owner)
  })

  it.for([false, true])('renews the TTL of a replaced job only with `extend`: %s', (extend) => {
    const world = new World()
    for (let i = 0; i < 2; i++) {
      add(world, { replace: true, ttl: 100, extend }, { delay: 1000 })
      world.now += 50
    }
    expect(world.do('getDeduplicationJobId', 'd')).toBe(extend ? '2' : null)
  })

  it('replaces a delayed job', () => {
    const world = new World()
    add(world, { replace: true }, { delay: 100 })
    expect(add(world, { replace: true }, { delay: 100 })).toBe('2')
    expect([world.state('1'), world.state('2')]).toEqual(['unknown', 'delayed'])
  })

  it('reschedules a delayed job', () => {
    const world = new World()
    add(world, { reschedule: true }, { delay: 100 })
    world.now += 90
    expect(add(world, { reschedule: true }, { delay: 100 })).toBe('1')
    world.now += 90
    expect(world.take()).toBe(0)
    world.now += 10
    expect(world.take()).toBe('1')
  })

  it('holds back the last duplicate until the active job finishes, even across a failover', () => {
    const world = new World()
    add(world, { keepLastIfActive: true })
    world.take()
    for (const n of [1, 2, 3]) add(world, { keepLastIfActive: true }, { priority: n })
    world.takeOver()
    world.complete('1')
    expect(world.do('getCounts', ['wait', 'prioritized', 'completed'])).toEqual([0, 1, 1])
    expect(world.do('getCountsPerPriority', [3])).toEqual([1])
  })

  it('can be cleared manually, for a specific job or unconditionally', () => {
    const world = new World()
    add(world, {})
    expect(world.do('getDeduplicationJobId', 'd')).toBe('1')
    expect(world.do('removeDeduplicationKey', 'd', '7')).toBe(0)
    expect(world.do('removeDeduplicationKey', 'd', '1')).toBe(1)
    expect([world.do('deleteDeduplicationKey', 'd'), world.do('getDeduplicationJobId', 'd')]).toEqual([0, null])
  })
})
