import { setImmediate } from 'node:timers/promises'
import { describe, expect, it, vi } from 'vitest'
import type { SubmitOptions } from '../../../src/store/engine/engine.ts'
import { Update, type UpdateRequest } from '../../../src/store/values/pending-update.ts'
import type { StoreCore } from '../../../src/store/values/store-core.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

function pendingUpdate(request: Partial<UpdateRequest> = {}, options: SubmitOptions = {}) {
  const clock = new FakeClock(5000)
  const core = { clock } as unknown as StoreCore
  const reject = vi.fn()
  const fullRequest = { key: 'cart', name: 'cart', change: () => 1, lifetime: {}, hasOwnTtl: false, ...request }
  const host = { core, start: () => {}, settled: () => {} }
  const update = new Update(host, fullRequest, { timeout: 100, ...options }, vi.fn(), reject)
  return { clock, reject, update }
}

describe("an update's timeout", () => {
  it('is extended once, by a second, for a write that is in flight', () => {
    const { clock, reject, update } = pendingUpdate({ isFromApplication: true })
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
