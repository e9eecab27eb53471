import { withoutContext } from '../base/async-context.ts'
import { hasCode, TsunagiError } from '../base/errors.ts'
import { isPromiseLike } from '../base/promise-like.ts'
import { describeError } from '../calls/errors.ts'
import { discardResult } from '../calls/streams.ts'
import type { Term } from '../erlang/term/index.ts'
import type { Version } from '../store/engine/version.ts'
import { toFencingToken } from '../store/engine/version.ts'
import { createActor } from './actor.ts'
import {
  admit,
  dropCanceledCalls,
  isConnectionEvent,
  isStopRequest,
  needsInstance,
  shedLateCalls,
} from './admission.ts'
import type { BackgroundHost } from './background.ts'
import { dropReplies, mustRun, saveReply } from './call-replies.ts'
import { CLEANUP, Connections } from './connections/connections.ts'
import type { HostedActor } from './hosted-class.ts'
import { HostedContext } from './hosted-context.ts'
import { AGAIN, DELETE_METHOD, INTERRUPTED, STUCK_TURN_MS, WAKE_METHOD } from './protocol.ts'
import type { ActorRecord } from './record.ts'
import { REPLY_TTL_MS } from './reply-cache.ts'
import { ActorState } from './state.ts'
import { CallTurn, LocalTurn, runInTurn, START, STOP, type Turn } from './turn.ts'
import { isReadOnly, keepChanges, rollBack } from './turn-changes.ts'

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
export class Activation extends HostedContext<ActivationHost> {
  mailbox: Turn[] = []
  /** While the actor stops: calls from other turns that wait for the running turn, so that probes can follow them. */
  parked: CallTurn[] | undefined
  /** Whether the actor has stopped gracefully, with all of its changes committed. */
  isReleased = false
  /** Undefined before the start, and once the instance must not change the state any more. */
  state: ActorState | undefined
  #phase: 'claiming' | 'running' | 'stopping' | 'stopped' = 'claiming'
  /** A call that has stopped or deleted the actor. It is answered once the claim is released. */
  #stopRequest: CallTurn | undefined
  /** Turns wait, because the store has fallen behind. */
  #isPaused = false
  /**
   * The actor has no data, and no turn has needed an instance yet. It may have been deleted, so a late wake-up, a close
   * event or a repeated call must not run `onStart`, which could store it again.
   */
  #isDormant = false
  #hasIdledOut = false
  #usedAt = 0
  #refreshedAt = 0

  get isStopped(): boolean {
    return this.#phase === 'stopped'
  }

  get isRunning(): boolean {
    return this.#phase === 'running'
  }

  /** Whether `onStart` has succeeded. */
  get hasStarted(): boolean {
    return this.isRunning && this.actor !== undefined && this.running?.name !== START
  }

  /** Whether the actor takes no more calls, but is still running a turn. */
  get isFinishing(): boolean {
    return this.#phase === 'stopping' && this.running !== undefined
  }

  /** Whether the actor can be dropped without running or committing anything. */
  get isAtRest(): boolean {
    const needsCleanup = this.type.hasStopHook || this.lifetime !== undefined || this.connections?.isEmpty === false
    const mayBeEmpty = this.usedStorage?.hasDeleted === true && this.record.state === undefined
    return this.#phase === 'running' && this.isIdle && !needsCleanup && !mayBeEmpty && this.record.isCommitted
  }

  get isIdle(): boolean {
    const hasWork = this.lifetime?.isBusy === true || this.usedTasks?.isBusy === true
    return this.running === undefined && this.mailbox.length === 0 && !hasWork
  }

  // Starting and stopping

  /** Reads the connections of a `ConnectedActor`, between its claim and its start. */
  loadConnections(record: ActorRecord): Promise<void> {
    this.record = record
    this.connections = new Connections(this, this.host, record)
    return this.connections.load()
  }

  /** Starts the actor. Its host has just committed the claim in `record`. */
  start(record: ActorRecord): void {
    this.record = record
    this.#phase = 'running'
    this.#refreshedAt = this.host.environment.clock.now()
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
    this.state = new ActorState(this.host, this, actor, this.record.state)
    this.actor = actor
    return actor
  }

  /** Stops gracefully: the running turn finishes, `onStop` runs, and the claim is released. Queued calls move on. */
  stop(): void {
    if (this.#phase === 'claiming') return this.abort()
    // The last turns before a stop can still delete the actor, and those behind them would bring it back.
    if (this.#phase === 'stopping' && this.isDeleted) this.#refuseQueued(({ name }) => name !== STOP)
    if (this.#phase !== 'running') return
    this.#phase = 'stopping'

    const turn = new LocalTurn(STOP, this.address, () => {
      this.lifetime?.stop()
      return this.actor?.onStop()
    })
    turn.result.catch(() => {})

    this.mailbox.push(turn)
    this.#refuseQueued((each) => each !== turn && (this.isDeleted || !(each instanceof LocalTurn)))
    this.#drain()
  }

  #refuseQueued(isRefused: (turn: Turn) => boolean): void {
    const refused = this.mailbox.filter(isRefused)
    this.mailbox = this.mailbox.filter((turn) => !isRefused(turn))
    for (const turn of refused) turn.refuse(AGAIN)
  }

  /** Stops after the queued turns, unless that would interrupt work. Resolves with whether the actor is stopping. */
  stopUnlessBusy(): Promise<boolean> {
    const turn = new LocalTurn('(move)', this.address, () => {
      const isBusy = this.lifetime?.isBusy === true || this.mailbox.some((each) => each instanceof LocalTurn)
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
    this.host.remove(this, !wasClaiming)

    if (!wasClaiming) this.record.close()
    this.connections?.stopped(staysStopped)
    this.usedTasks?.close()
    if (this.running === undefined) this.state?.checkBetweenTurns(this.host.environment.clock.now(), false)
    else this.#stopWatching(this.running)
    this.running?.abandoned(undefined)
    this.#stopRequest?.abandoned(undefined)
    this.lifetime?.end()
    for (const turn of this.mailbox.splice(0)) turn.refuse(reason)
    this.#unpark()
  }

  /** Called periodically. `now` is on the monotonic clock. */
  sweep(now: number, wallTime: number): void {
    if (this.running !== undefined && now - this.running.startedAt >= STUCK_TURN_MS) this.#stuck(this.running, now)
    if (this.#phase !== 'running') return
    this.record.replies.expire(wallTime)

    if (this.mailbox.length > 0) dropCanceledCalls(this)
    if (this.connections?.sweep(now) || !this.isIdle) this.#usedAt = now
    else this.#hasIdledOut = now - this.#usedAt >= this.type.idleTimeout
    if (this.#hasIdledOut) return this.stop()

    if (this.record.expires && now - this.#refreshedAt >= REPLY_TTL_MS / 2) {
      this.#refreshedAt = now
      this.record.save()
    }
  }

  /** Stops an instance that must not run any more code. A queued request to stop or delete it still takes effect. */
  #stopWithoutHook(reject = (turn: Turn): void => turn.refuse(AGAIN)): void {
    this.#phase = 'stopping'
    this.state = undefined
    this.lifetime?.stop()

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
    this.host.problems.stuck(this.address, turn, reason)
    turn.isStuck = true
    for (const each of [turn, ...this.mailbox]) if (each instanceof CallTurn) each.call.explainDelay(reason)
  }

  /** Fails the running turn. Its code cannot be stopped, so the instance is discarded with it. */
  #interrupt(turn: Turn, cause: string): void {
    const delay = turn.describeDelay(this.host.environment.clock.now())
    const error = new TsunagiError('ERR_TIMEOUT', `the actor ${this.address} was aborted by ${cause}: ${delay}`)
    this.host.logFailure(this.address, turn.label, error)
    this.#stopWatching(turn)
    this.#finish(turn, true, error)
    if (turn.name !== START && turn.name !== STOP) this.#stopWithoutHook()
  }

  #stopWatching(turn: Turn): void {
    turn.timer?.cancel()
    if (turn.isStuck) this.host.problems.unstuck(this.address)
  }

  async #release(): Promise<void> {
    const staysStopped = this.#hasIdledOut || this.isDeleted || this.#stopRequest !== undefined
    if (this.connections?.isEmpty === false) await this.connections.flush()
    if (this.record.state === undefined && this.record.storageId !== undefined) await this.storage.dropIfEmpty()
    if (this.isStopped) return

    this.record.owner = null
    this.record.save()
    if (this.#stopRequest !== undefined) this.record.afterCommit(this.#stopRequest)
    this.#stopRequest = undefined
    const committed = (): void => {
      this.isReleased = true
      this.abort(AGAIN, staysStopped)
    }
    this.record.afterCommit({ committed, abandoned: () => {} })
  }

  // Turns

  enqueue(turn: Turn): void {
    if (this.#phase === 'stopping' || this.isStopped) return turn.refuse(AGAIN)
    if (!admit(this, turn, this.host)) return

    if (this.running?.isStuck && turn instanceof CallTurn) {
      turn.call.explainDelay(this.running.describeDelay(this.host.environment.clock.now()))
    }

    const isFree = this.#phase === 'running' && this.running === undefined && !this.#isPaused
    if (isFree && this.mailbox.length === 0) this.#take(turn)
    else {
      if (turn instanceof CallTurn) turn.queuedAt = this.host.environment.clock.now()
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
    const { environment } = this.host
    turn.startedAt = environment.clock.now()

    // A turn that only reads commits nothing, so only the lock shows that no other host has changed the state.
    if (environment.hostLock(turn.startedAt) !== this.record.owner) {
      turn.refuse(AGAIN)
      return this.abort()
    }
    if (turn instanceof CallTurn && turn.queuedAt !== undefined) {
      shedLateCalls(this, turn, this.record.replies, this.host)
      if (turn.isShed) return this.record.replies.skip(turn.header, environment.wallClock())
    }
    if (turn instanceof CallTurn && !mustRun(this, turn)) return

    const mustStart = this.#isDormant && needsInstance(this, turn, this.record.wasDeleted)
    if (mustStart) this.mailbox.unshift(this.#createStartTurn(), turn)
    else this.#run(turn as CallTurn | LocalTurn)
  }

  #run(turn: CallTurn | LocalTurn): void {
    this.running = turn
    turn.isBlocking = this.type.times.isSlow(turn.name)
    if (turn.isBlocking) this.host.environment.later(() => (turn.isBlocking = false))
    if (!isReadOnly(this.type, turn))
      turn.isSampled = this.state?.checkBetweenTurns(turn.startedAt, turn.name === STOP) === true

    // An untracked turn claims all of the actor's code, so a turn is always tracked if other code may run meanwhile.
    const isAsync = this.type.isAsync || this.lifetime !== undefined || this.usedTasks !== undefined
    let result: unknown
    try {
      if (turn instanceof LocalTurn) result = turn.inContext(() => runInTurn(turn, isAsync, turn.work))
      else result = withoutContext(() => runInTurn(turn, isAsync, () => this.#invoke(turn)))
    } catch (error) {
      return this.#finish(turn, true, error)
    }
    if (!isPromiseLike(result)) return this.#finish(turn, false, result)

    turn.isUntracked = !isAsync
    this.type.isAsync = true
    const { turnTimeout } = this.type
    if (turnTimeout !== Number.POSITIVE_INFINITY) {
      turn.timer = this.host.environment.clock.after(turnTimeout, () => this.#interrupt(turn, 'turnTimeout'))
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
    return isStopRequest(turn) ? undefined : turn.call.run(this.type.methods, this.actor as HostedActor)
  }

  /** The work of a wake's turn. If the alarm is due, runs it and returns the next time or null. */
  fireAlarm(): unknown {
    const turn = this.running as Turn
    if (this.alarm === null || this.alarm > this.host.environment.wallClock()) return this.record.repairAlarm()

    this.alarm = null
    turn.firesAlarm = true
    const result = this.actor?.onAlarm(this.record.alarmFailures + 1)
    return isPromiseLike(result) ? result.then(() => this.alarm) : this.alarm
  }

  #finish(turn: Turn, isError: boolean, outcome: unknown): void {
    turn.isFinished = true
    if (this.isStopped) return turn instanceof CallTurn ? discardResult(outcome) : undefined

    turn.isError = isError
    turn.outcome = outcome
    const isChange = !isError && keepChanges(this, turn)
    if (turn.isError) rollBack(this, turn)
    this.connections?.turnEnded(turn, this.actor)
    turn.isUntracked = false
    if (turn.effects !== undefined) for (const effect of turn.effects) effect.ended?.()
    // The lost write stays in the old copy, where a retry would change nothing and go unnoticed.
    const hasStaleFields = !isError && turn.isError && hasCode(turn.outcome, 'ERR_ACTOR_STATE')

    this.running = undefined
    this.#unpark()
    this.#usedAt = this.host.turnFinished(this, turn)
    if (turn instanceof CallTurn && !saveReply(this, turn, isChange)) turn.refuse(INTERRUPTED)
    else if (turn instanceof CallTurn && isStopRequest(turn)) this.#stopRequest = turn
    else this.record.afterCommit(turn)

    if (turn instanceof LocalTurn && turn.name === START) this.#started(turn)
    if (turn instanceof LocalTurn && turn.name === STOP) void this.#release()
    if (isChange) this.lifetime?.changes.call()
    if (this.isDeleted || hasStaleFields || turn === this.#stopRequest) this.stop()

    const mustYield = this.type.mustYieldAfter(turn, this.#usedAt - turn.startedAt)
    if (this.record.isBacklogged) void this.#pauseUntil(this.record.flush())
    else if (mustYield) void this.#pauseUntil(new Promise<void>(this.host.environment.later))
  }

  async #pauseUntil(event: Promise<unknown>): Promise<void> {
    this.#isPaused = true
    await event
    this.#isPaused = false
    this.#drain()
  }

  /** See `ReplyCache.acknowledge`. */
  acknowledge(caller: number, oldest: number): void {
    if (this.#phase !== 'claiming' && !this.isStopped) dropReplies(this, caller, oldest)
  }

  /** After a failed start, the waiting calls fail, and the claim is released so that another host can try. */
  #started({ isError, outcome }: Turn): void {
    this.host.environment.started(this.address, isError ? { error: outcome } : undefined)
    if (!isError) return this.usedTasks?.started()

    const description = describeError(outcome, this.type.errors, this.host.environment.types)
    this.#stopWithoutHook((turn) => {
      if (!(turn instanceof CallTurn) || isStopRequest(turn)) turn.refuse(AGAIN)
      else if (typeof this.record.replies.check(turn.header) === 'string') turn.call.failAs(description)
      else mustRun(this, turn)
    })
  }
}
