import { bindContext, captureContext, withoutContext } from '../base/async-context.ts'
import { TsunagiError } from '../base/errors.ts'
import { isPromiseLike } from '../base/promise-like.ts'
import { describeError } from '../calls/errors.ts'
import { discardResult, isAsyncIterable } from '../calls/streams.ts'
import { decodeValue, encodeValue } from '../calls/wire.ts'
import type { Version } from '../engine/version.ts'
import { toFencingToken } from '../engine/version.ts'
import type { EncodedTerm } from '../term/encoder.ts'
import type { Term } from '../term/index.ts'
import { isPlainObject } from '../term/type-guards.ts'
import { type ActorContext, type ActorNode, createActor } from './actor.ts'
import type { HostEnvironment } from './environment.ts'
import type { HostedActor, HostedClass } from './hosted-class.ts'
import { Lifetime } from './lifetime.ts'
import { AGAIN, INTERRUPTED, REJECTED, REPEATED, refusalWithError, splitAddress, WAKE_METHOD } from './protocol.ts'
import type { ActorRecord } from './record.ts'
import { REPLY_TTL_MS } from './reply-cache.ts'
import { snapshotState } from './snapshot.ts'
import { CallTurn, currentTurn, LocalTurn, runInTurn, stoppedError, type Turn } from './turn.ts'

const START = 'onStart'
const STOP = 'onStop'
const NO_STATE = snapshotState(undefined)

/** The host of an {@link Activation}. */
export interface ActivationHost {
  readonly environment: HostEnvironment
  /** Returns the current time. */
  turnFinished(activation: Activation, turn: Turn): number
  remove(activation: Activation, hasStarted: boolean): void
  /** Logs an error that may have no caller to receive it. */
  logFailure(address: string, what: string, error: unknown): void
}

/**
 * One instance of an actor, from its first call until it stops. It runs one turn at a time. The next turn starts
 * without waiting for the previous commit, but every outcome waits for the commits of all turns up to its own.
 */
export class Activation implements ActorContext {
  readonly address: string
  readonly type: HostedClass
  fence = 0
  alarm: number | null = null
  mailbox: Turn[] = []
  running: Turn | undefined
  readonly #host: ActivationHost
  #phase: 'claiming' | 'running' | 'stopping' | 'stopped' = 'claiming'
  /** Set by {@link Activation.start}, before any turn runs. */
  #record!: ActorRecord
  #actor: HostedActor | undefined
  /** The state after the last successful turn. */
  #snapshot: EncodedTerm = NO_STATE
  #lifetime: Lifetime | undefined
  #isDeleted = false
  #usedAt = 0
  #refreshedAt = 0

  constructor(host: ActivationHost, type: HostedClass, address: string) {
    this.#host = host
    this.type = type
    this.address = address
  }

  get isStopped(): boolean {
    return this.#phase === 'stopped'
  }

  /** Whether the actor can be dropped without running or committing anything. */
  get isAtRest(): boolean {
    const needsCleanup = this.type.hasStopHook || this.#lifetime !== undefined
    return this.#phase === 'running' && this.#isIdle && !needsCleanup && this.#record.isCommitted
  }

  get #isIdle(): boolean {
    return this.running === undefined && this.mailbox.length === 0 && this.#lifetime?.isBusy !== true
  }

  // The actor's context

  get id(): string {
    return splitAddress(this.address)[1]
  }

  get node(): ActorNode {
    return this.#host.environment.node
  }

  get signal(): AbortSignal {
    return this.#ensureLifetime().signal
  }

  setAlarm(time: number | null): void {
    if (this.turn !== undefined) this.alarm = time
    else void this.runExclusive(() => this.setAlarm(time))
  }

  deleteSelf(): void {
    if (this.turn !== undefined) this.turn.deletesActor = true
    else void this.runExclusive(() => this.deleteSelf())
  }

  runExclusive<T>(work: () => T): Promise<Awaited<T>> {
    const turn = new LocalTurn('runExclusive', this.address, work, captureContext())
    this.enqueue(turn)
    return turn.result as Promise<Awaited<T>>
  }

  runInBackground(work: (signal: AbortSignal) => unknown): AbortController {
    const controller = new AbortController()
    const start = (): void => {
      this.#ensureLifetime()
        .run(work, controller)
        .catch((error: unknown) => this.#host.logFailure(this.address, 'background work', error))
    }

    const { turn } = this
    if (turn === undefined) start()
    else turn.addEffect({ committed: bindContext(start) })
    return controller
  }

  waitForState(condition: () => boolean, signal: AbortSignal | undefined): Promise<void> {
    return this.#ensureLifetime().waitFor(condition, signal)
  }

  /** The running turn, if the calling code is a part of it. */
  get turn(): Turn | undefined {
    const { running } = this
    return running?.isUntracked || running === currentTurn() ? running : undefined
  }

  #ensureLifetime(): Lifetime {
    this.#lifetime ??= new Lifetime(this.address)
    if (this.isStopped || this.running?.name === STOP) this.#lifetime.stop()
    return this.#lifetime
  }

  // Starting and stopping

  /** Starts the actor. Its host has just committed the claim in `record`. */
  start(record: ActorRecord): void {
    this.#record = record
    this.#phase = 'running'
    this.#refreshedAt = this.#host.environment.clock.now()
    this.fence = toFencingToken(record.version as Version)
    this.alarm = record.alarm

    const turn = new LocalTurn(START, this.address, () => this.#construct().onStart())
    turn.result.catch(() => {})
    this.mailbox = [turn, ...this.mailbox]
    this.#drain()
  }

  #construct(): HostedActor {
    const actor = createActor(this.type.Class, this) as unknown as HostedActor
    if (this.#record.state !== undefined) {
      const stored = decodeValue(this.#record.state.bytes)
      actor.state = isPlainObject(stored) && isPlainObject(actor.state) ? { ...actor.state, ...stored } : stored
    }
    this.#snapshot = snapshotState(actor.state, this.#record.state ?? NO_STATE)
    this.#actor = actor
    return actor
  }

  /** Stops gracefully: the running turn finishes, `onStop` runs, and the claim is released. Queued calls move on. */
  stop(): void {
    if (this.#phase === 'claiming') return this.abort()
    if (this.#phase !== 'running') return
    this.#phase = 'stopping'

    const turn = new LocalTurn(STOP, this.address, () => {
      this.#lifetime?.stop()
      return this.#actor?.onStop()
    })
    turn.result.catch(() => {})

    const queued = this.mailbox
    const stillRuns = (each: Turn): boolean => each instanceof LocalTurn && !this.#isDeleted
    this.mailbox = [...queued.filter(stillRuns), turn]
    for (const each of queued) if (!stillRuns(each)) each.refuse(AGAIN)
    this.#drain()
  }

  /** Stops immediately, and discards uncommitted changes. Queued calls are refused with `reason`. */
  abort(reason: Term = AGAIN): void {
    if (this.isStopped) return
    const wasClaiming = this.#phase === 'claiming'
    this.#phase = 'stopped'
    this.#host.remove(this, !wasClaiming)

    if (!wasClaiming) this.#record.close()
    this.running?.abandoned(undefined)
    this.#lifetime?.stop()
    for (const turn of this.mailbox.splice(0)) turn.refuse(reason)
  }

  /** Called periodically. `now` is on the monotonic clock. */
  sweep(now: number, wallTime: number): void {
    if (this.#phase !== 'running') return
    this.#record.replies.expire(wallTime)

    if (this.mailbox.length > 0) this.#dropCanceledCalls()
    if (!this.#isIdle) this.#usedAt = now
    else if (now - this.#usedAt >= this.type.idleTimeout) return this.stop()

    if (this.#record.expires && now - this.#refreshedAt >= REPLY_TTL_MS / 2) {
      this.#refreshedAt = now
      this.#record.save()
    }
  }

  /** Behind a method that hangs, calls that have timed out would use up their node's `limits.spawnedPerPeer`. */
  #dropCanceledCalls(): void {
    const isCanceled = (turn: Turn): boolean => turn instanceof CallTurn && turn.call.isCanceled
    const canceled = this.mailbox.filter(isCanceled)
    this.mailbox = this.mailbox.filter((turn) => !isCanceled(turn))
    for (const turn of canceled) turn.refuse(AGAIN)
  }

  #release(): void {
    this.#record.owner = null
    this.#record.save()
    this.#record.afterCommit({ committed: () => this.abort(), abandoned: () => {} })
  }

  // Turns

  enqueue(turn: Turn): void {
    if (this.#phase === 'stopping' || this.isStopped) return turn.refuse(AGAIN)

    const { actorMailbox } = this.#host.environment.limits
    if (this.mailbox.length >= actorMailbox) {
      const message = `the actor ${this.address} has ${actorMailbox} calls waiting (limits.actorMailbox)`
      if (turn instanceof CallTurn) return turn.refuse(refusalWithError(REJECTED, 'ERR_LIMIT', message))
      return turn.abandoned(new TsunagiError('ERR_LIMIT', message))
    }

    if (turn instanceof CallTurn && this.mailbox.length >= this.type.queue && this.#isOverloaded()) {
      const message = `the actor ${this.address} is overloaded: its queue of ${this.type.queue} calls is full`
      return turn.refuse(refusalWithError(REJECTED, 'ERR_OVERLOADED', message))
    }

    const isFree = this.#phase === 'running' && this.running === undefined
    if (isFree && this.mailbox.length === 0) this.#take(turn)
    else this.mailbox.push(turn)
    if (isFree) this.#drain()
  }

  #isOverloaded(): boolean {
    this.#dropCanceledCalls()
    return this.mailbox.length + (this.running === undefined ? 0 : 1) > this.type.queue
  }

  #drain(): void {
    if (this.mailbox.length === 0) return
    while (this.running === undefined && this.mailbox.length > 0) this.#take(this.mailbox.shift() as Turn)
    // An emptied array keeps its capacity, which adds up over many actors.
    if (this.mailbox.length === 0) this.mailbox = []
  }

  #take(turn: Turn): void {
    const { environment } = this.#host
    turn.startedAt = environment.clock.now()

    // A turn that only reads commits nothing, so only the lock shows that no other host has changed the state.
    if (environment.hostLock(turn.startedAt) !== this.#record.owner) {
      turn.refuse(AGAIN)
      this.abort()
    } else if (!(turn instanceof CallTurn) || this.#admit(turn)) this.#run(turn as CallTurn | LocalTurn)
  }

  /** Returns whether a call must run. Otherwise it has been refused, or given the reply from its earlier run. */
  #admit(turn: CallTurn): boolean {
    const verdict = turn.call.isAbandoned(turn.startedAt) ? 'out-of-order' : this.#record.replies.check(turn.header)
    if (verdict === 'run') return true

    if (verdict === 'out-of-order') turn.refuse(AGAIN)
    else {
      turn.isError = verdict[1]
      turn.outcome = verdict[2]
      this.#record.afterCommit(turn)
    }
    return false
  }

  #run(turn: CallTurn | LocalTurn): void {
    this.running = turn

    let result: unknown
    try {
      const { isAsync } = this.type
      if (turn instanceof LocalTurn) result = turn.inContext(() => runInTurn(turn, isAsync, turn.work))
      else result = withoutContext(() => runInTurn(turn, isAsync, () => this.#invoke(turn)))
    } catch (error) {
      return this.#finish(turn, true, error)
    }
    if (!isPromiseLike(result)) return this.#finish(turn, false, result)

    turn.isUntracked = !this.type.isAsync
    this.type.isAsync = true
    const resume = (isError: boolean) => (outcome: unknown) => {
      this.#finish(turn, isError, outcome)
      this.#drain()
    }
    Promise.resolve(result).then(resume(false), resume(true))
  }

  #invoke({ call }: CallTurn): unknown {
    const actor = this.#actor as HostedActor
    if (call.method !== WAKE_METHOD) return call.run(this.type.methods, actor)
    if (this.alarm === null || this.alarm > this.#host.environment.wallClock()) return this.#record.repairAlarm()

    this.alarm = null
    const result = actor.onAlarm()
    return isPromiseLike(result) ? result.then(() => {}) : undefined
  }

  #finish(turn: Turn, isError: boolean, outcome: unknown): void {
    turn.isFinished = true
    if (this.isStopped) return turn instanceof CallTurn ? discardResult(outcome) : undefined

    turn.isError = isError
    turn.outcome = outcome
    const isChange = this.#keepChanges(turn)
    if (turn.isError) this.#rollBack(turn)

    this.running = undefined
    this.#usedAt = this.#host.turnFinished(this, turn)
    if (turn instanceof CallTurn) this.#saveReply(turn, isChange)
    else this.#record.afterCommit(turn)

    if (turn instanceof LocalTurn && turn.name === START) this.#started(turn)
    if (turn instanceof LocalTurn && turn.name === STOP) this.#release()
    if (isChange) this.#lifetime?.changes.call()
    if (this.#isDeleted) this.stop()
  }

  /**
   * Snapshots the result and the state after a successful turn, and schedules a commit if anything has changed. If
   * either cannot be encoded, the turn fails instead. Returns whether anything has changed.
   */
  #keepChanges(turn: Turn): boolean {
    if (turn.isError || this.#isDeleted) return false

    let state = this.#snapshot
    try {
      if (turn instanceof CallTurn) turn.outcome = snapshotResult(turn.outcome)
      if (!this.#isReadOnly(turn) && !turn.deletesActor) state = this.#encodeWithinLimit()
    } catch (error) {
      if (turn instanceof CallTurn) discardResult(turn.outcome)
      turn.isError = true
      turn.outcome = error
      return false
    }

    let hasWrites = false
    if (turn.effects !== undefined) for (const effect of turn.effects) if (effect.keep?.()) hasWrites = true

    const record = this.#record
    if (turn.deletesActor) {
      this.#isDeleted = true
      record.state = undefined
      this.alarm = null
    } else if (state !== this.#snapshot) {
      this.#snapshot = state
      record.state = state
    } else if (this.alarm === record.alarm && !hasWrites) return false

    record.alarm = this.alarm
    record.save()
    return true
  }

  /** Returns the current snapshot if the state is unchanged. */
  #encodeWithinLimit(): EncodedTerm {
    const state = snapshotState(this.#actor?.state, this.#snapshot)
    if (state === this.#snapshot) return state

    // A state that is over a lowered limit may still shrink.
    const { length } = state.bytes
    const { actorStateBytes } = this.#host.environment.limits
    if (length <= actorStateBytes || length < this.#snapshot.bytes.length) return state
    const message = `the state of ${this.address} would have ${length} bytes, and the limit is ${actorStateBytes}`
    throw new TsunagiError('ERR_LIMIT', `${message} (limits.actorStateBytes)`)
  }

  #isReadOnly(turn: Turn): boolean {
    return turn instanceof CallTurn && this.type.readOnly.has(turn.name)
  }

  #rollBack(turn: Turn): void {
    for (const effect of turn.effects?.toReversed() ?? []) effect.rollBack?.()
    this.alarm = this.#record.alarm
    if (this.#actor !== undefined && !this.#isReadOnly(turn) && !hasState(this.#actor, this.#snapshot)) {
      this.#actor.state = decodeValue(this.#snapshot.bytes)
    }

    // A hook may have no caller that would see its error.
    const hook = turn.name === WAKE_METHOD ? 'onAlarm' : turn.name
    if (hook === 'onAlarm' || hook === START || hook === STOP) this.#host.logFailure(this.address, hook, turn.outcome)
  }

  #saveReply(turn: CallTurn, isChange: boolean): void {
    // A caller cancels an attempt before it sends the call again, so the cancellation must not become the reply.
    if (turn.isError && turn.call.isCanceled) return turn.refuse(INTERRUPTED)

    const record = this.#record
    const now = this.#host.environment.wallClock()
    if (turn.isError) turn.outcome = describeError(turn.outcome, this.type.errors)

    // A delayed earlier attempt must not run later, even if this attempt has changed nothing.
    const isStored = isChange || (turn.header.flags & REPEATED) !== 0
    if (isStored) record.save()

    if (isAsyncIterable(turn.outcome)) {
      turn.outcome = this.#ensureLifetime().guardStream(turn.outcome, record)
      // A stream cannot be repeated.
      record.replies.add(turn.header, true, describeError(stoppedError(this.address)), isStored, now)
    } else record.replies.add(turn.header, turn.isError, turn.outcome as Term, isStored, now)
    record.afterCommit(turn)
  }

  /** After a failed start, the waiting calls fail, and the claim is released so that another host can try. */
  #started({ isError, outcome }: Turn): void {
    this.#host.environment.started(this.type.name, isError ? { error: outcome } : undefined)
    if (!isError) return

    this.#phase = 'stopping'
    this.#lifetime?.stop()
    const description = describeError(outcome, this.type.errors)
    for (const turn of this.mailbox.splice(0)) {
      if (!(turn instanceof CallTurn)) turn.refuse(AGAIN)
      else if (typeof this.#record.replies.check(turn.header) === 'string') turn.call.failAs(description)
      else this.#admit(turn)
    }
    this.#release()
  }
}

/** Whether a failed turn has left the state alone. If so, the object is kept, because the actor may refer to its parts. */
function hasState(actor: HostedActor, snapshot: EncodedTerm): boolean {
  try {
    return snapshotState(actor.state, snapshot) === snapshot
  } catch {
    return false
  }
}

/** A result may be a part of the state, which later turns can change before the reply is sent. @throws EncodeError */
function snapshotResult(result: unknown): unknown {
  const isImmutable = result === undefined || typeof result === 'number' || typeof result === 'string'
  return isImmutable || isAsyncIterable(result) ? result : encodeValue(result)
}
