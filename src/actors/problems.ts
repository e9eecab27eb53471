import { errorMessage, errorMessageWithName } from '../base/errors.ts'
import { describeError, isRegisteredError } from '../calls/errors.ts'
import { OVERLOAD_LOG_INTERVAL_MS, OVERLOAD_TTL_MS } from '../calls/limiter.ts'
import { FAILING_STARTS, recordFailedStart } from '../store/stalled-work.ts'
import type { HostEnvironment } from './environment.ts'
import { splitAddress } from './protocol.ts'
import type { Turn } from './turn.ts'

const STUCK_ACTOR = 'stuck-actor'
const FAILING_ACTOR_START = 'failing-actor-start'
const FAILING_ALARM = 'failing-alarm'

/** A problem that repeats, such as a failing alarm handler, is logged once per class in this time. */
const LOG_INTERVAL_MS = 1000
const MIN_REPORTED_ALARM_FAILURES = 3
/** Covers the longest backoff between two attempts, 60 s, plus an attempt that fails slowly. */
const FAILING_ALARM_TTL_MS = 120_000

/** A host, as the parts of an activation see it. */
export interface ReportingHost {
  readonly environment: HostEnvironment
  readonly problems: ActorProblems
}

/** Tells the operator about a host's actors, through the log and through conditions. */
export class ActorProblems {
  readonly #environment: HostEnvironment
  /** By class and kind of problem. */
  readonly #loggedAt = new Map<string, number>()

  constructor(environment: HostEnvironment) {
    this.#environment = environment
  }

  failed(address: string, what: string, error: unknown): void {
    this.#log('error', address, what, LOG_INTERVAL_MS, `${what} failed: ${errorMessageWithName(error)}`, { err: error })
  }

  /** Reports a mistake in a class's code, once for each `kind`. */
  warnOnce({ address }: { readonly address: string }, kind: string, message: string): void {
    this.#log('warn', address, kind, Number.POSITIVE_INFINITY, message)
  }

  /** Reports a class whose starts all fail or, while other ids start, the actors that cannot. */
  started(address: string, failure: { readonly error: unknown } | undefined): void {
    const {
      node: { conditions },
      types,
    } = this.#environment
    const [whole, one] = [`actor class ${splitAddress(address)[0]}`, `actor ${address}`]

    if (failure === undefined || isRegisteredError(describeError(failure.error, {}, types))) {
      conditions.clear(FAILING_STARTS, whole)
      conditions.clear(FAILING_ACTOR_START, one)
    } else if (recordFailedStart(conditions, whole, failure.error)) conditions.clear(FAILING_ACTOR_START, one)
    else recordFailedStart(conditions, one, failure.error, FAILING_ACTOR_START)
  }

  /** Called periodically while a turn is stuck. */
  stuck(address: string, turn: Turn, reason: string): void {
    if (!turn.isStuck) this.#log('warn', address, `stuck ${turn.label}`, LOG_INTERVAL_MS, reason)
    this.#environment.node.conditions.raise({
      kind: STUCK_ACTOR,
      subject: address,
      message: `actor ${address} is stuck in ${turn.label}()`,
      reason,
      advice: 'Move slow work to runInBackground(), or set `turnTimeout`. node.stopActor() frees the actor now.',
      after: 0,
    })
  }

  unstuck(address: string): void {
    this.#environment.node.conditions.clear(STUCK_ACTOR, address)
  }

  /** Called for each call that finds the mailbox full. */
  overloaded(address: string): void {
    this.#log('warn', address, 'overload', OVERLOAD_LOG_INTERVAL_MS, 'its mailbox is full, so it rejects calls')
    this.#environment.node.conditions.raise({
      kind: 'overloaded-actor',
      subject: address,
      message: `actor ${address} is overloaded and rejects calls`,
      advice: 'Spread the work over more ids, or move slow work to runInBackground().',
      level: 'warning',
      ttl: OVERLOAD_TTL_MS,
    })
  }

  alarmFailed(address: string, attempt: number, error: unknown): void {
    if (attempt < MIN_REPORTED_ALARM_FAILURES) return
    this.#environment.node.conditions.raise({
      kind: FAILING_ALARM,
      subject: address,
      message: `the alarm of actor ${address} keeps failing`,
      reason: `attempt ${attempt}: ${errorMessage(error)}`,
      advice: 'Fix the error that onAlarm() throws. The stack trace is in the node log.',
      after: 0,
      ttl: FAILING_ALARM_TTL_MS,
    })
  }

  alarmRecovered(address: string): void {
    this.#environment.node.conditions.clear(FAILING_ALARM, address)
  }

  storageMerged(address: string): void {
    const message =
      'it ran on both sides of a partition, so its storage may combine keys of both and not match its state'
    this.#log(
      'warn',
      address,
      'merge',
      LOG_INTERVAL_MS,
      `${message}. To prevent this, use \`members\`, PostgreSQL or Redis`,
    )
  }

  #log(level: 'warn' | 'error', address: string, kind: string, intervalMs: number, message: string, data = {}): void {
    const { clock, logger } = this.#environment
    const [className, id] = splitAddress(address)
    const key = `${className} ${level} ${kind}`
    if (clock.now() - (this.#loggedAt.get(key) ?? Number.NEGATIVE_INFINITY) < intervalMs) return

    this.#loggedAt.set(key, clock.now())
    logger[level]({ ...data, actor: className, id }, `actor ${address}: ${message}`)
  }
}
