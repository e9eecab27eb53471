import { errorOrigin } from '../../base/error-origin.ts'
import { errorMessageWithName } from '../../base/errors.ts'
import { FailureStreak } from '../../base/failure-streak.ts'
import { LogThrottle } from '../../base/log-throttle.ts'
import { getOrAdd } from '../../base/maps.ts'
import { describeError, isRegisteredError } from '../../calls/protocol/errors.ts'
import { OVERLOAD_LOG_INTERVAL_MS, OVERLOAD_TTL_MS } from '../../calls/provider/limiter.ts'
import { FAILING_STARTS, recordFailedStart } from '../../store/stalled-work.ts'
import { CONNECTION_METHODS } from '../protocol/connection-wire.ts'
import { splitAddress } from '../protocol/wire.ts'
import type { HostEnvironment } from './environment.ts'
import type { HostedClass } from './hosted-class.ts'
import { TaskProblems } from './task-problems.ts'
import { CallTurn, EXCLUSIVE, START, STOP, type Turn } from './turn.ts'

const STUCK_ACTOR = 'stuck-actor'
const FAILING_ACTOR_START = 'failing-actor-start'
const FAILING_ALARM = 'failing-alarm'

/** These turns may have no caller that would see their error. */
const LOGGED_TURNS = ['onAlarm', START, STOP, EXCLUSIVE]

/** A problem that repeats, such as a failing alarm handler, is logged once per class in this time. */
const LOG_INTERVAL_MS = 1000
const UNKNOWN_TASK_LOG_INTERVAL_MS = 60_000
const MIN_REPORTED_ALARM_FAILURES = 3
/** Covers the longest backoff between two attempts, 60 s, plus an attempt that fails slowly. */
const FAILING_ALARM_TTL_MS = 120_000

/** An actor is overloaded if this many calls are queued, and the first of them has waited this long. */
const BACKLOG = { calls: 10, waitMs: 2000 }
const BACKLOG_REPORT_INTERVAL_MS = 1000
const OVERLOAD_ADVICE = 'Spread the work over more ids, or move slow work to runInBackground().'

interface ObservedActor {
  readonly address: string
  readonly type: HostedClass
  readonly record: { readonly alarmFailures: number }
  readonly mailbox: { readonly turns: readonly Turn[] }
  readonly runner: { readonly running: Turn | undefined }
}

/**
 * Tells the operator about a host's actors. The other parts report what has happened, and only this class and its
 * {@link TaskProblems} decide what is logged, and when a condition is raised.
 */
export class ActorProblems {
  readonly tasks: TaskProblems
  readonly #environment: HostEnvironment
  /** By class and kind of problem. */
  readonly #logThrottle = new LogThrottle()
  readonly #backlogReportedAt = new WeakMap<ObservedActor, number>()
  /** By class and hook. */
  readonly #hookFailures = new Map<string, FailureStreak>()
  /** Errors of `runExclusive`, which are likely to fail the work that awaits it too. */
  readonly #exclusiveErrors = new WeakSet<object>()

  constructor(environment: HostEnvironment) {
    this.#environment = environment
    this.tasks = new TaskProblems(environment)
  }

  /** Called for each turn that has run, once its changes have been kept or undone. */
  turnEnded({ address, record, type }: ObservedActor, turn: Turn): void {
    const { hook, isError, outcome } = turn
    if (turn.name === START) this.started(address, isError ? { error: outcome } : undefined)
    if (hook !== undefined) this.#hookEnded(type.name, hook, turn)
    if (!isError) return

    if (turn.firesAlarm) this.#alarmFailed(address, record.alarmFailures, outcome)
    if (hook !== undefined || LOGGED_TURNS.includes(turn.label)) this.failed(address, hook ?? turn.label, outcome)
    // The error of a canceled call may only result from the cancellation.
    else if (turn instanceof CallTurn && !turn.call.isCanceled && !CONNECTION_METHODS.has(turn.name)) {
      this.#environment.exceptions?.report(`${type.name}.${turn.name}`, outcome)
    }
  }

  /** Logs an error that may have no caller to receive it. */
  failed(address: string, what: string, error: unknown): void {
    // Closing a node fails the calls and reads of all running code, which says nothing about that code.
    if (this.#environment.node.closed) return
    if (typeof error === 'object' && error !== null) {
      if (what === EXCLUSIVE) this.#exclusiveErrors.add(error)
      else if (this.#exclusiveErrors.delete(error)) return
    }
    const kind = `${what} ${errorOrigin(error)}`
    this.#log('error', address, kind, LOG_INTERVAL_MS, `${what} failed: ${errorMessageWithName(error)}`, { err: error })
  }

  /** Reports background work that a committed turn has queued, and that has not finished. */
  workLost(address: string, work: string, outcome: string): void {
    this.#log('warn', address, work, LOG_INTERVAL_MS, `${work} ${outcome}`)
  }

  /** Reports a mistake in a class's code, once for each `kind`. See `mistakes.ts`. */
  warnOnce(address: string, message: string, kind = message): void {
    this.#log('warn', address, kind, Number.POSITIVE_INFINITY, message)
  }

  /** Reports a class whose starts all fail or, while other ids start, the actors that cannot. */
  started(address: string, failure: { readonly error: unknown } | undefined): void {
    const { node, types } = this.#environment
    const { conditions } = node
    const [whole, one] = [`actor class ${splitAddress(address)[0]}`, `actor ${address}`]

    if (failure === undefined || isRegisteredError(describeError(failure.error, {}, types))) {
      conditions.clear(FAILING_STARTS, whole)
      conditions.clear(FAILING_ACTOR_START, one)
    } else if (recordFailedStart(conditions, whole, failure.error)) conditions.clear(FAILING_ACTOR_START, one)
    else recordFailedStart(conditions, one, failure.error, FAILING_ACTOR_START)
  }

  /** Called periodically while a turn is stuck. */
  stuck(address: string, turn: Turn, reason: string): void {
    if (turn.state !== 'stuck') this.#log('warn', address, `stuck ${turn.label}`, LOG_INTERVAL_MS, reason)
    this.#environment.node.conditions.report({
      kind: STUCK_ACTOR,
      subject: address,
      message: `actor ${address} is stuck in ${turn.label}()`,
      reason,
      advice: 'Move slow work to runInBackground(), or set `turnTimeout`. node.stopActor() frees the actor now.',
      age: this.#environment.clock.now() - turn.startedAt,
      after: 0,
    })
  }

  unstuck(address: string): void {
    this.#environment.node.conditions.clear(STUCK_ACTOR, address)
  }

  /** Called for each call that is rejected. */
  overloaded(address: string, reason: string): void {
    this.#log('warn', address, 'overload', OVERLOAD_LOG_INTERVAL_MS, `${reason}, so it rejects calls`)
    this.#environment.node.conditions.report({
      kind: 'overloaded-actor',
      subject: address,
      message: `actor ${address} is overloaded and rejects calls`,
      advice: OVERLOAD_ADVICE,
      ttl: OVERLOAD_TTL_MS,
    })
  }

  /** Reports an actor whose calls keep arriving faster than it finishes them. Called before a turn joins the mailbox. */
  admitted(actor: ObservedActor, turn: Turn): void {
    const mailbox = actor.mailbox.turns
    if (mailbox.length < BACKLOG.calls) return

    const { address, runner, type } = actor
    const { running } = runner
    const { clock, node } = this.#environment
    const now = clock.now()
    turn.queuedAt = now
    const waitedMs = now - (mailbox[0]?.queuedAt ?? now)
    // If one turn explains the wait, the actor is stuck rather than overloaded.
    if (waitedMs < BACKLOG.waitMs || running === undefined || now - running.startedAt > waitedMs / 2) return
    if (now - (this.#backlogReportedAt.get(actor) ?? Number.NEGATIVE_INFINITY) < BACKLOG_REPORT_INTERVAL_MS) return

    this.#backlogReportedAt.set(actor, now)
    node.conditions.report({
      kind: 'backlogged-actor',
      about: [address, type.name],
      subject: address,
      message: `actor ${address} is overloaded`,
      reason: `${mailbox.length} calls are queued, and wait ${Math.round(waitedMs / 1000)} s`,
      advice: `An actor runs one call at a time. ${OVERLOAD_ADVICE}`,
      ttl: OVERLOAD_TTL_MS,
    })
  }

  /** Reports a connection hook that fails in all actors of its class. */
  #hookEnded(className: string, hook: string, { isError, outcome: error }: Turn): void {
    if (!isError && this.#hookFailures.size === 0) return
    const subject = `${className}.${hook}()`
    if (!isError) return this.#hookFailures.get(subject)?.end()

    const { clock, node, types } = this.#environment
    // Throwing from onConnect() is how an actor turns a client away, so only programming errors count there.
    const isBug = error instanceof TypeError || error instanceof ReferenceError
    if ((hook === 'onConnect' && !isBug) || isRegisteredError(describeError(error, {}, types))) return

    const message = `${subject} fails every time`
    const advice = 'Fix the error that the hook throws. The stack trace is in the node log.'
    const create = () => new FailureStreak(node.conditions, { kind: 'failing-hook', subject, message, advice })
    getOrAdd(this.#hookFailures, subject, create).failed(error, clock.now())
  }

  #alarmFailed(address: string, attempt: number, error: unknown): void {
    if (attempt < MIN_REPORTED_ALARM_FAILURES) return
    this.#environment.node.conditions.report({
      kind: FAILING_ALARM,
      subject: address,
      message: `the alarm of actor ${address} keeps failing`,
      reason: `attempt ${attempt}`,
      error,
      advice: 'Fix the error that onAlarm() throws. The stack trace is in the node log.',
      after: 0,
      ttl: FAILING_ALARM_TTL_MS,
    })
  }

  alarmCrashed(address: string, crashes: number, delayMs: number): void {
    this.crashed(address, 'onAlarm()', delayMs)
    this.#environment.node.conditions.report({
      kind: FAILING_ALARM,
      subject: address,
      message: `the alarm of actor ${address} may be crashing its hosts`,
      reason: `${crashes} hosts were lost while it was due`,
      advice: 'Find out why those processes exited or froze. Fix onAlarm(), or cancel the alarm.',
      after: 0,
      ttl: delayMs + FAILING_ALARM_TTL_MS,
    })
  }

  alarmRecovered(address: string): void {
    this.#environment.node.conditions.clear(FAILING_ALARM, address)
  }

  deleted(address: string): void {
    this.tasks.endedBefore(address, Number.POSITIVE_INFINITY)
    this.tasks.unknown(address)
  }

  crashed(address: string, what: string, delayMs: number): void {
    const message = `${what} may crash its process: its host was lost while it ran, and not for the first time`
    const outlook = `The next attempt is in ${Math.round(delayMs / 1000)} s`
    this.#log('error', address, `crash ${what}`, LOG_INTERVAL_MS, `${message}. ${outlook}`)
  }

  taskUnknown(address: string, name: string, waitedMs = 0): void {
    this.tasks.unknown(address, name, 'no host defines it', waitedMs)
    const message = `the class defines no task ${name} on any host, so the task waits`
    const advice = 'To discard such tasks, define it with an empty function'
    this.#log('warn', address, `unknown ${name}`, UNKNOWN_TASK_LOG_INTERVAL_MS, `${message}. ${advice}`)
  }

  #log(level: 'warn' | 'error', address: string, kind: string, intervalMs: number, message: string, data = {}): void {
    const { clock, logger } = this.#environment
    const [className, id] = splitAddress(address)
    const key = `${className} ${level} ${kind}`
    if (!this.#logThrottle.every(intervalMs, clock.now(), key)) return
    logger[level]({ ...data, actor: className, id }, `actor ${address}: ${message}`)
  }
}
