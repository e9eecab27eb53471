import { AsyncLocalStorage } from 'node:async_hooks'
import { type RunInContext, withoutContext } from '../../base/async-context.ts'
import type { Timer } from '../../base/clock.ts'
import { TsunagiError } from '../../base/errors.ts'
import { deferred } from '../../base/wait.ts'
import type { ErrorDetails } from '../../calls/protocol/errors.ts'
import type { IncomingCall } from '../../calls/provider/incoming.ts'
import { discardResult } from '../../calls/streams/streams.ts'
import type { Term } from '../../erlang/term/index.ts'
import type { BackgroundRun } from '../api/background-run.ts'
import {
  type CallHeader,
  DELETE_METHOD,
  INTERRUPTED,
  REJECTED,
  refusalWithError,
  STOP_METHOD,
  WAKE_METHOD,
} from '../protocol/wire.ts'
import type { CommitWaiter } from '../records/record.ts'
import type { CommittedStream } from './committed-stream.ts'

/** The names of the turns for two hooks, and for `runExclusive`. */
export const START = 'onStart'
export const STOP = 'onStop'
export const EXCLUSIVE = 'runExclusive'
/** The name of the turn in which an actor decides whether to stop for a move. */
export const MOVE = '(move)'

/** The part of an incoming typed call that actors use. */
export type Invocation = Pick<
  IncomingCall,
  | 'caller'
  | 'target'
  | 'method'
  | 'args'
  | 'isCanceled'
  | 'isAbandoned'
  | 'run'
  | 'reply'
  | 'failAs'
  | 'refuse'
  | 'explainDelay'
> &
  Partial<Pick<IncomingCall, 'stats' | 'remainingMs' | 'isWithdrawn'>>

/** An unanswered call that a turn has made to an actor. */
export interface AwaitedCall {
  readonly address: string
  readonly number: number
  /** The node of the attempt in flight. */
  readonly host: string | undefined
}

/** Something that a turn has done, and that must share the turn's fate. Its methods must not throw. */
export interface TurnEffect {
  /** The turn has succeeded, and the next one has not started. Returns whether the record must be committed. */
  keep?(): boolean
  /** The turn has failed, and the next one has not started. */
  rollBack?(): void
  /** All effects have been kept or rolled back, and the next turn has not started. May run the application's code. */
  ended?(): void
  /** The turn and all earlier ones are committed. It is not called if the actor stops first. */
  committed?(): void
}

/**
 * - `queued`: the turn has not started. A turn that is refused stays in this state.
 * - `shed`: its call was rejected under overload. It stays in the mailbox to mark its place among its caller's calls.
 * - `running`: it is its actor's `running` turn, and `startedAt` is set.
 * - `stuck`: it is still running after `STUCK_TURN_MS`, and has been reported.
 * - `succeeded`, `failed`: `outcome` is its result or its error, and waits for the commit. A success turns into a
 *   failure if it cannot be encoded. A repeated call gets here without running.
 */
type TurnState = 'queued' | 'shed' | 'running' | 'stuck' | 'succeeded' | 'failed'

/** One period in which an actor runs a method, a hook or an exclusive function, and nothing else. */
export abstract class Turn implements CommitWaiter {
  /** The name of the method or hook. */
  readonly name: string
  /** When the turn was queued. Set for all queued calls, and for other turns that join a long queue. */
  queuedAt: number | undefined
  startedAt = 0
  state: TurnState = 'queued'
  /** If the turn succeeds, its commit deletes the actor. */
  deletesActor = false
  /** The turn runs `onAlarm`, so its outcome decides whether the alarm is retried. */
  firesAlarm = false
  /** The connection hook that the turn runs. */
  hook: string | undefined
  /** For an exclusive function: the run of a background task that has queued it. */
  queuedBy: BackgroundRun | undefined
  /** The method is known to be slow, and the event loop has not advanced since it started. */
  isBlocking = false
  /** The turn runs a `readOnly` method, so it fails if it changes anything that is stored. */
  isReadOnly = false
  /** A function that the turn has called, and whose result may need a later turn. */
  mayAwait: 'runExclusive' | 'waitForState' | undefined
  /** Enforces `turnTimeout`. */
  timer: Timer | undefined
  /** The turn has returned a promise unexpectedly, so {@link currentTurn} does not follow it. */
  isUntracked = false
  /** The actor's address, once the turn has been rolled back. */
  failedIn: string | undefined
  /** The stream that the method has returned. Its source runs after the turn, but in the turn's async context. */
  stream: CommittedStream | undefined
  /** The result or, with `isError`, what was thrown. */
  outcome: unknown
  awaited: Set<AwaitedCall> | undefined
  effects: TurnEffect[] | undefined

  constructor(name: string) {
    this.name = name
  }

  get isFinished(): boolean {
    return this.state === 'succeeded' || this.state === 'failed'
  }

  get isError(): boolean {
    return this.state === 'failed'
  }

  /** Whether the turn is a call that stops or deletes the actor. It runs none of the actor's code. */
  get isStopRequest(): boolean {
    return this.name === STOP_METHOD || this.name === DELETE_METHOD
  }

  finish(isError: boolean, outcome: unknown): void {
    this.state = isError ? 'failed' : 'succeeded'
    this.outcome = outcome
  }

  /** The name that the application knows the turn by. */
  get label(): string {
    return this.name === WAKE_METHOD ? 'onAlarm' : this.name
  }

  describeDelay(now: number): string {
    const delay = `${this.label}() has been running for ${Math.round((now - this.startedAt) / 100) / 10} s`
    if (this.mayAwait === undefined) return delay
    return `${delay}, and may be waiting for its own ${this.mayAwait}(), which cannot finish before the method does`
  }

  /** Must be called before the actor's code changes anything but its state. @throws TsunagiError `ERR_UNSUPPORTED` */
  rejectIfReadOnly(change: string): void {
    if (!this.isReadOnly) return
    throw new TsunagiError('ERR_UNSUPPORTED', `${this.label}() cannot ${change}. Remove the method from readOnly`)
  }

  /** Effects are kept and committed in order, and rolled back in reverse order. */
  addEffect(effect: TurnEffect): void {
    this.effects ??= []
    this.effects.push(effect)
  }

  committed(): void {
    if (!this.isError && this.effects !== undefined) for (const effect of this.effects) effect.committed?.()
    this.deliver()
  }

  /** The turn has run, but the actor stopped before its commit was confirmed. `error`: the store rejected the commit. */
  abstract abandoned(error: TsunagiError | undefined): void

  /** The turn will not run here. `reason` is a refusal from `protocol/wire.ts`. */
  abstract refuse(reason: Term): void

  protected abstract deliver(): void
}

/** A turn for a call from a node. Its outcome is a snapshot, and an error is in its described form. */
export class CallTurn extends Turn {
  readonly call: Invocation
  header: CallHeader
  /** The estimated size of the arguments, if the call waits behind others. */
  bytes = 0
  readonly #errors: ErrorDetails

  /** @param errors what the caller learns about an error that ends a stream */
  constructor(call: Invocation, header: CallHeader, errors: ErrorDetails) {
    super(call.method)
    this.call = call
    this.header = header
    this.#errors = errors
  }

  abandoned(error: TsunagiError | undefined): void {
    this.refuse(error === undefined ? INTERRUPTED : refusalWithError(REJECTED, error.code, error.message))
  }

  refuse(reason: Term): void {
    discardResult(this.outcome)
    if (this.state !== 'shed') this.call.refuse(reason)
  }

  protected deliver(): void {
    if (this.isError) this.call.failAs(this.outcome as Term)
    else this.call.reply(this.outcome, this.#errors)
  }
}

/** A turn for a hook or an exclusive function. */
export class LocalTurn extends Turn {
  readonly work: () => unknown
  readonly inContext: RunInContext
  readonly #address: string
  readonly #result = deferred<unknown>()

  constructor(name: string, address: string, work: () => unknown, inContext: RunInContext = withoutContext) {
    super(name)
    this.work = work
    this.inContext = inContext
    this.#address = address
    // Many turns have nobody to await them, as when a timer calls `runExclusive`. Their failures are logged, and an
    // unhandled rejection would crash each host in turn.
    this.result.catch(() => {})
  }

  get result(): Promise<unknown> {
    return this.#result.promise
  }

  abandoned(error?: TsunagiError): void {
    this.#result.reject(error ?? stoppedError(this.#address))
  }

  refuse(): void {
    this.abandoned()
  }

  protected deliver(): void {
    if (this.isError) this.#result.reject(this.outcome)
    else this.#result.resolve(this.outcome)
  }
}

/** A turn for a task. Their number is bounded, so they need no room in the mailbox. */
export class TaskTurn extends LocalTurn {}

/** A turn in which a host fires an alarm without a call. If the actor cannot run it there, the host calls the actor. */
export class WakeTurn extends LocalTurn {
  readonly #call: () => Promise<unknown>

  constructor(address: string, work: () => unknown, call: (address: string) => Promise<unknown>) {
    super(WAKE_METHOD, address, work)
    this.#call = () => call(address)
  }

  override refuse(): void {
    this.outcome = this.#call()
    this.deliver()
  }
}

export function stoppedError(address: string): TsunagiError {
  return new TsunagiError('ERR_ACTOR_STOPPED', `the actor ${address} has stopped or moved to another host`)
}

// Before Node.js 24, `AsyncLocalStorage` slows down every promise in the process, so synchronous code avoids it.
const asyncTurn = new AsyncLocalStorage<Turn | undefined>()
let syncTurn: Turn | undefined

/** The turn that has started the running code, even if that turn has finished. */
export function originTurn(): Turn | undefined {
  return syncTurn ?? asyncTurn.getStore()
}

/** The unfinished turn that the running code belongs to. */
export function currentTurn(): Turn | undefined {
  const turn = originTurn()
  return turn?.isFinished === false ? turn : undefined
}

/** Whether the running code has outlived a failed turn of this actor, as a branch of `Promise.all` can. */
export function isFromFailedTurn(address: string): boolean {
  return originTurn()?.failedIn === address
}

/** Runs `work` as a part of `turn`, or of no turn. With `isAsync`, that includes the code after an `await`. */
export function runInTurn<T>(turn: Turn | undefined, isAsync: boolean, work: () => T): T {
  const outer = syncTurn
  syncTurn = turn
  try {
    return isAsync || asyncTurn.getStore() !== undefined ? asyncTurn.run(turn, work) : work()
  } finally {
    syncTurn = outer
  }
}

/** Binds a function to the current turn. */
export function keepTurn<T>(work: () => T): () => T {
  const turn = currentTurn()
  return () => (currentTurn() === turn ? work() : runInTurn(turn, true, work))
}
