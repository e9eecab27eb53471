import { setImmediate as nextTurn } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { abortable } from '../../../src/base/wait.ts'
import { combinedError, staggeredRace } from '../../../src/cluster/strategies/staggered-race.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

it('starts the next task when one fails or is slow, returns the first result, and aborts the others', async () => {
  const clock = new FakeClock()
  const { signal } = new AbortController()
  const signals: AbortSignal[] = []
  const started: string[] = []
  const start = async (item: string, limit: AbortSignal): Promise<string> => {
    started.push(item)
    signals.push(limit)
    if (item === 'fails') throw new Error(item)
    return await (item === 'silent' ? new Promise<never>(() => {}) : item)
  }
  const first = staggeredRace(['fails', 'silent', 'works', 'spare'], { headStart: 100, clock, signal }, start)
  await nextTurn()
  expect(started).toEqual(['fails', 'silent'])
  clock.advance(100)
  expect(await first).toBe('works')
  expect(started).toEqual(['fails', 'silent', 'works'])
  expect(signals.map(({ aborted }) => aborted)).toEqual([true, true, false])
  expect(clock.pending).toBe(0)
})

it('rejects with all errors, in the order of the tasks, when each has failed', async () => {
  const options = { headStart: 100, clock: new FakeClock(), signal: new AbortController().signal }
  const fail = async (item: number): Promise<never> => await Promise.reject(new Error(`${item}`))
  const failure = staggeredRace([1, 2], options, fail)
  await expect(failure).rejects.toMatchObject({ errors: [{ message: '1' }, { message: '2' }] })
})

it('starts no further task after a fatal error, when the aborted tasks fail', async () => {
  const clock = new FakeClock()
  const options = {
    headStart: 100,
    clock,
    signal: new AbortController().signal,
    isFatal: (it: unknown) => it === 'fatal',
  }
  const started: string[] = []
  const start = async (item: string, limit: AbortSignal): Promise<never> => {
    started.push(item)
    return await (item === 'fatal' ? Promise.reject(item) : abortable(new Promise<never>(() => {}), limit))
  }
  const failure = staggeredRace(['slow', 'fatal', 'spare'], options, start)
  clock.advance(100)
  await expect(failure).rejects.toBe('fatal')
  await nextTurn()
  expect(started).toEqual(['slow', 'fatal'])
  expect(clock.pending).toBe(0)
})

it('combines errors into one that lists each reason once, and at most five', () => {
  const errors = ['a', 'b', 'a', 'c', 'd', 'e', 'f', 'g'].map((reason) => new Error(reason))
  expect(combinedError(errors)).toMatchObject({ message: 'a; b; c; d; e; and 2 more', errors })
  expect(combinedError(errors.slice(0, 1))).toBe(errors[0])
})
