import { describe, expect, it } from 'vitest'
import {
  DialGate,
  type DialProgress,
  INITIAL_WINDOW,
  MAX_IN_FLIGHT,
  MAX_LEARNED_IN_FLIGHT,
  MAX_PER_SECOND,
  MIN_WINDOW,
} from '../../../src/erlang/peers/dial.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { settle } from '../link/joined-links.ts'

/** Resolves when the gate admits the dial. Aborting the signal withdraws it. */
async function through<T>(it: DialGate, signal: AbortSignal, work: () => Promise<T>, learned = false): Promise<T> {
  signal.throwIfAborted()
  const dial = await new Promise<DialProgress>((begin, reject) => {
    const turn = { begin }
    signal.addEventListener('abort', () => {
      it.leave(turn)
      reject(signal.reason)
    })
    it.enter(turn, learned)
  })
  dial.reached(true)
  return await work().finally(() => dial.done())
}

function gate(): {
  begun: number[]
  finish: (() => void)[]
  run: (id: number, signal?: AbortSignal, learned?: boolean) => Promise<number>
  clock: FakeClock
  widen: () => Promise<void>
} {
  const clock = new FakeClock()
  const it = new DialGate(clock)
  const begun: number[] = []
  const finish: (() => void)[] = []
  /** Completes fast dials until the window is as wide as possible. */
  const widen = async (): Promise<void> => {
    for (const id of ids(0, MAX_IN_FLIGHT)) await through(it, new AbortController().signal, () => Promise.resolve(id))
    clock.advance(1000)
  }
  const run = (id: number, signal = new AbortController().signal, learned = false): Promise<number> => {
    const work = (): Promise<number> => {
      begun.push(id)
      return new Promise((resolve) => finish.push(() => resolve(id)))
    }
    return through(it, signal, work, learned)
  }
  return { begun, finish, run, clock, widen }
}

const ids = (from: number, to: number): number[] => Array.from({ length: to - from }, (_, i) => from + i)

describe('the dial gate', () => {
  it('limits the number of concurrent dials, and starts them in order', async () => {
    const { begun, finish, run } = gate()
    const all = ids(0, 40).map((id) => run(id))
    await settle(1)
    expect(begun).toEqual(ids(0, INITIAL_WINDOW))
    finish.shift()?.()
    await settle(1)
    // The dial frees its own slot, and widens the window by one because it was fast.
    expect(begun).toEqual(ids(0, INITIAL_WINDOW + 2))
    while (finish.length > 0) {
      for (const done of finish.splice(0)) done()
      await settle(1)
    }
    expect(await Promise.all(all)).toEqual(ids(0, 40))
  })

  it('reduces concurrency when handshakes are slow', async () => {
    const { begun, finish, run, clock } = gate()
    for (const id of ids(0, 100)) void run(id)
    await settle(1)
    expect(begun).toHaveLength(INITIAL_WINDOW)
    for (let window = INITIAL_WINDOW; window > MIN_WINDOW; window /= 2) {
      clock.advance(2000)
      await settle(1)
      const before = begun.length
      for (const done of finish.splice(0)) done()
      await settle(1)
      expect(begun).toHaveLength(before + window / 2)
    }
  })

  it('ignores hosts that have not answered for a second', () => {
    const clock = new FakeClock()
    const it = new DialGate(clock)
    let begun = 0
    for (const _ of ids(0, 100)) it.enter({ begin: () => void begun++ })
    expect(begun).toBe(INITIAL_WINDOW)
    clock.advance(1000)
    expect(begun).toBe(2 * INITIAL_WINDOW)
  })

  it('counts a dial from when a host accepts it until the next host is tried', () => {
    const clock = new FakeClock()
    const it = new DialGate(clock)
    const dials: DialProgress[] = []
    for (const _ of ids(0, 100)) it.enter({ begin: (dial) => void dials.push(dial) })
    for (const dial of [...dials]) dial.reached(true)
    clock.advance(5000)
    expect(dials).toHaveLength(INITIAL_WINDOW)
    dials[0]?.reached(false)
    clock.advance(999)
    expect(dials).toHaveLength(INITIAL_WINDOW)
    clock.advance(1)
    expect(dials).toHaveLength(INITIAL_WINDOW + 1)
  })

  it('limits how many dials start per second', async () => {
    const { begun, finish, run, clock } = gate()
    for (const id of ids(0, 300)) void run(id)
    const drain = async () => {
      do {
        for (const done of finish.splice(0)) done()
        await settle(1)
      } while (finish.length > 0)
    }
    await drain()
    expect(begun).toHaveLength(MAX_PER_SECOND)
    clock.advance(999)
    await settle(1)
    expect(begun).toHaveLength(MAX_PER_SECOND)
    clock.advance(1)
    await settle(1)
    expect(begun).toHaveLength(MAX_PER_SECOND + MAX_IN_FLIGHT)
    await drain()
    expect(begun).toHaveLength(2 * MAX_PER_SECOND)
    clock.advance(1000)
    await settle(1)
    await drain()
    expect(begun).toEqual(ids(0, 300))
  })

  it('enforces the rate limit over every one-second interval', async () => {
    const clock = new FakeClock()
    const it = new DialGate(clock)
    const times: number[] = []
    const work = async (): Promise<void> => void times.push(clock.now())
    const run = () => through(it, new AbortController().signal, work)
    await run()
    clock.advance(950)
    const others = Promise.all(ids(1, 400).map(run))
    for (let ms = 0; ms < 4000; ms += 10) {
      await settle(1)
      clock.advance(10)
    }
    await others
    const gaps = times.slice(MAX_PER_SECOND).map((at, i) => at - (times[i] as number))
    expect(gaps).toHaveLength(400 - MAX_PER_SECOND)
    expect(Math.min(...gaps)).toBe(1000)
  })

  it('starts dials to learned names last', async () => {
    const { begun, finish, run, widen } = gate()
    await widen()
    const learned = (id: number) => void run(id, undefined, true)
    for (const id of ids(0, 40)) learned(id)
    await settle(1)
    expect(begun).toEqual(ids(0, MAX_LEARNED_IN_FLIGHT))
    const others = ids(100, 102 + MAX_IN_FLIGHT - MAX_LEARNED_IN_FLIGHT)
    for (const id of others) void run(id)
    await settle(1)
    expect(begun.slice(MAX_LEARNED_IN_FLIGHT)).toEqual(others.slice(0, -2))
    for (const done of finish.splice(0, 3)) done()
    await settle(1)
    expect(begun.slice(MAX_IN_FLIGHT)).toEqual([...others.slice(-2), MAX_LEARNED_IN_FLIGHT])
  })

  it('still enforces the concurrency limit after a second has passed', async () => {
    const { begun, finish, run, clock, widen } = gate()
    await widen()
    for (const id of ids(0, 100)) void run(id)
    await settle(1)
    finish.shift()?.()
    await settle(1)
    clock.advance(1000)
    await settle(1)
    expect(begun).toHaveLength(MAX_IN_FLIGHT + 1)
  })

  it('reuses the slots of aborted dials', async () => {
    const { begun, finish, run, widen } = gate()
    await widen()
    for (const id of ids(0, MAX_IN_FLIGHT)) void run(id)
    const abort = new AbortController()
    const given = run(100, abort.signal)
    const kept = run(101)
    abort.abort(new Error('no longer wanted'))
    await expect(given).rejects.toThrow('no longer wanted')
    finish.shift()?.()
    await settle(1)
    expect(begun.at(-1)).toBe(101)
    finish.at(-1)?.()
    expect(await kept).toBe(101)
    await expect(run(102, abort.signal)).rejects.toThrow('no longer wanted')
  })

  it('frees the slot of a dial that fails, or that was aborted as it was admitted', async () => {
    const clock = new FakeClock()
    const it = new DialGate(clock)
    const failing = () => Promise.reject(new Error('refused'))
    for (let i = 0; i < 90; i++)
      await expect(through(it, new AbortController().signal, failing)).rejects.toThrow('refused')
    clock.advance(1000)
    const done: (() => void)[] = []
    const work = () => new Promise<void>((resolve) => done.push(resolve))
    for (const _ of ids(0, MAX_IN_FLIGHT)) void through(it, new AbortController().signal, work)
    const abort = new AbortController()
    const late = through(it, abort.signal, work)
    done.shift()?.()
    await Promise.resolve()
    abort.abort(new Error('too late'))
    await late.catch(() => {})
    for (const finish of done.splice(0)) finish()
    await settle(1)
    let free = 0
    for (const _ of ids(0, MAX_IN_FLIGHT))
      void through(it, new AbortController().signal, () => Promise.resolve(void free++))
    await settle(1)
    expect(free).toBe(MAX_IN_FLIGHT)
  })
})
