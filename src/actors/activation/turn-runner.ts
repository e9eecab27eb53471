// An actor's code runs in *turns*: one method, hook or exclusive function at a time. This file owns the mailbox and the
// running turn. It never changes the actor's phase, but reports its turns to `activation.ts`, which does.
//
// Invariants:
//
// - At most one turn runs at a time, and a turn starts only while the host holds the lock that the record names.
// - The next turn starts without waiting for the previous commit, but every outcome waits for the commits of all turns
//   up to its own.
// - Every turn that is enqueued ends in exactly one way: it is refused without having run, its outcome is delivered
//   after its commit, or it is abandoned because that commit is in doubt.
// - Only this class changes the mailbox. Whoever takes a turn out must refuse, requeue or run it.
// - After the claim, turns wait only while another turn runs or `#isPaused` is set. Whatever ends either condition
//   calls `runQueued`.
import { withoutContext } from '../../base/async-context.ts'
import { hasCode, TsunagiError } from '../../base/errors.ts'
import { isPromiseLike } from '../../base/promise-like.ts'
import { discardResult } from '../../calls/streams/streams.ts'
import { AGAIN, DELETE_METHOD, INTERRUPTED, STUCK_TURN_MS, WAKE_METHOD } from '../protocol/wire.ts'
import type { HostedActor, HostedClass } from '../runtime/hosted-class.ts'
import { CallTurn, LocalTurn, runInTurn, START, STOP, type Turn } from '../runtime/turn.ts'
import type { TaskHost } from '../tasks/hosted-tasks.ts'
import { admit, isConnectionEvent, isStopRequest, measureBacklog, shedLateCalls } from './admission.ts'
import type { Backlog } from './backlog.ts'
import { mustRun, saveReply } from './call-replies.ts'
import { HostedContext } from './hosted-context.ts'
import { keepChanges, rollBack } from './turn-changes.ts'

/** The host of a {@link TurnRunner}. */
export interface TurnHost extends TaskHost {
  /** Returns the current time. */
  turnFinished(actor: { readonly address: string; readonly type: HostedClass }, turn: Turn): number
  /** Logs an error that may have no caller to receive it. */
  logFailure(address: string, what: string, error: unknown): void
}

/** The side of an `Activation` that runs turns. Like `HostedContext`, it is a base class to save an object per actor. */
export abstract class TurnRunner<Host extends TurnHost> extends HostedContext<Host> {
  running: Turn | undefined
  backlog: Backlog | undefined
  #mailbox: Turn[] = []
  /**
   * Set while queued turns must wait, because commits have fallen behind or the actor is yielding to the event loop.
   */
  #isPaused = false

  /** Whether the actor takes no more turns, but has yet to release its claim. */
  abstract get isStopping(): boolean
  /** Returns the `onStart` turn, if it must run before `turn`. */
  protected abstract startTurnFor(turn: Turn): Turn | undefined
  /**
   * Called when a turn's changes have been kept or undone. `stopCause` is set if the actor must stop now. If it is the
   * turn itself, which is then a stop request, the subclass must answer it.
   */
  protected abstract turnEnded(turn: Turn, isChange: boolean, stopCause: CallTurn | 'stale-fields' | undefined): void
  /** Called when every queued turn that can start now has started. */
  protected abstract queueRan(): void
  /** Called when an interrupted turn has made the instance unusable. */
  protected abstract stopWithoutHook(): void

  get mailbox(): readonly Turn[] {
    return this.#mailbox
  }

  enqueue(turn: Turn): void {
    if (this.isStopping || this.isStopped) return turn.refuse(AGAIN)
    if (!admit(this, turn, this.host)) return

    if (this.running?.state === 'stuck' && turn instanceof CallTurn) {
      turn.call.explainDelay(this.running.describeDelay(this.host.environment.clock.now()))
    }

    const isFree = this.isRunning && this.running === undefined && !this.#isPaused
    if (isFree && this.#mailbox.length === 0) this.take(turn)
    else {
      if (turn instanceof CallTurn) turn.queuedAt = this.host.environment.clock.now()
      this.#mailbox.push(turn)
    }
    if (isFree) this.runQueued()
  }

  /**
   * Queues a turn although the actor is stopping: `onStop`, or a call from another turn. Such a call is refused when the
   * running turn ends. The two turns may be waiting for each other, and deadlock probes can follow only calls that are
   * in a mailbox.
   */
  park(turn: Turn): void {
    this.#mailbox.push(turn)
  }

  /** Takes turns out of the mailbox, and returns them. */
  removeQueued(isRemoved: (turn: Turn, index: number) => boolean): Turn[] {
    const removed = this.#mailbox.filter(isRemoved)
    if (removed.length > 0) this.#mailbox = this.#mailbox.filter((turn, index) => !isRemoved(turn, index))
    return removed
  }

  protected refuseQueued(isRefused: (turn: Turn) => boolean): void {
    for (const turn of this.removeQueued(isRefused)) turn.refuse(AGAIN)
  }

  /** Queues turns ahead of all others, unless the last turn has started. */
  runNext(turns: readonly Turn[]): void {
    if (!this.isRunning && !this.#mailbox.some((turn) => turn instanceof LocalTurn)) return
    this.#mailbox.unshift(...turns)
    this.runQueued()
  }

  protected runQueued(): void {
    if (this.#mailbox.length === 0) return this.queueRan()
    while (this.running === undefined && !this.#isPaused && this.#mailbox.length > 0) {
      this.take(this.#mailbox.shift() as Turn)
    }
    // An emptied array keeps its capacity, which adds up over many actors.
    if (this.#mailbox.length === 0) this.#mailbox = []
    this.queueRan()
  }

  /** Runs the next turn, unless the host has lost its lock, or the turn's call is too late or has already run. */
  protected take(turn: Turn): void {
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

    const start = this.startTurnFor(turn)
    if (start !== undefined) this.#mailbox.unshift(start, turn)
    else this.#run(turn as CallTurn | LocalTurn)
  }

  #run(turn: CallTurn | LocalTurn): void {
    this.running = turn
    turn.state = 'running'
    turn.isBlocking = this.type.isSlow(turn.name)
    if (turn.isBlocking) this.host.environment.later(() => (turn.isBlocking = false))
    turn.isReadOnly = turn instanceof CallTurn && this.type.readOnly.has(turn.name)
    this.state?.checkBetweenTurns(turn.startedAt, turn.isReadOnly || turn.name === STOP)
    this.connections?.turnStarted(turn)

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
      if (turn.isError && this.state !== undefined) this.state.hasFailedAsyncTurn = true
      this.runQueued()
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
    if (turn.isError) {
      turn.failedIn = this.address
      rollBack(this, turn)
    }
    this.connections?.turnEnded(turn, this.actor)
    turn.isUntracked = false
    if (turn.effects !== undefined) for (const effect of turn.effects) effect.ended?.()
    // The turn wrote to an old copy of the state, so the actor must restart. A retry would write the same value to that
    // copy, and the check would not notice it.
    const hasStaleFields = !isError && turn.isError && hasCode(turn.outcome, 'ERR_ACTOR_STATE')

    this.running = undefined
    if (this.isStopping) this.refuseQueued((each) => each instanceof CallTurn)
    this.usedAt = this.host.turnFinished(this, turn)
    if (turn instanceof CallTurn) measureBacklog(this, turn, this.usedAt)

    let request: CallTurn | undefined
    if (turn instanceof CallTurn && !saveReply(this, turn, isChange)) turn.refuse(INTERRUPTED)
    else if (turn instanceof CallTurn && isStopRequest(turn)) request = turn
    else this.record.afterCommit(turn)
    this.turnEnded(turn, isChange, request ?? (hasStaleFields ? 'stale-fields' : undefined))

    const mustYield = this.type.mustYieldAfter(turn, this.usedAt - turn.startedAt)
    if (this.record.isBacklogged) void this.#pauseUntil(this.record.flush())
    else if (mustYield) void this.#pauseUntil(new Promise<void>(this.host.environment.later))
  }

  async #pauseUntil(event: Promise<unknown>): Promise<void> {
    this.#isPaused = true
    await event
    this.#isPaused = false
    this.runQueued()
  }

  // Turns that do not end

  /** Reports a turn that has been running for too long, or interrupts it if a stop request has run or is queued. */
  protected checkStuck(now: number, hasStopRequestRun: boolean): void {
    const turn = this.running
    if (turn === undefined || now - turn.startedAt < STUCK_TURN_MS) return
    if (hasStopRequestRun || this.#mailbox.some(isStopRequest)) return this.#interrupt(turn, 'a stop request')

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
    if (turn.name !== START && turn.name !== STOP) this.stopWithoutHook()
  }

  /** Called when the activation has ended. A running turn continues, but its outcome is discarded. */
  protected abandonRunning(): void {
    if (this.running === undefined) this.state?.checkBetweenTurns(this.host.environment.clock.now(), false)
    else this.#stopWatching(this.running)
    this.running?.abandoned(undefined)
  }

  #stopWatching(turn: Turn): void {
    turn.timer?.cancel()
    if (turn.state === 'stuck') this.host.problems.unstuck(this.address)
  }
}
