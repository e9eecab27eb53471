import { setImmediate as nextTurn } from 'node:timers/promises'
import { describe, expect, it, vi } from 'vitest'
import { abortable, pause, until, withTimeout } from '../../src/base/wait.ts'
import { FakeClock } from '../../src/testing/fake-clock.ts'

it('leaves no unhandled rejection when the signal has already aborted', async () => {
  const unhandled: unknown[] = []
  const note = (reason: unknown): void => void unhandled.push(reason)
  process.on('unhandledRejection', note)
  try {
    const gone = new Error('gone')
    await expect(abortable(Promise.reject(gone), AbortSignal.abort(gone))).rejects.toBe(gone)
    // Node.js reports unhandled rejections at the end of the turn.
    await nextTurn()
    expect(unhandled).toEqual([])
  } finally {
    process.off('unhandledRejection', note)
  }
})

it('pauses for a time, or until its signal aborts', async () => {
  const clock = new FakeClock()
  const abort = new AbortController()
  const [elapsed, aborted] = [
    pause(100, clock, new AbortController().signal),
    expect(pause(200, clock, abort.signal)).rejects.toThrow('enough'),
  ]
  clock.advance(100)
  await elapsed
  abort.abort(new Error('enough'))
  await aborted
  expect(clock.pending).toBe(0)
})

const never = new Promise<never>(() => {})

describe('a wait with a timeout', () => {
  it('settles with the outcome of its work, and leaves no timer behind', async () => {
    const clock = new FakeClock()
    const options = { clock, timeout: 100, signal: new AbortController().signal }
    expect(await withTimeout(options, 'nothing came', Promise.resolve(1))).toBe(1)
    await expect(withTimeout(options, 'nothing came', Promise.reject(new Error('no')))).rejects.toThrow('no')
    expect(clock.pending).toBe(0)
  })

  it('times out after 5 seconds by default, and never with Infinity', async () => {
    const clock = new FakeClock()
    const outcomes: string[] = []
    const wait = (timeout?: number) =>
      withTimeout({ clock, ...(timeout === undefined ? {} : { timeout }) }, 'nothing came', never).catch((error) => {
        outcomes.push(`${clock.now()} ${error.code} ${error.message}`)
      })
    void wait(Number.POSITIVE_INFINITY)
    const both = [wait(), wait(200)]
    clock.advance(1e9)
    await Promise.all(both)
    expect(outcomes.map((it) => it.replace(/^\d+ /, '')).sort()).toEqual([
      'ERR_TIMEOUT nothing came within 200 ms',
      'ERR_TIMEOUT nothing came within 5000 ms',
    ])
    expect(clock.pending).toBe(0)
  })

  it('aborts the signal of its work, and rejects even if the work ignores it', async () => {
    const clock = new FakeClock()
    const late = new Error('late')
    let reason: unknown
    const wait = withTimeout(
      { clock, timeout: 100 },
      () => late,
      (signal) => {
        signal.addEventListener('abort', () => (reason = signal.reason))
        return never
      },
    )
    clock.advance(100)
    await expect(wait).rejects.toBe(late)
    expect(reason).toBe(late)
  })

  it('rejects with the reason of its signal, and starts no work if the signal has already aborted', async () => {
    const clock = new FakeClock()
    const abort = new AbortController()
    const wait = withTimeout({ clock, signal: abort.signal }, 'nothing came', never)
    abort.abort(new Error('enough'))
    await expect(wait).rejects.toThrow('enough')
    let started = false
    const work = async (): Promise<void> => {
      started = true
    }
    await expect(withTimeout({ clock, signal: abort.signal }, 'nothing came', work)).rejects.toThrow('enough')
    expect(started).toBe(false)
    expect(clock.pending).toBe(0)
  })

  it.each([Number.NaN, -1, '5', null])('rejects %j as a timeout', async (timeout) => {
    const wait = withTimeout({ clock: new FakeClock(), timeout: timeout as number }, 'nothing came', never)
    await expect(wait).rejects.toMatchObject({ code: 'ERR_INVALID_OPTION', option: 'timeout' })
  })
})

it('work is not started if its signal has already aborted', async () => {
  const work = vi.fn(async () => {})
  await expect(abortable(work, AbortSignal.abort(new Error('gone')))).rejects.toThrow('gone')
  expect(work).not.toHaveBeenCalled()
})

it('finished work is not aborted by a later abort of its signal', async () => {
  const controller = new AbortController()
  const limit = await withTimeout({ clock: new FakeClock(), signal: controller.signal }, 'late', async (own) => own)
  controller.abort()
  expect(limit.aborted).toBe(false)
})

it.each(['holds', 'throws', 'is aborted'])('waiting for a condition unsubscribes once it %s', async (end) => {
  const [controller, listeners] = [new AbortController(), new Set<() => void>()]
  const test = vi.fn(() => false)
  const subscribe = (changed: () => void) => {
    listeners.add(changed)
    return () => void listeners.delete(changed)
  }
  const waiting = until(test, subscribe, controller.signal).then(
    () => 'holds',
    (error: Error) => error.message,
  )
  test.mockImplementation(() => {
    if (end === 'throws') throw new Error(end)
    return end === 'holds'
  })
  for (const changed of listeners) changed()
  if (end === 'is aborted') controller.abort(new Error(end))
  expect([await waiting, listeners.size]).toEqual([end, 0])
})
