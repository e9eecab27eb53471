import { expect, it } from 'vitest'
import { type Conditions, FAILURE_MEMORY_MS } from '../../src/base/conditions.ts'
import { FailureStreak } from '../../src/base/failure-streak.ts'
import { randomRuns } from '../support/random-runs.ts'

it('reports a callback from its fifth failure in a row until it succeeds, and forgets old failures', () => {
  for (const random of randomRuns(10)) {
    const events: unknown[] = []
    const expected: unknown[] = []
    const conditions = {
      reportFailure: ({ age }: { age: number }) => events.push(age),
      clear: () => events.push('clear'),
    }
    const condition = { kind: 'stuck-call', subject: 'worker', message: '', advice: '' } as const
    const streak = new FailureStreak(conditions as unknown as Conditions, condition)
    let failures: number[] = []
    let [now, reportedAt] = [0, Number.NEGATIVE_INFINITY]

    for (let i = 0; i < 200; i++) {
      now += random.chance(0.1) ? FAILURE_MEMORY_MS - random.below(2) : random.pick([0, 500, 1000])
      if (random.chance(0.15)) {
        streak.end()
        if (failures.length >= 5) expected.push('clear')
        failures = []
        continue
      }

      streak.failed(new Error('failed'), now)
      if (now - (failures.at(-1) ?? now) >= FAILURE_MEMORY_MS) failures = []
      if (failures.push(now) < 5 || now - reportedAt < 1000) continue
      reportedAt = now
      expected.push(now - (failures[0] as number))
    }
    expect(events).toEqual(expected)
  }
})
