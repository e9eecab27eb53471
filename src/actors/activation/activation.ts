// An activation is one instance of an actor on one host. It runs the actor's code in *turns*: one method, hook or
// exclusive function at a time. Its phase only moves down this list, and can skip entries:
//
//   claiming  The host is writing its lock into the actor's record. Turns queue up, but none runs, and `record` may be
//             unset.
//   dormant   The claim is committed, but the actor has no data, and no turn has needed an instance yet. It may have
//             been deleted, so a late wake-up, a close event or a repeated call must not run `onStart`, which could
//             store it again. It stops as soon as it is idle.
//   running   `onStart` is the first turn, and sets `actor` and `state`. The other turns follow in mailbox order.
//   stopping  New turns are refused. The running turn and the queued local turns finish, `onStop` runs last, and the
//             claim is released. A call in the mailbox is only parked there, and never runs.
//   released  The release is committed, and with it every change.
//   aborted   The activation has ended in any other way, and its uncommitted changes are discarded.
//
// In the last two phases, the host has forgotten the activation, and the mailbox is empty. The application's code may
// still be running, but nothing that it does is stored.
//
// Invariants:
//
// - At most one turn runs at a time, and a turn starts only while the host holds the lock that the record names.
// - Every turn that is enqueued ends in exactly one way: it is refused without having run, its outcome is delivered
//   after its commit, or it is abandoned because that commit is in doubt.
// - Only this class changes the mailbox. Whoever takes a turn out with `removeQueued` must refuse or requeue it.
// - After the claim, turns wait only while another turn runs or `#isPaused` is set. Whatever ends either condition
//   calls `#runQueued`.
import { withoutContext } from '../../base/async-context.ts'
import { hasCode, TsunagiError } from '../../base/errors.ts'
import { isPromiseLike } from '../../base/promise-like.ts'
import { describeError } from '../../calls/protocol/errors.ts'
import { discardResult } from '../../calls/streams/streams.ts'
import type { Term } from '../../erlang/term/index.ts'
import type { Version } from '../../store/engine/version.ts'
import { toFencingToken } from '../../store/engine/version.ts'
import { createActor } from '../api/actor.ts'
import { CLEANUP, Connections } from '../connections/connections.ts'
import { AGAIN, DELETE_METHOD, INTERRUPTED, STUCK_TURN_MS, WAKE_METHOD } from '../protocol/wire.ts'
import type { ActorRecord } from '../records/record.ts'
import { REPLY_TTL_MS } from '../records/reply-cache.ts'
import type { Activity } from '../runtime/host-phase.ts'
import type { HostedActor } from '../runtime/hosted-class.ts'
import { CallTurn, LocalTurn, MOVE, runInTurn, START, STOP, type Turn } from '../runtime/turn.ts'
import type { TaskHost } from '../tasks/hosted-tasks.ts'
import {
  admit,
  dropCanceledCalls,
  isConnectionEvent,
  isStopRequest,
  measureBacklog,
  needsInstance,
  shedLateCalls,
} from './admission.ts'
import type { Backlog } from './backlog.ts'
import { dropReplies, mustRun, saveReply } from './call-replies.ts'
import { HostedContext } from './hosted-context.ts'
import { ActorState } from './state.ts'
import { isReadOnly, keepChanges, rollBack } from './turn-changes.ts'

/** The host of an {@link Activation}. */
export interface ActivationHost extends TaskHost {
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
  /** Undefined before the start, and once the instance must not change the state any more. */
  state: ActorState | undefined
  backlog: Backlog | undefined
  #phase: 'claiming' | 'dormant' | 'running' | 'stopping' | 'released' | 'aborted' = 'claiming'
  #mailbox: Turn[] = []
  /**
   * Why the actor should stay stopped, rather than be restarted by its sockets: it was idle, or a call has stopped or
   * deleted it. That call is answered once the claim is released.
   */
  #stopCause: 'idle' | CallTurn | undefined
  /**
   * Set while queued turns must wait, because commits have fallen behind or the actor is yielding to the event loop.
   */
  #isPaused = false
  #usedAt = 0
  /** When the expiry of a record without data was last extended. */
  #refreshedAt = 0

  get mailbox(): readonly Turn[] {
    return this.#mailbox
  }

  get isStopped(): boolean {
    return this.#phase === 'released' || this.#phase === 'aborted'
  }

  get isReleased(): boolean {
    return this.#phase === 'released'
  }

  /** Whether the actor is claimed, and has not begun to stop. */
  get isRunning(): boolean {
    return this.#phase === 'running' || this.#phase === 'dormant'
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
    if (this.usedTasks?.needsRelease || (this.isRunning && this.record.alarmCrashes !== undefined)) return false
    const needsCleanup = this.type.hasStopHook || this.lifetime !== undefined || this.connections?.isEmpty === false
    const mayBeEmpty = this.usedStorage?.hasDeleted === true && this.record.state === undefined
    return this.isRunning && this.#isUnused && !needsCleanup && !mayBeEmpty && this.record.isCommitted
  }

  get hasBackgroundWork(): boolean {
    return (this.lifetime?.backgroundWork.size ?? 0) > 0
  }

  /** What the actor is busy with. Idle stops and the host's shutdown both decide from this value. */
  get activity(): Activity {
    if (this.hasBackgroundWork) {
      for (const { requestedIn } of this.ensureLifetime().backgroundWork)
        if (requestedIn === 'serving') return 'working'
      return 'finishing'
    }
    return this.running !== undefined || this.#mailbox.length > 0 || this.usedTasks?.isBusy ? 'turns' : 'idle'
  }

  /** Whether the actor is idle, and has no open stream either. */
  get #isUnused(): boolean {
    return this.lifetime?.keepsAlive !== true && this.activity === 'idle'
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
    this.#phase = record.expires ? 'dormant' : 'running'
    this.#refreshedAt = this.host.environment.clock.now()
    this.#usedAt = this.#refreshedAt
    this.fence = toFencingToken(record.version as Version)
    this.alarm = record.alarm
    if (isStopRequest(this.#mailbox[0])) return this.#stopWithoutHook()

    if (this.#phase === 'dormant') this.#runQueued()
    else this.runNext([this.#createStartTurn()])
  }

  #createStartTurn(): LocalTurn {
    this.#phase = 'running'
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
    // A turn that runs during the stop can still delete the actor, and the turns queued behind it would recreate it.
    if (this.#phase === 'stopping' && this.isDeleted) this.#refuseQueued(({ name }) => name !== STOP)
    if (!this.isRunning) return
    this.#phase = 'stopping'

    const turn = new LocalTurn(STOP, this.address, () => {
      this.lifetime?.stop()
      return this.actor?.onStop()
    })
    turn.result.catch(() => {})

    this.#mailbox.push(turn)
    this.#refuseQueued((each) => each !== turn && (this.isDeleted || !(each instanceof LocalTurn)))
    this.#runQueued()
  }

  #refuseQueued(isRefused: (turn: Turn) => boolean): void {
    for (const turn of this.removeQueued(isRefused)) turn.refuse(AGAIN)
  }

  /**
   * Stops after the turns that are queued now, if `shouldStop` then returns true. Resolves with whether it has stopped.
   */
  stopAfterQueued(shouldStop: () => boolean): Promise<boolean> {
    const turn = new LocalTurn(MOVE, this.address, () => {
      if (!this.isRunning || !shouldStop()) return false
      this.stop()
      return true
    })
    this.enqueue(turn)
    return turn.result.then(Boolean, () => false)
  }

  /** Stops for a move that is optional, and therefore must not interrupt anything, not even a stream. */
  stopUnlessInUse(): Promise<boolean> {
    return this.stopAfterQueued(
      () => !this.lifetime?.keepsAlive && !this.#mailbox.some((each) => each instanceof LocalTurn),
    )
  }

  /** Stops immediately, and discards uncommitted changes. Queued calls are refused with `reason`. */
  abort(reason: Term = AGAIN): void {
    this.#end('aborted', reason, false)
  }

  #end(phase: 'released' | 'aborted', reason: Term, staysStopped: boolean): void {
    if (this.isStopped) return
    const wasClaiming = this.#phase === 'claiming'
    this.#phase = phase
    this.host.remove(this, !wasClaiming)

    if (!wasClaiming) this.record.close()
    this.connections?.stopped(staysStopped)
    this.usedTasks?.close()
    if (this.running === undefined) this.state?.checkBetweenTurns(this.host.environment.clock.now(), false)
    else this.#stopWatching(this.running)
    this.running?.abandoned(undefined)
    if (this.#stopCause instanceof CallTurn) this.#stopCause.abandoned(undefined)
    this.lifetime?.end()
    for (const turn of this.#mailbox.splice(0)) turn.refuse(reason)
  }

  /** Called periodically. `now` is on the monotonic clock. */
  sweep(now: number, wallTime: number): void {
    if (this.running !== undefined && now - this.running.startedAt >= STUCK_TURN_MS) this.#stuck(this.running, now)
    if (!this.isRunning) return
    this.record.replies.expire(wallTime)

    if (this.#mailbox.length > 0) dropCanceledCalls(this)
    // Looking for due tasks delays an idle stop, but only running one counts as use.
    if (this.connections?.sweep(now) || this.lifetime?.keepsAlive) this.#usedAt = now
    else if (now - this.#usedAt >= this.type.idleTimeout && this.#isUnused && !this.usedTasks?.hasSuspects) {
      this.#stopCause = 'idle'
      return this.stop()
    }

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

    const queued = this.#mailbox.splice(0)
    const request = queued.find(isStopRequest)
    for (const turn of queued) {
      if (turn === request || turn.name === CLEANUP) this.#take(turn)
      else reject(turn)
    }
    void this.#release()
  }

  #stuck(turn: Turn, now: number): void {
    if (this.#stopCause instanceof CallTurn || this.#mailbox.some(isStopRequest))
      return this.#interrupt(turn, 'a stop request')

    const reason = turn.describeDelay(now)
    this.host.problems.stuck(this.address, turn, reason)
    turn.state = 'stuck'
    for (const each of [turn, ...this.#mailbox]) if (each instanceof CallTurn) each.call.explainDelay(reason)
  }

  /** Fails the running turn. Its code cannot be stopped, so the instance is discarded with it. */
  #interrupt(turn: Turn, cause: string): void {
    const delay = turn.describeDelay(this.host.environment.clock.now())
    const error = new TsunagiError('ERR_TIMEOUT', `the actor ${this.address} was aborted by ${cause}: ${delay}`)
    // A connection's hook logs its own failure.
    if (!isConnectionEvent(this, turn)) this.host.logFailure(this.address, turn.label, error)
    this.#stopWatching(turn)
    this.#finish(turn, true, error)
    if (turn.name !== START && turn.name !== STOP) this.#stopWithoutHook()
  }

  #stopWatching(turn: Turn): void {
    turn.timer?.cancel()
    if (turn.state === 'stuck') this.host.problems.unstuck(this.address)
  }

  /** Gives up the claim. Gateways confirm their frames first, so that the next instance's frames cannot overtake them. */
  async #release(): Promise<void> {
    const staysStopped = this.isDeleted || this.#stopCause !== undefined
    if (this.connections?.isEmpty === false) await this.connections.flush()
    if (this.record.state === undefined && this.record.storageId !== undefined) await this.storage.dropIfEmpty()
    if (this.isStopped) return

    // After an uncaught exception, keep the claim, which tells the next host about the crash (`tasks/crash-guard.ts`).
    if (!(this.host.departure.isCrash && this.usedTasks?.needsRelease)) this.record.owner = null
    this.record.save()
    if (this.#stopCause instanceof CallTurn) this.record.afterCommit(this.#stopCause)
    this.#stopCause = undefined
    const committed = (): void => this.#end('released', AGAIN, staysStopped)
    this.record.afterCommit({ committed, abandoned: () => {} })
  }

  // Turns

  enqueue(turn: Turn): void {
    if (this.#phase === 'stopping' || this.isStopped) return turn.refuse(AGAIN)
    if (!admit(this, turn, this.host)) return

    if (this.running?.state === 'stuck' && turn instanceof CallTurn) {
      turn.call.explainDelay(this.running.describeDelay(this.host.environment.clock.now()))
    }

    const isFree = this.isRunning && this.running === undefined && !this.#isPaused
    if (isFree && this.#mailbox.length === 0) this.#take(turn)
    else {
      if (turn instanceof CallTurn) turn.queuedAt = this.host.environment.clock.now()
      this.#mailbox.push(turn)
    }
    if (isFree) this.#runQueued()
  }

  /**
   * Holds a call from another turn while this actor {@link isFinishing}, and refuses it when the running turn ends.
   * The two turns may be waiting for each other, and deadlock probes can follow only calls that are in a mailbox.
   */
  park(turn: CallTurn): void {
    this.#mailbox.push(turn)
  }

  /** Takes turns out of the mailbox, and returns them. */
  removeQueued(isRemoved: (turn: Turn, index: number) => boolean): Turn[] {
    const removed = this.#mailbox.filter(isRemoved)
    if (removed.length > 0) this.#mailbox = this.#mailbox.filter((turn, index) => !isRemoved(turn, index))
    return removed
  }

  /** Queues turns ahead of all others, unless the last turn has started. */
  runNext(turns: readonly Turn[]): void {
    if (!this.isRunning && !this.#mailbox.some((turn) => turn instanceof LocalTurn)) return
    this.#mailbox.unshift(...turns)
    this.#runQueued()
  }

  #runQueued(): void {
    if (this.#mailbox.length === 0 && this.#phase !== 'dormant') return
    while (this.running === undefined && !this.#isPaused && this.#mailbox.length > 0) {
      this.#take(this.#mailbox.shift() as Turn)
    }
    // An emptied array keeps its capacity, which adds up over many actors.
    if (this.#mailbox.length === 0) this.#mailbox = []
    if (this.#phase === 'dormant' && this.#isUnused) this.stop()
  }

  /** Runs the next turn, unless the host has lost its lock, or the turn's call is too late or has already run. */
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
      if (turn.state === 'shed') return this.record.replies.skip(turn.header, environment.wallClock())
    }
    if (turn instanceof CallTurn && !mustRun(this, turn)) return

    const mustStart = this.#phase === 'dormant' && needsInstance(this, turn, this.record.wasDeleted)
    if (mustStart) this.#mailbox.unshift(this.#createStartTurn(), turn)
    else this.#run(turn as CallTurn | LocalTurn)
  }

  #run(turn: CallTurn | LocalTurn): void {
    this.running = turn
    turn.state = 'running'
    turn.isBlocking = this.type.isSlow(turn.name)
    if (turn.isBlocking) this.host.environment.later(() => (turn.isBlocking = false))
    if (!isReadOnly(this.type, turn))
      turn.isSampled = this.state?.checkBetweenTurns(turn.startedAt, turn.name === STOP) === true

    // Without async tracking, all of the actor's code is attributed to the running turn. That would be wrong if other
    // code, such as background work, can run meanwhile.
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
      this.#runQueued()
    }
    Promise.resolve(result).then(resume(false), resume(true))
  }

  #invoke(turn: CallTurn): unknown {
    if (turn.name === WAKE_METHOD) return this.fireAlarm()
    if (isConnectionEvent(this, turn)) return this.connections?.handle(turn)
    if (turn.name === DELETE_METHOD) turn.deletesActor = true
    return isStopRequest(turn) ? undefined : turn.call.run(this.type.methods, this.actor as HostedActor)
  }

  /** Runs `onAlarm` if the alarm is due, and then returns the next alarm's time or null. Called within a turn. */
  fireAlarm(): unknown {
    const turn = this.running as Turn
    const dueAt = this.record.alarmDueAt
    if (dueAt === null || dueAt > this.host.environment.wallClock()) return this.record.repairAlarm()

    this.alarm = null
    turn.firesAlarm = true
    const result = this.actor?.onAlarm(this.record.alarmFailures + 1)
    return isPromiseLike(result) ? result.then(() => this.alarm) : this.alarm
  }

  /** Keeps or undoes a turn's changes, queues its outcome behind the commit, and then acts on what the turn has caused. */
  #finish(turn: Turn, isError: boolean, outcome: unknown): void {
    turn.finish(isError, outcome)
    if (this.isStopped) return turn instanceof CallTurn ? discardResult(outcome) : undefined

    const isChange = !isError && keepChanges(this, turn)
    if (turn.isError) rollBack(this, turn)
    this.connections?.turnEnded(turn, this.actor)
    turn.isUntracked = false
    if (turn.effects !== undefined) for (const effect of turn.effects) effect.ended?.()
    // The turn wrote to an old copy of the state, so the actor must restart. A retry would write the same value to that
    // copy, and the check would not notice it.
    const hasStaleFields = !isError && turn.isError && hasCode(turn.outcome, 'ERR_ACTOR_STATE')

    this.running = undefined
    if (this.#phase === 'stopping') this.#refuseQueued((each) => each instanceof CallTurn)
    this.#usedAt = this.host.turnFinished(this, turn)
    if (turn instanceof CallTurn) measureBacklog(this, turn, this.#usedAt)
    if (turn instanceof CallTurn && !saveReply(this, turn, isChange)) turn.refuse(INTERRUPTED)
    else if (turn instanceof CallTurn && isStopRequest(turn)) this.#stopCause = turn
    else this.record.afterCommit(turn)

    if (turn instanceof LocalTurn && turn.name === START) this.#started(turn)
    if (turn instanceof LocalTurn && turn.name === STOP) void this.#release()
    if (isChange) this.lifetime?.changes.call()
    if (this.isDeleted || hasStaleFields || turn === this.#stopCause) this.stop()

    const mustYield = this.type.mustYieldAfter(turn, this.#usedAt - turn.startedAt)
    if (this.record.isBacklogged) void this.#pauseUntil(this.record.flush())
    else if (mustYield) void this.#pauseUntil(new Promise<void>(this.host.environment.later))
  }

  async #pauseUntil(event: Promise<unknown>): Promise<void> {
    this.#isPaused = true
    await event
    this.#isPaused = false
    this.#runQueued()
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
