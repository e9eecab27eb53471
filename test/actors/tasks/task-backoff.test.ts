import { describe, expect, it, vi } from 'vitest'
import { WaitingTasks } from '../../../src/actors/tasks/waiting-tasks.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

function setUp() {
  const clock = new FakeClock()
  const running = new Set<string>()
  const candidates: string[] = []
  const taskUnknown = vi.fn()
  const wakes = { defer: vi.fn(), resume: vi.fn(), retryNow: vi.fn() }
  const waiting = new WaitingTasks({
    environment: { clock, wallClock: () => clock.now(), taskHosts: { candidates: () => candidates } },
    problems: { taskUnknown },
    isRunning: (address: string) => running.has(address),
  } as never)
  waiting.follow('Cart', wakes)

  const add = (address: string, ...names: string[]) => waiting.add(address, new Set(names), Number.POSITIVE_INFINITY)
  /** Returns the actors that the next check starts. */
  function scoutsAfter(ms: number): string[] {
    wakes.resume.mockClear()
    clock.advance(ms)
    waiting.check(clock.now())
    return wakes.resume.mock.calls.flat()
  }
  return { add, candidates, clock, running, scoutsAfter, taskUnknown, waiting, wakes }
}

describe('an actor whose task no host defines', () => {
  it('backs off from a minute to an hour, and starts over after a retry', () => {
    const { add, clock, waiting, wakes } = setUp()
    const waitMinutes = (): number => {
      add('Cart:1', 'send')
      const delay = wakes.defer.mock.lastCall?.[1] - clock.now()
      clock.advance(delay)
      return delay / 60_000
    }
    expect(Array.from({ length: 9 }, waitMinutes)).toEqual([1, 1, 2, 4, 8, 16, 32, 60, 60])
    waiting.retry('Cart')
    expect(waitMinutes()).toBe(1)
  })

  it('is neither started nor reported once its wake time has changed', () => {
    const { add, scoutsAfter, taskUnknown, waiting } = setUp()
    add('Cart:1', 'send', 'bill')
    add('Cart:2', 'send')
    waiting.delete('Cart:1')
    expect([scoutsAfter(15_000), scoutsAfter(15_000)]).toEqual([['Cart:2'], []])
    expect(taskUnknown.mock.calls).toEqual([15_000, 30_000].map((ms) => ['Cart:2', 'send', ms]))
  })

  it('is retried once when a host that may define the task appears', () => {
    const { add, candidates, scoutsAfter, wakes } = setUp()
    add('Cart:1', 'send')
    candidates.push('b@host')
    expect([scoutsAfter(15_000), scoutsAfter(15_000)]).toEqual([[], []])
    expect(wakes.retryNow).toHaveBeenCalledOnce()
  })

  it('is reported only if it is among the first hundred of its class', () => {
    const { add, scoutsAfter, taskUnknown } = setUp()
    for (let i = 0; i < 101; i++) add(`Cart:${i}`, 'send')
    scoutsAfter(0)
    scoutsAfter(999)
    expect(taskUnknown).toHaveBeenCalledTimes(100)
  })
})

describe('a scout', () => {
  it('starts every 15 seconds, for each task in turn, and is never a live actor', () => {
    const { add, running, scoutsAfter } = setUp()
    for (const id of [1, 2, 3]) add(`Cart:${id}`, 'send')
    running.add('Cart:1')
    expect(scoutsAfter(14_000)).toEqual([])
    add('Cart:4', 'bill')
    expect([1000, 14_000, 1000, 15_000].map(scoutsAfter)).toEqual([['Cart:2'], [], ['Cart:4'], ['Cart:3']])
  })

  it('ends the backoff if it defines its task, unlike other instances', () => {
    const { add, scoutsAfter, waiting, wakes } = setUp()
    for (const id of [1, 2]) add(`Cart:${id}`, 'send')
    scoutsAfter(15_000)
    waiting.started('Cart:2', new Map([['send', {}]]))
    waiting.started('Cart:1', new Map([['bill', {}]]))
    expect(wakes.retryNow).not.toHaveBeenCalled()
    waiting.started('Cart:1', new Map([['send', {}]]))
    expect(wakes.retryNow).toHaveBeenCalledOnce()
  })
})
