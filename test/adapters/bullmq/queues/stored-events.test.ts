import { expect, it } from 'vitest'
import { EventLog } from '../../../../src/adapters/bullmq/queues/event-log.ts'
import { EVENT_TTL_MS, StoredEvents } from '../../../../src/adapters/bullmq/queues/stored-events.ts'

it('stores a batch while the queue holds any of its events, and for an hour after the last reader', () => {
  let now = 1
  const stored = new Set<string>()
  const changes = { set: (key: string, value: unknown) => (value === undefined ? stored.delete(key) : stored.add(key)) }
  const events = new StoredEvents(changes as never, () => now)
  const [log, readers] = [new EventLog(), [] as unknown[]]
  const queue = { key: 'bull:mails', events: log, readers } as never
  const batchesAfter = (added: number, kept: number): number => {
    for (let i = 0; i < added; i++) events.add(queue, log.add(now, []))
    log.trim(kept)
    events.save()
    events.trim(queue)
    return stored.size
  }

  expect(batchesAfter(2, 0)).toBe(0)
  events.markRead(queue)
  expect([batchesAfter(2, 9), batchesAfter(2, 9), batchesAfter(0, 3), batchesAfter(0, 2)]).toEqual([1, 2, 2, 1])
  expect(batchesAfter(1, 9)).toBe(2)

  now += EVENT_TTL_MS
  expect(batchesAfter(0, 9)).toBe(2)
  now++
  readers.push({})
  expect(batchesAfter(0, 9)).toBe(2)
  readers.pop()
  expect([batchesAfter(0, 9), events.isRead(queue)]).toEqual([0, false])
})
