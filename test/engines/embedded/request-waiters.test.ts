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
