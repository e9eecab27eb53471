import { describe, expect, it } from 'vitest'
import { World } from './world.ts'

describe('a job', () => {
  it('can change its data, progress, delay and priority', () => {
    const world = new World()
    const id = world.add({ delay: 100 })
    world.do('updateData', id, '{"a":1}')
    world.do('updateProgress', id, { done: 5 })
    world.do('changeDelay', id, 50)
    world.do('changePriority', id, 4)
    expect(world.do('getJobData', id)).toMatchObject({ data: '{"a":1}', progress: { done: 5 }, delay: 50, priority: 4 })
    world.now += 50
    expect([world.take(), world.events()]).toEqual([id, expect.arrayContaining(['progress'])])
    expect(() => world.do('changeDelay', id, 1)).toThrow('not in the delayed state')
    expect(() => world.do('updateData', 'gone', '1')).toThrow('Missing key')
  })

  it('is promoted to the back of the queue', () => {
    const world = new World()
    world.add()
    const ids = [world.add({ delay: 100 }), world.add({ delay: 100 }), world.add({ delay: 100 })]
    world.do('promote', ids[0] as string)
    expect([world.take(), world.take()]).toEqual(['1', ids[0]])
    expect([world.do('promoteJobs', 1), world.do('promoteJobs')]).toEqual([1, 0])
    expect(() => world.do('promote', ids[0] as string)).toThrow('not in the delayed state')
  })

  it('rejects a log row that is too long', () => {
    const world = new World()
    const id = world.add()
    expect(() => world.do('addLog', id, 'x'.repeat(2 ** 20 + 1))).toThrow('is too long')
    expect(world.do('addLog', id, 'x'.repeat(2 ** 20))).toBe(1)
  })

  it('has a log that can be appended to, trimmed and cleared, even after a failover', () => {
    const world = new World()
    const id = world.add()
    for (let i = 0; i < 100; i++) world.do('addLog', id, `${i}`)
    expect(world.do('addLog', id, 'last', 50)).toBe(50)
    world.takeOver()
    expect(world.do('getJobLogs', id, 0, 1, true)).toEqual({ logs: ['51', '52'], count: 50 })
    expect(world.do('getJobLogs', id, 0, 0, false)).toEqual({ logs: ['last'], count: 50 })
    world.do('clearLogs', id, 1)
    world.takeOver()
    expect(world.do('getJobLogs', id, 0, -1, true)).toEqual({ logs: ['last'], count: 1 })
    world.do('clearLogs', id)
    expect(world.do('getJobLogs', id, 0, -1, true)).toEqual({ logs: [], count: 0 })
    expect([...world.stored.keys()].filter((key) => key.startsWith('log'))).toEqual([])
  })
})

describe('a queue', () => {
  it('has settings', () => {
    const world = new World()
    expect([world.do('setQueueMeta', { a: 1, b: 'x' }), world.do('setQueueMeta', { a: 2 })]).toEqual([2, 0])
    world.takeOver()
    expect(world.do('getQueueMetaFields', ['a', 'c'])).toEqual(['2', null])
    expect([world.do('removeQueueMetaFields', ['a', 'c']), world.do('getQueueMeta')]).toEqual([1, { b: 'x' }])
  })

  it('can be drained of waiting jobs', () => {
    const world = new World()
    for (const opts of [{}, { priority: 1 }, { delay: 100 }]) world.add(opts)
    world.do('drain', false)
    expect(world.do('getCounts', ['wait', 'prioritized', 'delayed'])).toEqual([0, 0, 1])
    world.do('drain', true)
    expect(world.do('getCounts', ['delayed'])).toEqual([0])
  })

  it('is cleaned up to the given time and count, except for jobs whose locks have not expired', () => {
    const world = new World()
    for (let i = 0; i < 4; i++) world.add()
    world.take()
    expect(world.do('cleanJobsByState', 'wait', world.now - 1)).toEqual([])
    expect(world.do('cleanJobsByState', 'wait', world.now, 2)).toHaveLength(2)
    expect([world.do('cleanJobsByState', 'active', world.now), world.do('remove', '1', false)]).toEqual([[], 0])
    world.now += 3_600_000
    expect(world.do('cleanJobsByState', 'active', world.now)).toEqual(['1'])
  })

  it('can be cleaned of old jobs, and returns their ids', () => {
    const world = new World()
    const end = () => {
      const id = world.add()
      world.take()
      world.complete(id)
      world.now += 100
    }
    for (let i = 0; i < 3; i++) end()
    expect(world.do('cleanJobsByState', 'completed', world.now - 150)).toEqual(['1', '2'])
    end()
    expect(world.do('cleanJobsByState', 'completed', world.now, 1)).toEqual(['3'])
    world.add()
    world.take('token', { lock: 100 })
    expect(world.do('cleanJobsByState', 'active', world.now)).toEqual([])
    world.now += 100
    expect(world.do('cleanJobsByState', 'active', world.now)).toEqual(['5'])
  })

  it('leaves nothing behind when it is obliterated in batches', () => {
    const world = new World()
    for (let i = 0; i < 3; i++) world.add({ deduplication: { id: `${i}` } })
    world.do('addLog', '1', 'row')
    world.take()
    expect(() => world.do('obliterate', { force: false, count: 10 })).toThrow('non-paused')
    world.do('pause', true)
    expect(() => world.do('obliterate', { force: false, count: 10 })).toThrow('active jobs')
    expect([1, 2].map(() => world.do('obliterate', { force: true, count: 2 }))).toEqual([1, 0])
    expect([...world.stored.keys()]).toEqual([])
    expect(world.do('removeOrphanedJobs')).toBe(0)
  })

  it('lists jobs newest first where BullMQ reverses them', () => {
    const world = new World()
    for (let i = 0; i < 3; i++) world.add()
    for (const delay of [1, 2, 3]) world.add({ delay })
    expect(world.do('getRanges', ['wait', 'delayed'], 0, 1, true)).toEqual([
      ['2', '1'],
      ['4', '5'],
    ])
    expect(world.do('getRanges', ['wait', 'delayed'], 0, 1, false)).toEqual([
      ['3', '2'],
      ['6', '5'],
    ])
    expect(world.do('getCounts', ['delayed'], world.now + 2)).toEqual([1])
  })

  it('reports whether a job has finished, and its outcome', () => {
    const world = new World()
    for (let i = 0; i < 3; i++) world.add()
    world.complete(world.take() as string, '{"a":1}')
    world.fail(world.take() as string, 'why')
    const answers = ['1', '2', '3', '4'].map((id) => world.do('isFinished', id, true))
    expect(answers).toEqual([
      [1, '{"a":1}'],
      [2, 'why'],
      [0, ''],
      [-1, expect.stringContaining('Missing key')],
    ])
    expect([world.do('isFinished', '1'), world.do('isJobInState', 'waiting', '3')]).toEqual([1, true])
  })
})
