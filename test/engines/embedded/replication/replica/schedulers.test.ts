import { describe, expect, it } from 'vitest'
import { AckScheduler } from '../../../../../src/engines/embedded/replication/replica/ack-scheduler.ts'
import { TickScheduler } from '../../../../../src/engines/embedded/replication/replica/tick-scheduler.ts'

describe('acknowledgments', () => {
  it('that can wait are due after each MiB', () => {
    const acks = new AckScheduler()
    for (let round = 0; round < 2; round++) {
      acks.received(true, 2 ** 20 - 1)
      acks.stored()
      expect(acks.isDue).toBe(false)
      acks.received(true, 1)
      expect(acks.isDue).toBe(true)
      acks.sent(true)
    }
  })

  it('that the leader awaits are repeated until one covers every entry', () => {
    const acks = new AckScheduler()
    acks.received(false, 1)
    for (const hasAll of [false, false, true]) {
      expect(acks.isDue).toBe(true)
      acks.sent(hasAll)
      expect(acks.isDue).toBe(false)
      acks.stored()
    }
    expect(acks.isDue).toBe(false)
  })
})

describe('ticks', () => {
  it('mark a node as busy after six late ones, and as responsive after a long punctual period', () => {
    const ticks = new TickScheduler(1000)
    let dueAt = ticks.next(0, false)
    const run = (count: number, lateMs: number) => {
      for (let tick = 0; tick < count; tick++) dueAt += lateMs + ticks.tick(dueAt + lateMs, false, true)
      return ticks.isBusy ? 'busy' : ticks.isResponsive ? 'responsive' : 'neither'
    }

    expect([run(100, 49), run(4, 51), run(2, 51)]).toEqual(['responsive', 'neither', 'busy'])
    expect([run(60, 0), run(60, 0)]).toEqual(['neither', 'responsive'])
  })

  it('send a heartbeat after 80% of the interval, and at once for a new leader', () => {
    const ticks = new TickScheduler(1000)
    expect([0, 799, 800, 1599].map((now) => ticks.takeHeartbeat(now))).toEqual([true, false, true, false])
    expect(ticks.takeHeartbeat(1599, true)).toBe(true)
  })

  it('of an idle leader slow down only after a heartbeat, and then each sends one', () => {
    const ticks = new TickScheduler(1000)
    ticks.takeHeartbeat(0)
    ticks.tick(250, true, true)
    expect(ticks.isSlow).toBe(false)

    ticks.takeHeartbeat(900)
    ticks.tick(900, true, true)
    expect([ticks.isSlow, ticks.takeHeartbeat(1100)]).toEqual([true, true])
    ticks.tick(1100, false, true)
    expect(ticks.isSlow).toBe(false)
  })
})

it('an idle follower ticks by itself only if a heartbeat is overdue, and that tick is not late', () => {
  const ticks = new TickScheduler(1000)
  let now = ticks.next(0, false)
  for (let tick = 0; tick < 20; tick++) now += ticks.tick(now, true, false)
  expect([ticks.tick(now, true, false), ticks.isSlow, ticks.isResponsive]).toEqual([1500, true, true])
})
