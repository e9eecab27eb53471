import { captureContext, withoutContext } from '../base/async-context.ts'
import { hasCode, TsunagiError } from '../base/errors.ts'
import { isPromiseLike } from '../base/promise-like.ts'
import { encodeStoredResult } from '../calls/call-values.ts'
import { describeError } from '../calls/errors.ts'
import { discardResult, isAsyncIterable } from '../calls/streams.ts'
import type { EncodedTerm } from '../erlang/term/encoder.ts'
import type { Term } from '../erlang/term/index.ts'
import type { Version } from '../store/engine/version.ts'
import { toFencingToken } from '../store/engine/version.ts'
import { type ActorContext, type ActorNode, createActor } from './actor.ts'
import {
  admit,
  dropCanceledCalls,
  isConnectionEvent,
  isGivenUp,
  isStopRequest,
  needsInstance,
  shedLateCalls,
} from './admission.ts'
import { type BackgroundHost, BackgroundWork } from './background.ts'
import { CLEANUP, Connections } from './connections/connections.ts'
import type { HostEnvironment } from './environment.ts'
import type { HostedActor, HostedClass } from './hosted-class.ts'
import { ActorLifetime } from './lifetime.ts'
import { AGAIN, DELETE_METHOD, INTERRUPTED, REPEATED, STUCK_TURN_MS, splitAddress, WAKE_METHOD } from './protocol.ts'
import type { ActorRecord } from './record.ts'
import { isLargeOutcome, REPLY_TTL_MS } from './reply-cache.ts'
import { ActorState } from './state.ts'
import { HostedStorage } from './storage.ts'
import { HostedTasks } from './tasks/hosted-tasks.ts'
import { CallTurn, currentTurn, EXCLUSIVE, LocalTurn, runInTurn, START, STOP, stoppedError, type Turn } from './turn.ts'

/** These turns may have no caller that would see their error. */
const LOGGED_TURNS = ['onAlarm', START, STOP, EXCLUSIVE]

/** The host of an {@link Activation}. */
export interface ActivationHost extends BackgroundHost {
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
  /** While the actor stops: calls from other turns that wait for the running turn, so that probes can follow them. */
  parked: CallTurn[] | undefined
  connections: Connections | undefined
  readonly #host: ActivationHost
  #phase: 'claiming' | 'running' | 'stopping' | 'stopped' = 'claiming'
  /** Set by {@link Activation.start}, before any turn runs. */
  #record!: ActorRecord
  #actor: HostedActor | undefined
  #state: ActorState | undefined
  #storage: HostedStorage | undefined
  #tasks: HostedTasks | undefined
  #lifetime: ActorLifetime | undefined
  /** A call that has stopped or deleted the actor. It is answered once the claim is released. */
  #stopRequest: CallTurn | undefined
  /** Turns wait, because the store has fallen behind. */
  #isPaused = false
  /**
   * The actor has no data, and no turn has needed an instance yet. It may have been deleted, so a late wake-up, a close
   * event or a repeated call must not run `onStart`, which could store it again.
   */
  #isDormant = false
  #isDeleted = false
  #hasIdledOut = false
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

  get isRunning(): boolean {
    return this.#phase === 'running'
  }

  /** Whether `onStart` has succeeded. */
  get hasStarted(): boolean {
    return this.isRunning && this.#actor !== undefined && this.running?.name !== START
  }

  get isDeleted(): boolean {
    return this.#isDeleted
  }

  /** Whether the actor takes no more calls, but is still running a turn. */
  get isFinishing(): boolean {
    return this.#phase === 'stopping' && this.running !== undefined
  }

  /** Whether the actor can be dropped without running or committing anything. */
  get isAtRest(): boolean {
    const needsCleanup = this.type.hasStopHook || this.#lifetime !== undefined || this.connections?.isEmpty === false
    const mayBeEmpty = this.#storage?.hasDeleted === true && this.#record.state === undefined
    return this.#phase === 'running' && this.isIdle && !needsCleanup && !mayBeEmpty && this.#record.isCommitted
  }

  get isIdle(): boolean {
    const hasWork = this.#lifetime?.isBusy === true || this.#tasks?.isBusy === true
    return this.running === undefined && this.mailbox.length === 0 && !hasWork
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

  get storage(): HostedStorage {
    this.#storage ??= new HostedStorage(this, this.#record, this.#host.environment)
    return this.#storage
  }

  get tasks(): HostedTasks {
    this.#tasks ??= new HostedTasks(this, this.#host, this.#record)
    return this.#tasks
  }

  setAlarm(time: number | null): void {
    if (time !== null && this.#actor?.onAlarm === this.type.emptyAlarmHook) {
      this.#host.problems.warnOnce(this, 'alarm', 'setAlarm() has no effect, because the class has no onAlarm() method')
    }
    if (this.turn !== undefined) this.alarm = time
    else void this.runExclusive(() => this.setAlarm(time))
  }

  deleteSelf(): void {
    if (this.turn === undefined) return void this.runExclusive(() => this.deleteSelf())
    this.#tasks?.checkDeletion()
    this.turn.deletesActor = true
  }

  runExclusive<T>(work: () => T): Promise<Awaited<T>> {
    if (this.turn !== undefined) this.turn.mayAwait = 'runExclusive'
    // Background work that is still winding down has reports of its own.
    if (this.isStopped && this.#lifetime?.isBusy !== true) this.#host.problems.usedAfterStop(this)
    const turn = new LocalTurn(EXCLUSIVE, this.address, work, captureContext())
    // A failure is logged. If a timer ignores the promise, it must not end the process, and then the next host's too.
    turn.result.catch(() => {})
    this.enqueue(turn)
    return turn.result as Promise<Awaited<T>>
  }

  runInBackground(work: (signal: AbortSignal) => unknown): AbortController {
    return new BackgroundWork(this.#host, this, this.#ensureLifetime(), work, this.turn).controller
  }

  waitForState(condition: () => boolean, signal: AbortSignal | undefined): Promise<void> {
    if (this.turn !== undefined) this.turn.mayAwait = 'waitForState'
    return this.#ensureLifetime().waitFor(condition, signal)
  }

  /** The running turn, if the calling code is a part of it. */
  get turn(): Turn | undefined {
    const { running } = this
    return running?.isUntracked || running === currentTurn() ? running : undefined
  }

  #ensureLifetime(): ActorLifetime {
    this.#lifetime ??= new ActorLifetime(this.address)
    if (this.isStopped || this.running?.name === STOP) this.#lifetime.stop()
    return this.#lifetime
  }

  // Starting and stopping

  /** Reads the connections of a `ConnectedActor`, between its claim and its start. */
  loadConnections(record: ActorRecord): Promise<void> {
    this.#record = record
    this.connections = new Connections(this, this.#host, record)
    return this.connections.load()
  }

  /** Starts the actor. Its host has just committed the claim in `record`. */
  start(record: ActorRecord): void {
    this.#record = record
    this.#phase = 'running'
    this.#refreshedAt = this.#host.environment.clock.now()
    this.fence = toFencingToken(record.version as Version)
    this.alarm = record.alarm
    if (isStopRequest(this.mailbox[0])) return this.#stopWithoutHook()

    this.#isDormant = record.expires
    if (this.#isDormant) this.#drain()
    else this.runNext([this.#createStartTurn()])
  }

  #createStartTurn(): LocalTurn {
    this.#isDormant = false
    const turn = new LocalTurn(START, this.address, () => this.#construct().onStart())
    turn.result.catch(() => {})
    return turn
  }

  #construct(): HostedActor {
    const actor = createActor(this.type.Class, this) as unknown as HostedActor
    this.#state = new ActorState(this.#host, this, actor, this.#record.state)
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

  /** Stops after the queued turns, unless that would interrupt work. Resolves with whether the actor is stopping. */
  stopUnlessBusy(): Promise<boolean> {
    const turn = new LocalTurn('(move)', this.address, () => {
      const isBusy = this.#lifetime?.isBusy === true || this.mailbox.some((each) => each instanceof LocalTurn)
      if (isBusy || this.#phase !== 'running') return false
      this.stop()
      return true
    })
    this.enqueue(turn)
    return turn.result.then(Boolean, () => false)
  }

  /** Stops immediately, and discards uncommitted changes. Queued calls are refused with `reason`. */
  abort(reason: Term = AGAIN, staysStopped = false): void {
    if (this.isStopped) return
    const wasClaiming = this.#phase === 'claiming'
    this.#phase = 'stopped'
    this.#host.remove(this, !wasClaiming)

    if (!wasClaiming) this.#record.close()
    this.connections?.stopped(staysStopped)
    this.#tasks?.close()
    if (this.running === undefined) this.#state?.checkBetweenTurns(this.#host.environment.clock.now(), false)
    else this.#stopWatching(this.running)
    this.running?.abandoned(undefined)
    this.#stopRequest?.abandoned(undefined)
    this.#lifetime?.end()
    for (const turn of this.mailbox.splice(0)) turn.refuse(reason)
    this.#unpark()
  }

  /** Called periodically. `now` is on the monotonic clock. */
  sweep(now: number, wallTime: number): void {
    if (this.running !== undefined && now - this.running.startedAt >= STUCK_TURN_MS) this.#stuck(this.running, now)
    if (this.#phase !== 'running') return
    this.#record.replies.expire(wallTime)

    if (this.mailbox.length > 0) dropCanceledCalls(this)
    if (this.connections?.sweep(now) || !this.isIdle) this.#usedAt = now
    else this.#hasIdledOut = now - this.#usedAt >= this.type.idleTimeout
    if (this.#hasIdledOut) return this.stop()

    if (this.#record.expires && now - this.#refreshedAt >= REPLY_TTL_MS / 2) {
      this.#refreshedAt = now
      this.#record.save()
    }
  }

  /** Stops an instance that must not run any more code. A queued request to stop or delete it still takes effect. */
  #stopWithoutHook(reject = (turn: Turn): void => turn.refuse(AGAIN)): void {
    this.#phase = 'stopping'
    this.#state = undefined
    this.#lifetime?.stop()

    const queued = this.mailbox.splice(0)
    const request = queued.find(isStopRequest)
    for (const turn of queued) {
      if (turn === request || turn.name === CLEANUP) this.#take(turn)
      else reject(turn)
    }
    void this.#release()
  }

  #stuck(turn: Turn, now: number): void {
    if (this.#stopRequest !== undefined || this.mailbox.some(isStopRequest))
      return this.#interrupt(turn, 'a stop request')

    const reason = turn.describeDelay(now)
    this.#host.problems.stuck(this.address, turn, reason)
    turn.isStuck = true
    for (const each of [turn, ...this.mailbox]) if (each instanceof CallTurn) each.call.explainDelay(reason)
  }

  /** Fails the running turn. Its code cannot be stopped, so the instance is discarded with it. */
  #interrupt(turn: Turn, cause: string): void {
    const delay = turn.describeDelay(this.#host.environment.clock.now())
    const error = new TsunagiError('ERR_TIMEOUT', `the actor ${this.address} was aborted by ${cause}: ${delay}`)
    this.#host.logFailure(this.address, turn.label, error)
    this.#stopWatching(turn)
    this.#finish(turn, true, error)
    if (turn.name !== START && turn.name !== STOP) this.#stopWithoutHook()
  }

  #stopWatching(turn: Turn): void {
    turn.timer?.cancel()
    if (turn.isStuck) this.#host.problems.unstuck(this.address)
  }

  async #release(): Promise<void> {
    const staysStopped = this.#hasIdledOut || this.#isDeleted || this.#stopRequest !== undefined
    if (this.connections?.isEmpty === false) await this.connections.flush()
    if (this.#record.state === undefined && this.#record.storageId !== undefined) await this.storage.dropIfEmpty()
    if (this.isStopped) return

    this.#record.owner = null
    this.#record.save()
    if (this.#stopRequest !== undefined) this.#record.afterCommit(this.#stopRequest)
    this.#stopRequest = undefined
    this.#record.afterCommit({ committed: () => this.abort(AGAIN, staysStopped), abandoned: () => {} })
  }

  // Turns

  enqueue(turn: Turn): void {
    if (this.#phase === 'stopping' || this.isStopped) return turn.refuse(AGAIN)
    if (!admit(this, turn, this.#host)) return

    if (this.running?.isStuck && turn instanceof CallTurn) {
      turn.call.explainDelay(this.running.describeDelay(this.#host.environment.clock.now()))
    }

    const isFree = this.#phase === 'running' && this.running === undefined && !this.#isPaused
    if (isFree && this.mailbox.length === 0) this.#take(turn)
    else {
      if (turn instanceof CallTurn) turn.queuedAt = this.#host.environment.clock.now()
      this.mailbox.push(turn)
    }
    if (isFree) this.#drain()
  }

  #unpark(): void {
    const { parked } = this
    this.parked = undefined
    if (parked !== undefined) for (const turn of parked) turn.refuse(AGAIN)
  }

  /** Queues turns ahead of all others, unless the last turn has started. */
  runNext(turns: readonly Turn[]): void {
    if (this.#phase !== 'running' && this.mailbox.length === 0) return
    this.mailbox.unshift(...turns)
    this.#drain()
  }

  #drain(): void {
    if (this.mailbox.length === 0 && !this.#isDormant) return
    while (this.running === undefined && !this.#isPaused && this.mailbox.length > 0) {
      this.#take(this.mailbox.shift() as Turn)
    }
    // An emptied array keeps its capacity, which adds up over many actors.
    if (this.mailbox.length === 0) this.mailbox = []
    if (this.#isDormant && this.isIdle) this.stop()
  }

  #take(turn: Turn): void {
    const { environment } = this.#host
    turn.startedAt = environment.clock.now()

    // A turn that only reads commits nothing, so only the lock shows that no other host has changed the state.
    if (environment.hostLock(turn.startedAt) !== this.#record.owner) {
      turn.refuse(AGAIN)
      return this.abort()
    }
    if (turn instanceof CallTurn && turn.queuedAt !== undefined) {
      shedLateCalls(this, turn, this.#record.replies, this.#host)
      if (turn.isShed) return this.#record.replies.skip(turn.header, environment.wallClock())
    }
    if (turn instanceof CallTurn && !this.#mustRun(turn)) return

    const mustStart = this.#isDormant && needsInstance(this, turn, this.#record.wasDeleted)
    if (mustStart) this.mailbox.unshift(this.#createStartTurn(), turn)
    else this.#run(turn as CallTurn | LocalTurn)
  }

  /** Returns whether a call must run. Otherwise it has been refused, or given the reply from its earlier run. */
  #mustRun(turn: CallTurn): boolean {
    const verdict = turn.call.isAbandoned(turn.startedAt) ? 'out-of-order' : this.#record.replies.check(turn.header)
    if (verdict === 'run') return true

    if (verdict === 'out-of-order') {
      if (isGivenUp(this, turn)) this.#record.replies.skip(turn.header, this.#host.environment.wallClock())
      turn.refuse(AGAIN)
    } else {
      turn.isError = verdict[1]
      turn.outcome = verdict[2]
      // Only a commit proves that no attempt on another host has had, or will have, a different outcome.
      if (this.#record.replies.store(turn.header)) this.#record.save()
      this.#record.afterCommit(turn)
    }
    return false
  }

  #run(turn: CallTurn | LocalTurn): void {
    this.running = turn
    turn.isBlocking = this.type.times.isSlow(turn.name)
    if (turn.isBlocking) this.#host.environment.later(() => (turn.isBlocking = false))
    if (!this.#isReadOnly(turn))
      turn.isSampled = this.#state?.checkBetweenTurns(turn.startedAt, turn.name === STOP) === true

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
    const { turnTimeout } = this.type
    if (turnTimeout !== Number.POSITIVE_INFINITY) {
      turn.timer = this.#host.environment.clock.after(turnTimeout, () => this.#interrupt(turn, 'turnTimeout'))
    }

    const resume = (isError: boolean) => (outcome: unknown) => {
      if (turn.isFinished) return turn instanceof CallTurn ? discardResult(outcome) : undefined
      this.#stopWatching(turn)
      this.#finish(turn, isError, outcome)
      this.#drain()
    }
    Promise.resolve(result).then(resume(false), resume(true))
  }

  #invoke(turn: CallTurn): unknown {
    if (turn.name === WAKE_METHOD) return this.fireAlarm()
    if (isConnectionEvent(this, turn)) return this.connections?.handle(turn.call)
    if (turn.name === DELETE_METHOD) turn.deletesActor = true
    return isStopRequest(turn) ? undefined : turn.call.run(this.type.methods, this.#actor as HostedActor)
  }

  /** The work of a wake's turn. If the alarm is due, runs it and returns the next time or null. */
  fireAlarm(): unknown {
    const turn = this.running as Turn
    if (this.alarm === null || this.alarm > this.#host.environment.wallClock()) return this.#record.repairAlarm()

    this.alarm = null
    turn.firesAlarm = true
    const result = this.#actor?.onAlarm(this.#record.alarmFailures + 1)
    return isPromiseLike(result) ? result.then(() => this.alarm) : this.alarm
  }

  #finish(turn: Turn, isError: boolean, outcome: unknown): void {
    turn.isFinished = true
    if (this.isStopped) return turn instanceof CallTurn ? discardResult(outcome) : undefined

    turn.isError = isError
    turn.outcome = outcome
    const isChange = this.#keepChanges(turn)
    if (turn.isError) this.#rollBack(turn)
    this.connections?.turnEnded(turn, this.#actor)
    // The lost write stays in the old copy, where a retry would change nothing and go unnoticed.
    const hasStaleFields = !isError && turn.isError && hasCode(turn.outcome, 'ERR_ACTOR_STATE')

    this.running = undefined
    this.#unpark()
    this.#usedAt = this.#host.turnFinished(this, turn)
    if (turn instanceof CallTurn) this.#saveReply(turn, isChange)
    else this.#record.afterCommit(turn)

    if (turn instanceof LocalTurn && turn.name === START) this.#started(turn)
    if (turn instanceof LocalTurn && turn.name === STOP) void this.#release()
    if (isChange) this.#lifetime?.changes.call()
    if (this.#isDeleted || hasStaleFields || turn === this.#stopRequest) this.stop()

    const mustYield = this.type.mustYieldAfter(turn, this.#usedAt - turn.startedAt)
    if (this.#record.isBacklogged) void this.#pauseUntil(this.#record.flush())
    else if (mustYield) void this.#pauseUntil(new Promise<void>(this.#host.environment.later))
  }

  async #pauseUntil(event: Promise<unknown>): Promise<void> {
    this.#isPaused = true
    await event
    this.#isPaused = false
    this.#drain()
  }

  /**
   * Snapshots the result and the state after a successful turn, and schedules a commit if anything has changed. If
   * either cannot be encoded, the turn fails instead. Returns whether anything has changed.
   */
  #keepChanges(turn: Turn): boolean {
    if (turn.isError) return false
    if (this.#isDeleted) {
      // What `onStop` changes after a deletion is discarded, but its background work still waits for the commit.
      for (const effect of turn.effects ?? []) if (effect instanceof BackgroundWork) effect.keep()
      return false
    }

    let state: EncodedTerm | undefined
    try {
      if (turn instanceof CallTurn) turn.outcome = snapshotResult(turn, this.type.name, this.#host.environment)
      if (!this.#isReadOnly(turn) && !turn.deletesActor) state = this.#state?.encode(turn.label, turn.isSampled)
      this.connections?.prepare(turn)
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
      this.#state = undefined
      record.clear()
      this.alarm = null
    } else if (state !== undefined && this.#state?.keep(state)) {
      record.state = state
    } else if (this.alarm === record.alarm && !hasWrites && !turn.firesAlarm) return false

    if (record.alarmFailures > 0 && (turn.firesAlarm || this.alarm !== record.alarm)) {
      record.alarmFailures = 0
      this.#host.problems.alarmRecovered(this.address)
    }
    if (turn.name === START && this.#skipsDueAlarm()) this.#host.problems.alarmPostponed(this)
    record.alarm = this.alarm
    record.save()
    return true
  }

  /** Whether a due alarm has moved past the next idle stop, so that the next start will find it due again. */
  #skipsDueAlarm(): boolean {
    const now = this.#host.environment.wallClock()
    const wasDue = this.#record.alarm !== null && this.#record.alarm <= now
    return wasDue && this.alarm !== null && this.alarm - now >= this.type.idleTimeout
  }

  #isReadOnly(turn: Turn): boolean {
    return turn instanceof CallTurn && (this.type.readOnly.has(turn.name) || isStopRequest(turn))
  }

  #rollBack(turn: Turn): void {
    for (const effect of turn.effects?.toReversed() ?? []) effect.rollBack?.()
    this.alarm = this.#record.alarm
    if (!this.#isReadOnly(turn)) this.#state?.rollBack()
    if (turn.firesAlarm) {
      this.#host.problems.alarmFailed(this.address, ++this.#record.alarmFailures, turn.outcome)
      this.#record.save()
    }

    if (LOGGED_TURNS.includes(turn.label)) this.#host.logFailure(this.address, turn.label, turn.outcome)
  }

  #saveReply(turn: CallTurn, isChange: boolean): void {
    // A 0.4.0 caller cancels an attempt before it sends the call again, so the cancellation must not become the reply.
    if (turn.isError && turn.call.isCanceled) return turn.refuse(INTERRUPTED)

    const record = this.#record
    const now = this.#host.environment.wallClock()
    const { exceptions, types } = this.#host.environment
    if (turn.isError) {
      if (turn.label !== 'onAlarm') exceptions?.report(`${this.type.name}.${turn.label}`, turn.outcome)
      turn.outcome = describeError(turn.outcome, this.type.errors, types)
    }

    // A delayed earlier attempt must not run later, even if this attempt has changed nothing.
    const isStored = isChange || (turn.header.flags & REPEATED) !== 0
    if (isStored) record.save()

    if (isAsyncIterable(turn.outcome)) {
      turn.outcome = this.#ensureLifetime().guardStream(turn.outcome, record, types)
      // A stream cannot be repeated.
      record.replies.add(turn.header, true, describeError(stoppedError(this.address)), isStored, now)
    } else record.replies.add(turn.header, turn.isError, turn.outcome as Term, isStored, now)

    if (isLargeOutcome(turn.outcome)) this.#awaitReceipt(turn.call.caller, turn.header.caller)

    if (isStopRequest(turn)) this.#stopRequest = turn
    else record.afterCommit(turn)
  }

  #awaitReceipt(node: string, caller: number): void {
    this.#record.awaitReceipt(caller, () => this.#host.environment.requestReceipt(node, this.address, caller))
  }

  /** See `ReplyCache.acknowledge`. */
  acknowledge(caller: number, oldest: number): void {
    if (this.#phase === 'claiming' || this.isStopped) return
    const { replies } = this.#record
    const wasLarge = replies.storesLargeReply(caller)
    replies.acknowledge(caller, oldest)
    // Otherwise the next instance would load the reply, and have no node to ask for a receipt.
    if (wasLarge && this.isRunning && !replies.storesLargeReply(caller)) this.#record.save()
  }

  /** After a failed start, the waiting calls fail, and the claim is released so that another host can try. */
  #started({ isError, outcome }: Turn): void {
    this.#host.environment.started(this.address, isError ? { error: outcome } : undefined)
    if (!isError) return this.#tasks?.started()

    const description = describeError(outcome, this.type.errors, this.#host.environment.types)
    this.#stopWithoutHook((turn) => {
      if (!(turn instanceof CallTurn) || isStopRequest(turn)) turn.refuse(AGAIN)
      else if (typeof this.#record.replies.check(turn.header) === 'string') turn.call.failAs(description)
      else this.#mustRun(turn)
    })
  }
}

/** A result may be a part of the state, which later turns can change before the reply is sent. @throws EncodeError */
function snapshotResult({ name, outcome: result }: Turn, className: string, { types }: HostEnvironment): unknown {
  const isImmutable = result === undefined || typeof result === 'number' || typeof result === 'string'
  return isImmutable || isAsyncIterable(result) ? result : encodeStoredResult(result, `${className}.${name}`, types)
}
