// An activation is one instance of an actor on one host. This file owns its lifecycle: the phase, the reason for a stop,
// and the release of the claim. `turn-runner.ts` owns the mailbox, and runs the actor's code.
//
// The phase only moves down this list, and can skip entries:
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
import { describeError } from '../../calls/protocol/errors.ts'
import type { Term } from '../../erlang/term/index.ts'
import { toFencingToken, type Version } from '../../store/engine/version.ts'
import { createActor } from '../api/actor.ts'
import { CLEANUP, Connections } from '../connections/connections.ts'
import { AGAIN } from '../protocol/wire.ts'
import type { ActorRecord } from '../records/record.ts'
import { REPLY_TTL_MS } from '../records/reply-cache.ts'
import type { Activity } from '../runtime/host-phase.ts'
import type { HostedActor } from '../runtime/hosted-class.ts'
import { CallTurn, LocalTurn, MOVE, START, STOP, type Turn } from '../runtime/turn.ts'
import { dropCanceledCalls, isStopRequest, needsInstance } from './admission.ts'
import { dropReplies, mustRun } from './call-replies.ts'
import { ActorState } from './state.ts'
import { type TurnHost, TurnRunner } from './turn-runner.ts'

/** The host of an {@link Activation}. */
export interface ActivationHost extends TurnHost {
  remove(activation: Activation, hasStarted: boolean): void
}

/** One instance of an actor, from its first call until it stops. */
export class Activation extends TurnRunner<ActivationHost> {
  #phase: 'claiming' | 'dormant' | 'running' | 'stopping' | 'released' | 'aborted' = 'claiming'
  /**
   * Why the actor should stay stopped, rather than be restarted by its sockets: it was idle, or a call has stopped or
   * deleted it. That call is answered once the claim is released.
   */
  #stopCause: 'idle' | CallTurn | undefined
  /** When the expiry of a record without data was last extended. */
  #refreshedAt = 0
  /** Whether the snapshots and replies own their memory. Any turn can replace them with pooled ones. */
  #isDetached = false

  get isStopped(): boolean {
    return this.#phase === 'released' || this.#phase === 'aborted'
  }

  get isStopping(): boolean {
    return this.#phase === 'stopping'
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

  /** Whether the actor can be dropped without running or committing anything. */
  get isAtRest(): boolean {
    if (this.usedTasks?.needsRelease || (this.isRunning && this.record.alarmCrashes !== undefined)) return false
    const needsCleanup = this.type.hasStopHook || this.lifetime !== undefined || this.connections?.isEmpty === false
    const mayBeEmpty = this.usedStorage?.hasDeleted === true && this.record.state === undefined
    return this.isRunning && this.#isUnused && !needsCleanup && !mayBeEmpty && this.record.isCommitted
  }

  get runsBackgroundTask(): boolean {
    return this.isRunning && this.usedTasks?.isRunningInBackground === true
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
    return this.running !== undefined || this.mailbox.length > 0 || this.usedTasks?.isBusy ? 'turns' : 'idle'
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
    this.usedAt = this.#refreshedAt
    this.fence = toFencingToken(record.version as Version)
    this.alarm = record.alarm
    if (isStopRequest(this.mailbox[0])) return this.stopWithoutHook()

    if (this.#phase === 'dormant') this.runQueued()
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
    if (this.#phase === 'stopping' && this.isDeleted) this.refuseQueued(({ name }) => name !== STOP)
    if (!this.isRunning) return
    this.#phase = 'stopping'

    const turn = new LocalTurn(STOP, this.address, () => {
      this.lifetime?.stop()
      return this.actor?.onStop()
    })
    turn.result.catch(() => {})

    this.park(turn)
    this.refuseQueued((each) => each !== turn && (this.isDeleted || !(each instanceof LocalTurn)))
    this.runQueued()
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
      () => !this.lifetime?.keepsAlive && !this.mailbox.some((each) => each instanceof LocalTurn),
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
    this.abandonRunning()
    if (this.#stopCause instanceof CallTurn) this.#stopCause.abandoned(undefined)
    this.lifetime?.end()
    for (const turn of this.removeQueued(() => true)) turn.refuse(reason)
  }

  /** Called periodically. `now` is on the monotonic clock. */
  sweep(now: number, wallTime: number): void {
    this.checkStuck(now, this.#stopCause instanceof CallTurn)
    if (!this.isRunning) return
    this.record.replies.expire(wallTime)

    if (this.mailbox.length > 0) dropCanceledCalls(this)
    // Looking for due tasks delays an idle stop, but only running one counts as use.
    if (this.connections?.sweep(now) || this.lifetime?.keepsAlive) this.usedAt = now
    else if (now - this.usedAt >= this.type.idleTimeout && this.#isUnused && !this.usedTasks?.hasSuspects) {
      this.#stopCause = 'idle'
      return this.stop()
    }

    if (this.record.expires && now - this.#refreshedAt >= REPLY_TTL_MS / 2) {
      this.#refreshedAt = now
      this.record.save()
    }
    this.usedTasks?.sweep()
    if (!this.#isDetached) this.#detach()
  }

  /** Turns encode into Node's buffer pool, which is faster. Only the bytes that last until a sweep are copied out. */
  #detach(): void {
    this.#isDetached = true
    this.record.state?.detach()
    this.record.replies.detach()
    this.state?.detach()
    this.connections?.detach()
  }

  /** Stops an instance that must not run any more code. A queued request to stop or delete it still takes effect. */
  protected stopWithoutHook(reject = (turn: Turn): void => turn.refuse(AGAIN)): void {
    this.#phase = 'stopping'
    this.state = undefined
    this.lifetime?.stop()

    const queued = this.removeQueued(() => true)
    const request = queued.find(isStopRequest)
    for (const turn of queued) {
      if (turn === request || turn.name === CLEANUP) this.take(turn)
      else reject(turn)
    }
    void this.#release()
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

  /** See `ReplyCache.acknowledge`. */
  acknowledge(caller: number, oldest: number): void {
    if (this.#phase !== 'claiming' && !this.isStopped) dropReplies(this, caller, oldest)
  }

  // How turns affect the phase

  protected startTurnFor(turn: Turn): Turn | undefined {
    const mustStart = this.#phase === 'dormant' && needsInstance(this, turn, this.record.wasDeleted)
    return mustStart ? this.#createStartTurn() : undefined
  }

  protected turnEnded(turn: Turn, isChange: boolean, stopCause: CallTurn | 'stale-fields' | undefined): void {
    this.#isDetached = false
    if (stopCause instanceof CallTurn) this.#stopCause = stopCause
    if (turn instanceof LocalTurn && turn.name === START) this.#started(turn)
    if (turn instanceof LocalTurn && turn.name === STOP) void this.#release()
    if (isChange) this.lifetime?.changes.call()
    if (this.isDeleted || stopCause !== undefined) this.stop()
  }

  protected queueRan(): void {
    if (this.#phase === 'dormant' && this.#isUnused) this.stop()
  }

  /** After a failed start, the waiting calls fail, and the claim is released so that another host can try. */
  #started({ isError, outcome }: Turn): void {
    this.host.environment.started(this.address, isError ? { error: outcome } : undefined)
    if (!isError) return this.usedTasks?.started()

    const description = describeError(outcome, this.type.errors, this.host.environment.types)
    this.stopWithoutHook((turn) => {
      if (!(turn instanceof CallTurn) || isStopRequest(turn)) turn.refuse(AGAIN)
      else if (typeof this.record.replies.check(turn.header) === 'string') turn.call.failAs(description)
      else mustRun(this, turn)
    })
  }
}
