import { describe, expect, it } from 'vitest'
import { QueueActivity } from '../../../../src/adapters/bullmq/queues/activity.ts'
import { EventLog, eventBytes, type QueueEvent } from '../../../../src/adapters/bullmq/queues/event-log.ts'
import { JobLog, type StoredRows } from '../../../../src/adapters/bullmq/queues/job-log.ts'
import { randomRuns, sum } from '../../../support/random-runs.ts'

describe('the event log', () => {
  it('keeps exactly the newest events that its limits allow', () => {
    for (const random of randomRuns(10)) {
      const log = new EventLog()
      let kept: QueueEvent[] = []
      const bytes = () => sum(kept.map(eventBytes))
      for (let step = 0, now = 1; step < 60; step++, now += random.below(2)) {
        const action = random.below(12)
        if (action === 0) {
          const time = now - random.below(5)
          log.expire(time)
          kept = kept.filter(([id]) => Number.parseInt(id, 10) >= time)
        } else if (action === 1) {
          const max = sum(kept.slice(2).map(eventBytes)) - random.below(2)
          log.trimBytes(max, 'any', now)
          while (kept.length > 0 && bytes() > max) kept.shift()
        } else if (action === 2) {
          expect(log.trim(4)).toBe(kept.splice(0, kept.length - 4).length)
        } else kept.push(log.add(now, ['x'.repeat(random.below(50))]))

        expect([log.bytes, log.after('0-0')]).toEqual([bytes(), kept])
        expect(log.after(kept[0]?.[0] ?? log.last)).toEqual(kept.slice(1))
      }
    }
  })

  it('never reuses an id, even if the clock moves backward', () => {
    const log = new EventLog()
    log.restore([['5-1', []]])
    log.skipTo('4-9')
    expect([3, 5, 6].map((now) => log.add(now, [])[0])).toEqual(['5-2', '5-3', '6-0'])
  })

  it('holds events back for the slowest reader, until it returns or 30 seconds have passed', () => {
    const log = new EventLog()
    for (const now of [1, 2, 3, 4]) log.add(now, [])
    for (const confirmed of ['1-0', '2-0', '3-0']) log.expectReader(confirmed, '4-0', 0)
    const sizeAt = (now: number): number => {
      log.trimBytes(0, 'read', now)
      return log.size
    }
    log.readerReturned('4-0', 0)
    log.readerReturned('9-0', 29_999)
    expect([29_999, 30_000].map(sizeAt)).toEqual([3, 0])
  })
})

it("a job's log can be restored from the chunks that it has reported as changed", () => {
  for (const random of randomRuns(10)) {
    let log = new JobLog()
    const rows: string[] = []
    const stored = new Map<number, StoredRows | undefined>()
    const store = (numbers: number[]): void => {
      for (const number of numbers) stored.set(number, log.part(number))
    }
    for (let step = 0; step < 10; step++) {
      for (let i = random.below(50); i > 0; i--) {
        rows.push(`${step} ${i}`)
        store(log.add(`${step} ${i}`))
      }
      const keep = random.pick([0, 1, 31, 32, 33, 100])
      store(log.trim(keep))
      rows.splice(0, rows.length - keep)

      const restored = JobLog.restore([...stored.values()].filter((part) => part !== undefined))
      expect([log.rows, restored.rows]).toEqual([rows, rows])
      if (random.chance(0.5)) log = restored
    }
  }
})

it('a queue counts as failing once five different jobs have failed since the last completion', () => {
  const activity = new QueueActivity()
  const fail = (ids: string, ms: number) => {
    for (const id of ids) activity.failed({ id, processedOn: 0 } as never, ms)
    return [activity.isFailing, activity.failures, activity.longestFailureMs]
  }
  expect(fail('aabcd', 50)).toEqual([false, 5, 50])
  expect(fail('e', 10)).toEqual([true, 6, 50])
  activity.completed()
  expect(fail('f', 10)).toEqual([false, 1, 10])
})
