import { setLatest } from '../../../base/maps.ts'

/** A child that its supervisor keeps restarting, or has given up on. Timestamps use the node's clock. */
export interface ChildFailure {
  /** The supervisor's name, or its pid if it has no name. */
  readonly supervisor: string
  /** The id or name of the child; empty if it has neither. */
  readonly child: string
  /** The child's most recent exit reason. */
  readonly reason: string
  /** The number of crashes since `firstAt`, each within {@link RECOVERY_PERIOD_MS} of the previous one. */
  readonly crashes: number
  readonly firstAt: number
  readonly lastAt: number
  /** Whether the supervisor has exited and has not been restarted. */
  readonly gaveUp: boolean
}

/** A child that runs this long without crashing is considered recovered. */
const RECOVERY_PERIOD_MS = 60_000
const MAX_FAILURES = 200

/**
 * Records the failures of supervised processes from the moment the node starts, so that they can be inspected later.
 */
export class ChildFailureLog {
  /** Keyed by supervisor and child, ordered from oldest to most recent. */
  readonly #all = new Map<string, ChildFailure>()

  /** Records an unexpected exit of a child. */
  crashed(supervisor: string, child: string, reason: string, now: number): void {
    const key = JSON.stringify([supervisor, child])
    const before = this.#all.get(key)
    const isOngoing = before !== undefined && now - before.lastAt < RECOVERY_PERIOD_MS
    const { crashes, firstAt } = isOngoing ? before : { crashes: 0, firstAt: now }
    const failure = { supervisor, child, reason, crashes: crashes + 1, firstAt, lastAt: now, gaveUp: false }
    setLatest(this.#all, key, failure, MAX_FAILURES)
  }

  /** Records that the supervisor is shutting down because of this child. */
  gaveUp(supervisor: string, child: string): void {
    const key = JSON.stringify([supervisor, child])
    const failure = this.#all.get(key)
    if (failure !== undefined) this.#all.set(key, { ...failure, gaveUp: true })
  }

  /**
   * Clears a supervisor's `gaveUp` entry, because the supervisor has started again or its parent is handling the exit.
   * Returns the entry's reason, if there was one.
   */
  resolve(supervisor: string): string | undefined {
    for (const [key, failure] of this.#all) {
      if (!failure.gaveUp || failure.supervisor !== supervisor) continue
      this.#all.delete(key)
      return failure.reason
    }
    return undefined
  }

  clear(): void {
    this.#all.clear()
  }

  /** Returns the unresolved failures, most recent first. */
  current(now: number): ChildFailure[] {
    for (const [key, { gaveUp, lastAt }] of this.#all)
      if (!gaveUp && now - lastAt >= RECOVERY_PERIOD_MS) this.#all.delete(key)
    return [...this.#all.values()].reverse()
  }
}
