import { setImmediate } from 'node:timers/promises'
import { describe, expect, it, vi } from 'vitest'
import type { SubmitOptions } from '../../../src/store/engine/engine.ts'
import { Update, type UpdateRequest } from '../../../src/store/values/pending-update.ts'
import type { StoreCore } from '../../../src/store/values/store-core.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

function pendingUpdate(request: Partial<UpdateRequest> = {}, options: SubmitOptions = {}) {
  const clock = new FakeClock(5000)
  const core = { clock, features: { has: { increment: true } } } as unknown as StoreCore
  const [reject, onSettled] = [vi.fn(), vi.fn()]
  const fullRequest = { name: 'cart', change: () => 1, lifetime: {}, hasOwnTtl: false, ...request }
  const update = new Update(core, fullRequest, { timeout: 100, ...options }, [vi.fn(), reject, onSettled])
  return { clock, onSettled, reject, update }
}

describe("an update's timeout", () => {
  it('stands still while the function runs, and then continues with the time that was left', () => {
    const { clock, onSettled, reject, update } = pendingUpdate()
    for (let attempt = 0; attempt < 3; attempt++) {
      clock.advance(30)
      update.pauseTimeout()
      clock.advance(1000)
      update.startTimeout()
    }
    clock.advance(9)
    expect([update.timeLeft, reject.mock.calls]).toEqual([1, []])

    clock.advance(1)
    expect(reject.mock.calls).toMatchObject([[{ code: 'ERR_TIMEOUT', message: 'cart was not updated within 100 ms' }]])
    expect(onSettled).toHaveBeenCalledOnce()
  })

  it('is extended once, by a second, for a write that is in flight', () => {
    const { clock, reject, update } = pendingUpdate()
    update.isBeingWritten = true
    clock.advance(1099)
    expect(reject).not.toHaveBeenCalled()
    clock.advance(1)
    expect([reject.mock.calls, clock.pending]).toMatchObject([[[{ code: 'ERR_TIMEOUT' }]], 0])
  })

  it('is canceled when the caller aborts', async () => {
    const controller = new AbortController()
    const { clock, reject } = pendingUpdate({}, { signal: controller.signal })
    controller.abort('left')
    await setImmediate()
    expect([reject.mock.calls, clock.pending]).toEqual([[['left']], 0])
  })
})

describe('an update that keeps losing', () => {
  function lossesUntilStarving(intervalMs: number): number {
    const { clock, update } = pendingUpdate()
    let losses = 1
    for (; !update.recordLoss() && losses < 100; losses++) clock.advance(intervalMs)
    return losses
  }

  it('is starving four seconds after its first loss', () => {
    expect(lossesUntilStarving(500)).toBe(9)
  })

  it('counts at most a second of a pause', () => {
    expect(lossesUntilStarving(60_000)).toBe(5)
  })
})

it.for<[string, Partial<UpdateRequest>, SubmitOptions]>([
  ['ttl', { lifetime: { ttl: 1 } }, {}],
  ['stale time', { lifetime: { stale: 1 } }, {}],
  ['rule for the expiry', { keepsExpiry: true }, {}],
  ['durability', {}, { durability: 'all' }],
  ['timeout', {}, { timeout: 1 }],
  ['fence', {}, { fence: 1 }],
  ['place to run', { by: 1 }, {}],
])('does not write updates together that differ in their %s', ([, request, options]) => {
  const { update } = pendingUpdate(request, options)
  expect(update.hasSameOptions(pendingUpdate(request, options).update)).toBe(true)
  expect(update.hasSameOptions(pendingUpdate().update)).toBe(false)
})

it('writes increments together only if they have the same sign', () => {
  const { update } = pendingUpdate({ by: 1 })
  expect([2, -2].map((by) => update.hasSameOptions(pendingUpdate({ by }).update))).toEqual([true, false])
})
