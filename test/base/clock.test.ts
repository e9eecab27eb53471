import { expect, it, vi } from 'vitest'
import { type Clock, healthCheckClock, pollingClock, systemClock } from '../../src/base/clock.ts'

function recordingClock(delays: number[]): Clock {
  const after = (ms: number) => {
    delays.push(ms)
    return { cancel() {} }
  }
  return { now: () => 0, after }
}

it('in fake time, polls use short real delays, and health checks skip all but the end of a jump', () => {
  const [real, faked]: [number[], number[]] = [[], []]
  const fake = { heartbeats: recordingClock(real), jumpLeftMs: () => 600_000 }
  const clock = { ...recordingClock(faked), fake } as Clock
  for (const ms of [10, 500_000])
    for (const derive of [pollingClock, healthCheckClock]) derive(clock).after(ms, () => {})
  expect(real).toEqual([10, 25])
  expect(faked).toEqual([480_000, 500_000])
  for (const derive of [pollingClock, healthCheckClock]) expect(derive(systemClock)).toBe(systemClock)
})

it('a timer that is canceled by another one with the same deadline does not fire', async () => {
  const callback = vi.fn()
  systemClock.after(1, () => second.cancel())
  const second = systemClock.after(1, callback)
  await new Promise<void>((resolve) => systemClock.after(1, resolve, { keepAlive: true }))
  expect(callback).not.toHaveBeenCalled()
})
