import { beforeEach, describe, expect, it } from 'vitest'
import { CallDeadlines, type Expiring } from '../../../src/erlang/process/call-deadlines.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

let clock: FakeClock
let deadlines: CallDeadlines
let expired: string[]

beforeEach(() => {
  clock = new FakeClock()
  deadlines = new CallDeadlines(clock)
  expired = []
})

function add(name: string, timeoutMs: number, onTimeout?: () => void): Expiring {
  const timeOut = (): void => {
    expired.push(name)
    onTimeout?.()
  }
  const call = { queue: undefined, earlier: undefined, later: undefined, deadline: 0, timeOut }
  deadlines.add(call, timeoutMs)
  return call
}

const answer = (call: Expiring): void => call.queue?.remove(call)

function expiredAfter(ms: number): string[] {
  clock.advance(ms)
  return expired.splice(0)
}

describe('call deadlines', () => {
  it('expire each call at its own time, with one timer per timeout', () => {
    add('first', 5000)
    clock.advance(10)
    add('second', 5000)
    add('short', 20)
    add('never', Number.POSITIVE_INFINITY)
    expect(clock.pending).toBe(2)

    expect([19, 1, 4969, 1, 9, 1].map(expiredAfter)).toEqual([[], ['short'], [], ['first'], [], ['second']])
    expect(clock.pending).toBe(0)
  })

  it('skip answered calls, wherever they are in the queue', () => {
    const calls = ['a', 'b', 'c', 'd', 'e'].map((name) => add(name, 100))
    for (const call of calls.filter((_, i) => i % 2 === 0)) answer(call)
    add('f', 100)
    expect(expiredAfter(100)).toEqual(['b', 'd', 'f'])
  })

  it('cancel the timer after the last reply', () => {
    answer(add('a', 100))
    expect(clock.pending).toBe(0)
  })

  it('accept a call that is made while another one times out', () => {
    add('first', 100, () => add('retry', 100))
    expect([100, 99, 1].map(expiredAfter)).toEqual([['first'], [], ['retry']])
    expect(clock.pending).toBe(0)
  })
})
