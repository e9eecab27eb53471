import { systemClock } from '../base/clock.ts'
import { withTimeout } from '../base/wait.ts'

/** One check, for any test runner: `for (const { name, run } of checks) it(name, run)`. */
export interface ConformanceCheck {
  readonly name: string
  /** Rejects with an `AssertionError` if the implementation fails the check. */
  run(): Promise<void>
}

/** A named property that the implementation must satisfy. */
export interface Expectation<Trial> {
  readonly name: string
  check(trial: Trial): Promise<void>
}

/** Turns expectations into checks. Each check gets a fresh fixture, wrapped by `begin` and closed afterward. */
export function conformanceChecks<Fixture extends { readonly close?: () => Promise<void> | void }, Trial>(
  make: () => Promise<Fixture> | Fixture,
  begin: (fixture: Fixture) => Trial,
  expectations: readonly Expectation<Trial>[],
): ConformanceCheck[] {
  return expectations.map(({ name, check }) => ({
    name,
    async run() {
      const fixture = await make()
      try {
        await check(begin(fixture))
      } finally {
        await fixture.close?.()
      }
    },
  }))
}

/** Real-time limit for operations that should complete promptly. Only a failing check waits this long. */
export const CHECK_TIMEOUT_MS = 30_000

/** Awaits a promise, but rejects after {@link CHECK_TIMEOUT_MS}. */
export function withCheckTimeout<T>(promise: Promise<T>, failureMessage: string): Promise<T> {
  return withTimeout({ clock: systemClock, timeout: CHECK_TIMEOUT_MS }, failureMessage, promise)
}
