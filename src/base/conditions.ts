import type { Clock } from './clock.ts'
import { type ConditionKind, conditionDefinition, DATA_LOSS_TTL_MS } from './condition-kinds.ts'
import { errorMessage } from './errors.ts'
import { duration, oneOf, required, resolveOptions, string } from './options.ts'
import { ScanResistantMap } from './scan-resistant-map.ts'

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
  /**
   * `'alarm'` means that work has stopped, and `'warning'` that it is at risk. A `'notice'` may be harmless, so it is
   * shown but does not count as a problem. Default `'alarm'`.
   */
  readonly level?: 'alarm' | 'warning' | 'notice' | undefined
  /** How many milliseconds the condition has already lasted, if it is detected late. Counts toward `after`. Default 0. */
  readonly age?: number | undefined
  /**
   * The condition is reported once it is raised again this many milliseconds after it was first raised. The default,
   * 20,000, outlasts a failover or a restart. 0 reports it immediately.
   */
  readonly after?: number | undefined
  /** The condition clears when it has not been raised for this many milliseconds, or `Infinity`. Default 60,000. */
  readonly ttl?: number | undefined
  /** The peer that the work depends on. While that peer is down or unresponsive, only its alarm is reported. */
  readonly peer?: string | undefined
}

/** @internal A condition that Tsunagi raises. Its kind and severity are declared in `condition-kinds.ts`. */
export interface BuiltInCondition extends Omit<Condition, 'kind' | 'level'> {
  readonly kind: ConditionKind
  /** Lowers the kind's severity. */
  readonly level?: 'notice' | undefined
  /** The error behind the condition, which is appended to `reason` in as much detail as the kind allows. */
  readonly error?: unknown
  /** What the condition concerns, such as a module, an actor or a server. It relates symptoms to their cause. */
  readonly about?: readonly string[] | undefined
}

/** A condition that has lasted long enough to be reported. */
export interface ActiveCondition extends Omit<Condition, 'after' | 'age' | 'level' | 'ttl'> {
  readonly level: 'alarm' | 'warning'
  /** When the condition began, on `node.clock`. */
  readonly since: number
  /** @internal See `BuiltInCondition`. */
  readonly about?: readonly string[] | undefined
}

/** A condition with the level `'notice'` that has lasted long enough to be shown. */
export interface ActiveNotice extends Omit<ActiveCondition, 'level'> {
  readonly level: 'notice'
}

interface RaisedCondition {
  readonly condition: ActiveCondition | ActiveNotice
  isActive: boolean
  /** Whether each failed attempt raises the condition again. */
  readonly isFailure: boolean
  readonly expiresAt: number
  /** Until then, a new failure counts as a recurrence of an expired condition. */
  readonly forgottenAt: number
  readonly firstAt: number
  /** How often the condition has expired and recurred since `firstAt`. */
  readonly lapses: number
}

/** The default `after` of a condition. */
export const CONDITION_DELAY_MS = 20_000
/** The default `ttl` of a condition. */
export const CONDITION_TTL_MS = 60_000
/** How long a failure is remembered if nothing succeeds. It covers work that runs once a minute. */
export const FAILURE_MEMORY_MS = 75_000
/** The `ttl` for failures that come in bursts during a restart, or for a few bad requests. */
export const FAILURE_BURST_GAP_MS = 8000
/** One failure after an earlier incident is not a pattern. */
const MIN_LAPSES = 2
/** Above these limits, only some of the conditions are tracked. */
const MAX_KINDS = 100
const MAX_SUBJECTS_PER_KIND = 100
/** Keeps the start of a condition a valid date. */
const MAX_AGE_MS = 365 * 24 * 60 * 60_000

const RULES = {
  kind: [string, required],
  subject: [string, required],
  message: [string, required],
  reason: [(value: unknown) => String(value)],
  advice: [string, required],
  level: [oneOf('alarm', 'warning', 'notice'), 'alarm'],
  age: [duration, 0],
  after: [duration, CONDITION_DELAY_MS],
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
  /** @internal Called when this node has reported a loss of data. */
  onDataLoss: () => void = () => {}
  readonly #clock: Clock
  /** By kind, and then by subject. */
  readonly #raised = new ScanResistantMap<string, ScanResistantMap<string, RaisedCondition>>(MAX_KINDS, (subjects) => {
    subjects.prune()
    return subjects.size === 0
  })
  readonly #isForgotten = ({ forgottenAt }: RaisedCondition): boolean => this.#clock.now() >= forgottenAt

  /** Use `node.conditions`. */
  constructor(clock: Clock) {
    this.#clock = clock
  }

  /** Records that a condition holds now, and replaces its earlier description. @throws OptionError */
  raise(given: Condition): void {
    this.#record(given, 0)
  }

  /** @internal Like `raise`, for one of Tsunagi's own conditions. */
  report(given: BuiltInCondition): void {
    const condition = applyDefinition(given)
    if (!conditionDefinition(given.kind).isDataLoss) return this.#record(condition, 0, given.about)

    // Each loss is a new event, with its own time.
    this.clear(given.kind, given.subject)
    this.#record({ ...condition, after: 0, ttl: DATA_LOSS_TTL_MS }, 0)
    this.onDataLoss()
  }

  /**
   * @internal Like `report`, for a failure that the next success clears. A short `ttl` makes a burst of failures clear
   * quickly, but would hide failures that are further apart. So failures are remembered beyond their `ttl`, and the
   * third one reports the condition.
   */
  reportFailure(given: BuiltInCondition): void {
    this.#record(applyDefinition(given), FAILURE_MEMORY_MS, given.about)
  }

  #record(given: Condition, memoryMs: number, about?: readonly string[]): void {
    const { after, age, ttl, ...described } = resolveOptions(given, 'a condition', RULES)
    const { kind, subject } = described
    const now = this.#clock.now()

    const subjects = this.#raised.get(kind) ?? new ScanResistantMap(MAX_SUBJECTS_PER_KIND, this.#isForgotten)
    const known = subjects.get(subject)
    const before = known === undefined || this.#isForgotten(known) ? undefined : known
    const isContinued = before !== undefined && now < before.expiresAt
    const startedAt = isContinued ? before.condition.since : now - Math.min(age, MAX_AGE_MS)
    const firstAt = Math.min(before?.firstAt ?? startedAt, startedAt)
    const lapses = before === undefined ? 0 : before.lapses + (isContinued ? 0 : 1)

    const forgottenAt = now + Math.max(ttl, memoryMs)
    const [since, expiresAt] = lapses >= MIN_LAPSES ? [firstAt, forgottenAt] : [startedAt, now + ttl]
    const condition = { ...described, since, ...(about && { about }) }
    const isActive = now - since >= after
    subjects.set(subject, { condition, isActive, isFailure: memoryMs > 0, expiresAt, forgottenAt, firstAt, lapses })
    this.#raised.set(kind, subjects)
  }

  /** Clears a condition. Does nothing if it is not raised. */
  clear(kind: string, subject: string): void {
    const subjects = this.#raised.get(kind)
    if (subjects === undefined) return

    subjects.delete(subject)
    // Drop expired entries too, so that `has` becomes false again.
    subjects.prune()
    if (subjects.size === 0) this.#raised.delete(kind)
  }

  /**
   * @internal Called when a peer connects or disconnects. Earlier failures may concern a process that has been replaced,
   * and no success would ever clear them, so they are reported again only if they recur.
   */
  suspendFailures(peer: string): void {
    for (const [, subjects] of this.#raised) {
      for (const [, raised] of subjects) if (raised.isFailure && raised.condition.peer === peer) raised.isActive = false
    }
  }

  /** Whether a condition of this kind may be raised. A hot path can check this before it builds a subject to clear. */
  has(kind: string): boolean {
    return this.#raised.get(kind) !== undefined
  }

  /** Whether a condition holds, and has lasted long enough to be reported. */
  isReported(kind: string, subject: string): boolean {
    const raised = this.#raised.get(kind)?.get(subject)
    return raised?.isActive === true && this.#clock.now() < raised.expiresAt
  }

  /** The conditions that are currently reported as problems, oldest first. */
  list(): ActiveCondition[] {
    return this.#active().filter((condition) => condition.level !== 'notice')
  }

  /** The notices that are currently shown, oldest first. */
  notices(): ActiveNotice[] {
    return this.#active().filter((condition) => condition.level === 'notice')
  }

  #active(): (ActiveCondition | ActiveNotice)[] {
    const now = this.#clock.now()
    return Array.from(this.#raised, ([, subjects]) => Array.from(subjects, ([, raised]) => raised))
      .flat()
      .filter(({ expiresAt, isActive }) => isActive && now < expiresAt)
      .map(({ condition }) => condition)
      .sort((a, b) => a.since - b.since)
  }
}

function applyDefinition(given: BuiltInCondition): Condition {
  const { about: _, error, ...condition } = given
  const { level, quotesErrors } = conditionDefinition(given.kind)
  if ('error' in given) {
    const thrown = quotesErrors ? errorMessage(error) : `it throws ${error instanceof Error ? error.name : 'a value'}`
    condition.reason = given.reason === undefined ? thrown : `${given.reason}: ${thrown}`
  }
  return { ...condition, level: given.level ?? level }
}

/**
 * The timing of a condition that a timeout raises.
 *
 * The problem began when the call was made, but a single long timeout must not report it. A caller that retries
 * sequentially cannot fail more often than once per timeout.
 */
export function timeoutTiming(waitedMs: number): { age: number; after: number; ttl: number } {
  // A wait that is derived from a deadline can be slightly negative after rounding.
  const timeoutMs = Math.max(0, waitedMs)
  return { age: timeoutMs, after: timeoutMs + CONDITION_DELAY_MS, ttl: timeoutMs + CONDITION_TTL_MS / 2 }
}
