import { expect, it } from 'vitest'
import { RequestWaiters } from '../../../src/engines/embedded/request-waiters.ts'
import type { EngineOptions } from '../../../src/store/engine/engine.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { randomRuns } from '../../support/random-runs.ts'

const HEARTBEAT_MS = 10

it('each request ends once, is withdrawn if its caller gives up, and leaves no timer behind', () => {
  for (const random of randomRuns(10)) {
    const clock = new FakeClock()
    const [events, expected]: [string[], string[]] = [[], []]
    const waiters = new RequestWaiters<string>(
      { clock, options: { heartbeat: HEARTBEAT_MS } as EngineOptions },
      () => new Error('timeout'),
      (request) => events.push(`${request} withdrawn`),
    )
    const waiting = new Map<number, { deadline: number; controller: AbortController }>()
    const end = (request: number, ...outcomes: string[]): void => {
      waiting.delete(request)
      expected.push(...outcomes.map((outcome) => `${request} ${outcome}`))
    }

    for (let request = 0; request < 60; request++) {
      const step = random.pick(['add', 'add', 'add', 'answer', 'abort', 'heartbeat'])
      const chosen = random.pick([...waiting.keys()])
      if (step === 'add' || chosen === undefined) {
        const [timeout, controller] = [5 * (1 + random.below(8)), new AbortController()]
        const report = (outcome: unknown) => events.push(`${request} ${(outcome as Error).message ?? outcome}`)
        waiters.add(request, 'key', { timeout, signal: controller.signal }, report, report)
        waiting.set(request, { deadline: clock.now() + timeout, controller })
      } else if (step === 'answer') {
        waiters.take(chosen)?.resolve('answered')
        waiting.get(chosen)?.controller.abort('too late')
        end(chosen, 'answered')
      } else if (step === 'abort') {
        waiting.get(chosen)?.controller.abort('aborted')
        end(chosen, 'withdrawn', 'aborted')
      } else {
        clock.advance(HEARTBEAT_MS)
        waiters.tick(clock.now())
        for (const [request, { deadline }] of waiting) if (deadline <= clock.now()) end(request, 'withdrawn', 'timeout')
      }
      expect([waiters.size, waiters.oldest]).toEqual([waiting.size, Math.min(...waiting.keys())])
    }

    waiters.rejectAll(new Error('closed'))
    for (const request of waiting.keys()) end(request, 'closed')
    expect([events.sort(), waiters.isEmpty, clock.pending]).toEqual([expected.sort(), true, 0])
  }
})

function setUp() {
  const [clock, events] = [new FakeClock(), [] as unknown[]]
  const options = { heartbeat: HEARTBEAT_MS } as EngineOptions
  const record = (event: unknown) => events.push(event)
  const waiters = new RequestWaiters<string>({ clock, options }, () => new Error('timeout'), record)
  const add = (timeout: number, signal?: AbortSignal) => waiters.add(1, 'key', { timeout, signal }, record, record)
  return { add, clock, events, waiters }
}

it('a short timeout expires without a tick, and an invalid one is rejected', () => {
  const { add, clock, events } = setUp()
  for (const timeout of [-1, Number.NaN]) expect(() => add(timeout)).toThrow('timeout')
  add(0)
  clock.advance(0)
  expect(events).toEqual([1, new Error('timeout')])
})

it('a caller that is registered again is withdrawn under its new number', () => {
  const { add, events, waiters } = setUp()
  const caller = new AbortController()
  add(1000, caller.signal)
  waiters.addAgain(waiters.take(1)!, 2)
  expect(waiters.oldest).toBe(2)
  caller.abort('aborted')
  expect([events, waiters.isEmpty]).toEqual([[2, 'aborted'], true])
})
