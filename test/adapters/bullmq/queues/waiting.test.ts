import { describe, expect, it, vi } from 'vitest'
import { EventLog } from '../../../../src/adapters/bullmq/queues/event-log.ts'
import { QueueOperation } from '../../../../src/adapters/bullmq/queues/operation.ts'
import { readEvents, waitForJob } from '../../../../src/adapters/bullmq/queues/waiting.ts'
import { World } from './world.ts'

function setUp() {
  const world = new World()
  const queue = world.queues.get('bull:mails')
  const op = new QueueOperation(world.queues, queue, { now: world.now, client: 'client' })
  /** Removes the events that no reader needs, and returns whether any remain. */
  const holdsEvents = (): boolean => {
    queue.events.trimBytes(0, 'read', world.now)
    return queue.events.size > 0
  }
  return { holdsEvents, op, queue, world }
}

it('does not wake a worker that has cancelled its wait, and cancels no other worker', () => {
  const { op, world } = setUp()
  const [cancelled, waiting] = [vi.fn(), vi.fn()]
  const cancel = waitForJob(op, cancelled)
  waitForJob(op, waiting)
  for (let i = 0; i < 2; i++) cancel()
  world.add()
  expect([cancelled.mock.calls.length, waiting.mock.calls.length]).toEqual([0, 1])
})

it('tells only one poll when the next delayed job is due, so that an idle worker does not spin', () => {
  const world = new World()
  world.add({ delay: 1000 })
  expect([world.wait().length, world.wait().length]).toEqual([1, 0])
})

describe('events are held for a reader', () => {
  it('from its start until it has confirmed them with its next poll', () => {
    const { holdsEvents, op, queue, world } = setUp()
    const start = world.do('lastEvent')
    world.add()
    expect(holdsEvents()).toBe(true)
    const end = vi.fn()
    readEvents(op, start, end)
    expect([end.mock.calls.length, holdsEvents()]).toEqual([1, true])
    readEvents(op, queue.events.last, end)
    expect([end.mock.calls.length, holdsEvents()]).toEqual([1, false])
  })

  it.each([false, true])('whose poll has ended, unless it is gone: %s', (isGone) => {
    const { holdsEvents, op, world } = setUp()
    const end = vi.fn()
    readEvents(op, '$', end)(isGone)
    world.add()
    expect([end.mock.calls.length, holdsEvents()]).toEqual([0, !isGone])
  })

  it('that is furthest behind, whichever reader returns, for 30 seconds', () => {
    const log = new EventLog()
    for (const time of [1, 2, 3]) log.add(time, [])
    for (const confirmed of ['1-0', '2-0', '0-0']) log.expectReader(confirmed, confirmed === '0-0' ? '0-0' : '3-0', 0)
    for (const id of ['0-0', '3-0', 'unknown']) log.readerReturned(id, 0)
    const sizes = [29_999, 30_000].map((now) => {
      log.trimBytes(0, 'read', now)
      return log.size
    })
    expect(sizes).toEqual([2, 0])
  })
})
