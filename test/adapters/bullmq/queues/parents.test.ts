import { describe, expect, it } from 'vitest'
import { World } from './world.ts'

/** A parent with two children in another queue. `rule` sets how a child's failure affects the parent. */
function family(rule: Record<string, boolean> = {}) {
  const world = new World()
  const job = (name: string, more: object = {}) => ({ name, data: '{}', opts: {}, timestamp: world.now, ...more })
  const parentKey = 'bull:mails:parent'
  const child = (jobId: string) => ({
    jobData: job(jobId, { parent: { id: 'parent', queueKey: 'bull:mails', ...rule } }),
    jobId,
    parentKeyOpts: { parentKey },
    prefix: 'bull',
    queueName: 'parts',
  })
  const parent = {
    jobData: job('parent'),
    jobId: 'parent',
    parentKeyOpts: { addToWaitingChildren: true },
    prefix: 'bull',
    queueName: 'mails',
  }
  const added = world.do('addFlow', [parent, child('a'), child('b')])
  const onParts: World['do'] = (name, ...args) => world.on('bull:parts', {}, name, ...args)
  const end = (state: 'completed' | 'failed', result = '1') => {
    const id = onParts('moveToActive', 'token')[1] as string
    onParts('finish', id, state, result, undefined, 'token', false)
  }
  return { added, end, onParts, parentKey, world }
}

describe('a parent', () => {
  it('waits for all its children, and has their results', () => {
    const { added, end, world } = family()
    expect(added).toEqual([{ id: 'parent' }, { id: 'a' }, { id: 'b' }])
    end('completed', '{"n":1}')
    expect(world.state('parent')).toBe('waiting-children')
    world.takeOver()
    end('completed', '2')
    expect(world.state('parent')).toBe('waiting')
    expect(world.do('getChildren', 'parent', 'processed')).toEqual({ 'bull:parts:a': '{"n":1}', 'bull:parts:b': '2' })
    expect(world.do('getDependencies', 'parent')).toEqual({
      processed: { 'bull:parts:a': { n: 1 }, 'bull:parts:b': 2 },
      unprocessed: [],
      ignored: {},
      failed: [],
    })
  })

  it.each([
    [{}, 'waiting-children', { unprocessed: 2 }],
    [{ fpof: true }, 'waiting', { unprocessed: 1, failed: 1 }],
    [{ cpof: true }, 'waiting', { unprocessed: 1, ignored: 1 }],
    [{ idof: true }, 'waiting-children', { unprocessed: 1, ignored: 1 }],
    [{ rdof: true }, 'waiting-children', { unprocessed: 1 }],
  ])('with the rule %o of a child that fails is %s', (rule, state, counts) => {
    const { end, world } = family(rule)
    end('failed', 'no')
    expect(world.state('parent')).toBe(state)
    const states = ['unprocessed', 'processed', 'ignored', 'failed']
    const found = world.do('getDependencyCounts', 'parent', states).map((count, i) => [states[i], count])
    expect(Object.fromEntries(found.filter(([, count]) => count !== 0))).toEqual(counts)
    const reason = 'fpof' in rule ? 'child bull:parts:a failed' : undefined
    expect(world.do('getJobData', 'parent')?.deferredFailure).toBe(reason)
  })

  it('cannot complete before its children', () => {
    const { world } = family()
    const job = { name: 'n', data: '{}', opts: {}, timestamp: 1 }
    world.add({ jobId: 'active' })
    world.take()
    world.do('addJob', job, 'late', { parentKey: 'bull:mails:active' })
    expect(() => world.complete('active')).toThrow('pending dependencies')
    expect(world.do('moveToWaitingChildren', 'active', 'token')).toBe(true)
    world.complete(world.take() as string)
    expect(world.state('active')).toBe('waiting')
    world.take()
    expect(world.do('moveToWaitingChildren', 'active', 'token')).toBe(false)
  })

  it('resumes when a child dependency is removed', () => {
    const { onParts, parentKey, world } = family()
    expect(onParts('removeChildDependency', 'a', parentKey)).toBe(true)
    expect(onParts('removeChildDependency', 'a', parentKey)).toBe(false)
    expect(onParts('remove', 'b', false)).toBe(1)
    expect(world.state('parent')).toBe('waiting')
    expect([onParts('getState', 'a'), onParts('getState', 'b')]).toEqual(['waiting', 'unknown'])
  })

  it('is removed with its children, unless one of them is locked', () => {
    const { onParts, world } = family()
    onParts('moveToActive', 'token')
    expect(world.do('remove', 'parent', true)).toBe(0)
    world.do('removeUnprocessedChildren', 'parent')
    expect([onParts('getState', 'a'), onParts('getState', 'b')]).toEqual(['active', 'unknown'])
    onParts('finish', 'a', 'completed', '1', undefined, 'token', false)
    expect([world.do('remove', 'parent', true), onParts('getState', 'a')]).toEqual([1, 'unknown'])
  })

  it('paginates its children', () => {
    const { end, world } = family()
    end('completed', '7')
    expect(world.do('getDependencies', 'parent', { unprocessed: { count: 1 } })).toEqual({
      unprocessed: ['bull:parts:b'],
      nextUnprocessedCursor: 0,
    })
    const page = world.do('paginate', 'bull:mails:parent:processed', { start: 0, end: -1, fetchJobs: true })
    expect(page).toMatchObject({ cursor: '0', items: [{ id: 'bull:parts:a', v: 7 }], total: 1, jobs: [{ name: 'a' }] })
    expect(world.do('paginate', 'bull:mails:parent:dependencies', { start: 0, end: -1 }).items).toEqual([
      { id: 'bull:parts:b' },
    ])
  })

  it('adopts an existing job, unless the job has another parent', () => {
    const { end, world } = family()
    const job = { name: 'n', data: '{}', opts: {}, timestamp: 1 }
    end('completed', '1')
    world.add({ jobId: 'other' })
    const adopt = () => world.on('bull:parts', {}, 'addJob', job, 'a', { parentKey: 'bull:mails:other' })
    expect(adopt).toThrow('cannot be replaced')
    world.do('remove', 'parent', false)
    expect(adopt()).toBe('a')
    expect(world.do('getDependencyCounts', 'other', ['processed'])).toEqual([1])
  })
})

describe('a child that leaves its parent', () => {
  it('releases the parent and wakes a worker only if it was the last one', () => {
    const { onParts, parentKey, world } = family()
    const markers = world.wait()
    expect(onParts('removeChildDependency', 'a', parentKey)).toBe(true)
    expect([world.state('parent'), markers.length]).toEqual(['waiting-children', 0])
    onParts('remove', 'b', false)
    expect([world.state('parent'), markers.length, world.events().at(-1)]).toEqual(['waiting', 1, 'waiting'])
    expect(world.queues.get('bull:mails').lists['waiting-children'].size).toBe(0)

    world.takeOver()
    expect(world.queues.get('bull:parts').jobs.get('a')?.parentKey).toBeUndefined()
  })

  it('does not remove a parent in another queue when its own queue is drained', () => {
    const { onParts, world } = family()
    onParts('drain', false)
    expect(world.state('parent')).toBe('waiting')
  })

  it.each(['completed', 'removed'])('does not queue a parent again that is already running, when it is %s', (how) => {
    const { end, onParts, world } = family({ cpof: true })
    end('failed')
    world.take()
    if (how === 'completed') end('completed')
    else onParts('remove', 'b', false)
    expect(world.state('parent')).toBe('active')
  })

  it.each(['idof', 'rdof'])('by failing with the rule %s releases the parent if it was the last one', (rule) => {
    const { end, world } = family({ [rule]: true })
    end('completed')
    end('failed')
    expect([world.state('parent'), world.queues.get('bull:mails').lists['waiting-children'].size]).toEqual([
      'waiting',
      0,
    ])
  })
})
