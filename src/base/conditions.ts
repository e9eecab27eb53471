import type { Clock } from './clock.ts'
import { getOrAdd, setLatest } from './maps.ts'
import { duration, oneOf, required, resolveOptions, string } from './options.ts'

/** Something that needs an operator's attention, such as work that has stalled. See {@link Conditions.raise}. */
export interface Condition {
  /** The category, such as `queue-without-worker`. Use a fixed string, and put variable parts in `subject`. */
  readonly kind: string
  /** The affected thing, such as a queue's name. `kind` and `subject` identify the condition across all nodes. */
  readonly subject: string
  /** What is wrong, naming the thing: `queue emails has no worker`. */
  readonly message: string
  /** The latest details, such as an error message or a count. */
  readonly reason?: string | undefined
  /** How to fix the problem, in full sentences. */
  readonly advice: string
  /** `'alarm'` means that work has stopped, and `'warning'` that it is at risk. Default `'alarm'`. */
  readonly level?: 'alarm' | 'warning' | undefined
  /**
   * The condition is reported once it is raised again this many milliseconds after it was first raised. The default,
   * 20,000, outlasts a failover or a restart. 0 reports it immediately.
   */
  readonly after?: number | undefined
  /** The condition clears when it has not been raised for this many milliseconds, or `Infinity`. Default 60,000. */
  readonly ttl?: number | undefined
  /** The node that the work depends on. While that node is down or unresponsive, only the node is reported. */
  readonly peer?: string | undefined
}

/** A condition that has lasted long enough to be reported. */
export interface ActiveCondition extends Omit<Condition, 'after' | 'level' | 'ttl'> {
  readonly level: 'alarm' | 'warning'
  /** When the condition was first raised, on `node.clock`. */
  readonly since: number
}

interface RaisedCondition {
  readonly condition: ActiveCondition
  readonly isActive: boolean
  readonly expiresAt: number
}

/** The default `ttl` of a condition. */
export const CONDITION_TTL_MS = 60_000
/** Above these limits, the condition that was raised least recently is dropped. */
const MAX_KINDS = 100
const MAX_SUBJECTS_PER_KIND = 100

const RULES = {
  kind: [string, required],
  subject: [string, required],
  message: [string, required],
  reason: [(value: unknown) => String(value)],
  advice: [string, required],
  level: [oneOf('alarm', 'warning'), 'alarm'],
  after: [duration, 20_000],
  ttl: [duration, CONDITION_TTL_MS],
  peer: [string],
} as const

/**
 * The conditions of a node, which `tsunagi status`, the dashboard and the `tsunagi_problems` metric report as problems.
 * Available as `node.conditions`.
 *
 * Raise a condition whenever you observe it, and clear it on success. Brief failures are never reported.
 *
 * @example
 * const message = 'payments are failing'
 * const advice = 'Check the API key.'
 * node.conditions.raise({ kind: 'provider', subject: 'payments', message, advice })
 * node.conditions.clear('provider', 'payments')
 */
export class Conditions {
  readonly #clock: Clock
  /** By kind, and then by subject. */
  readonly #raised = new Map<string, Map<string, RaisedCondition>>()

  /** Use `node.conditions`. */
  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Records that a condition holds now, and replaces its earlier description. @throws OptionError */
  raise(given: Condition): void {
    const { after, ttl, ...described } = resolveOptions(given, 'a condition', RULES)
    const { kind, subject } = described
    const now = this.#clock.now()

    const subjects = getOrAdd(this.#raised, kind, () => new Map<string, RaisedCondition>())
    setLatest(this.#raised, kind, subjects, MAX_KINDS)

    const before = subjects.get(subject)
    const since = before !== undefined && now < before.expiresAt ? before.condition.since : now
    const raised = { condition: { ...described, since }, isActive: now - since >= after, expiresAt: now + ttl }
    setLatest(subjects, subject, raised, MAX_SUBJECTS_PER_KIND)
  }

  /** Clears a condition. Does nothing if it is not raised. */
  clear(kind: string, subject: string): void {
    const subjects = this.#raised.get(kind)
    if (subjects === undefined) return

    subjects.delete(subject)
    // Drop expired entries too, so that `has` becomes false again.
    for (const [oldest, { expiresAt }] of subjects) {
      if (this.#clock.now() < expiresAt) break
      subjects.delete(oldest)
    }
    if (subjects.size === 0) this.#raised.delete(kind)
  }

  /** Whether a condition of this kind may be raised. A hot path can check this before it builds a subject to clear. */
  has(kind: string): boolean {
    return this.#raised.has(kind)
  }

  /** Whether a condition holds, and has lasted long enough to be reported. */
  isReported(kind: string, subject: string): boolean {
    const raised = this.#raised.get(kind)?.get(subject)
    return raised?.isActive === true && this.#clock.now() < raised.expiresAt
  }

  /** The conditions that are currently reported, oldest first. */
  list(): ActiveCondition[] {
    const now = this.#clock.now()
    return Array.from(this.#raised.values(), (subjects) => [...subjects.values()])
      .flat()
      .filter(({ expiresAt, isActive }) => isActive && now < expiresAt)
      .map(({ condition }) => condition)
      .sort((a, b) => a.since - b.since)
  }
}
