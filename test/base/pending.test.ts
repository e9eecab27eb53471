import { expect, it, vi } from 'vitest'
import { Pending } from '../../src/base/pending.ts'
import { FakeClock } from '../../src/testing/fake-clock.ts'

it.each(['resolve', 'reject', 'abort', 'timeout'] as const)(
  'an operation that ends with %s settles once, and keeps no timer or abort callback',
  (first) => {
    const [clock, controller] = [new FakeClock(), new AbortController()]
    const outcomes: unknown[] = []
    const settle = (outcome: unknown): void => void outcomes.push(outcome)
    const pending = new Pending<string>(settle, settle)
    pending.abortOn(controller.signal)
    pending.expireAfter(10, clock, () => pending.reject('replaced timeout'))
    pending.expireAfter(20, clock, () => pending.reject('timeout'))
    const ends = {
      resolve: () => pending.resolve('resolve'),
      reject: () => pending.reject('reject'),
      abort: () => controller.abort('abort'),
      timeout: () => clock.advance(20),
    }

    ends[first]()
    expect(clock.pending).toBe(0)
    const giveUp = vi.spyOn(pending, 'giveUp')
    pending.expireAfter(10, clock, () => settle('late timeout'))
    for (const end of Object.values(ends)) end()
    expect(outcomes).toEqual([first])
    expect(giveUp).not.toHaveBeenCalled()
  },
)

it('an operation has no timer once it is stopped, or without a time limit', () => {
  const [clock, pending] = [new FakeClock(), new Pending(vi.fn(), vi.fn())]
  pending.expireAfter(100, clock, vi.fn())
  pending.stopTimer()
  expect(clock.pending).toBe(0)
  pending.expireAfter(Number.POSITIVE_INFINITY, clock, vi.fn())
  expect(clock.pending).toBe(0)
})
