// An activation is one instance of an actor on one host. It owns the lifecycle: the phase, the reason for a stop, and the
// release of the claim. Each of its parts owns the rest of its state:
//
//   mailbox      the turns that wait, and the limits on them
//   runner       the running turn
//   state        the instance's `state`, and what a rollback returns to
//   record       what is stored, and who waits for a commit
//   context      what the instance's code has set or started: its alarm, storage, tasks, sockets and background work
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

import { isPromiseLike } from '../../base/promise-like.ts'
import { describeError } from '../../calls/protocol/errors.ts'
import type { Term } from '../../erlang/term/index.ts'
import { toFencingToken, type Version } from '../../store/engine/version.ts'
import { createActor } from '../api/actor.ts'
import { CLEANUP, Connections } from '../connections/connections.ts'
import { CONNECT_METHOD } from '../protocol/connection-wire.ts'
import { AGAIN, WAKE_METHOD } from '../protocol/wire.ts'
import type { ActorRecord } from '../records/record.ts'
import { REPLY_TTL_MS } from '../records/reply-cache.ts'
import type { Activity } from '../runtime/host-phase.ts'
import type { HostedActor, HostedClass } from '../runtime/hosted-class.ts'
import { CallTurn, LocalTurn, MOVE, START, STOP, Turn } from '../runtime/turn.ts'
import type { TaskHost } from '../tasks/hosted-tasks.ts'
import { mustRun } from './call-replies.ts'
import { HostedContext } from './hosted-context.ts'
import { TurnMailbox } from './mailbox.ts'
import { ActorState } from './state.ts'
import { type RunnerOwner, TurnRunner } from './turn-runner.ts'

/** The host of an {@link Activation}. */
export interface ActivationHost extends TaskHost {
  remove(activation: Activation, hasStarted: boolean): void
}

/** One instance of an actor, from its first call until it stops. */
export class Activation implements RunnerOwner {
  readonly host: ActivationHost
  readonly type: HostedClass
  readonly address: string
  readonly mailbox: TurnMailbox = new TurnMailbox(this)
  readonly runner: TurnRunner = new TurnRunner(this)
  readonly context: HostedContext = new HostedContext(this)
  /** Set before any turn runs. */
  record!: ActorRecord
  fence = 0
  /** The application's object. Undefined until `onStart` runs. */
  instance: HostedActor | undefined
  /** Undefined before the start, and once the instance must not change the state any more. */
  state: ActorState | undefined
  isDeleted = false
  #phase: 'claiming' | 'dormant' | 'running' | 'stopping' | 'released' | 'aborted' = 'claiming'
  /**
   * Why the actor should stay stopped, rather than be restarted by its sockets: it was idle, or a call has stopped or
   * deleted it. That call is answered once the claim is released.
   */
  #stopCause: 'idle' | Turn | undefined
  /** When a turn last ended, or a connection or a stream last kept the actor alive. */
  #usedAt = 0
  /** When the expiry of a record without data was last extended. */
  #refreshedAt = 0
  /** Whether the snapshots and replies own their memory. Any turn can replace them with pooled ones. */
  #isDetached = false

  constructor(host: ActivationHost, type: HostedClass, address: string) {
    this.host = host
    this.type = type
    this.address = address
  }

  // What the actor is doing

  get runningTasks(): number {
    return this.context.usedTasks?.runningCount ?? 0
  }

  get isStopped(): boolean {
    return this.#phase === 'released' || this.#phase === 'aborted'
  }

  /** Whether the actor takes no more turns, but has yet to release its claim. */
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
    return this.isRunning && this.instance !== undefined && this.runner.running?.name !== START
  }

  /** Whether the actor can be dropped without running or committing anything. */
  get isAtRest(): boolean {
    const { connections, lifetime, usedStorage, usedTasks } = this.context
    if (!this.isRunning || usedTasks?.needsRelease || this.record.alarmCrashes !== undefined) return false
    const needsCleanup = this.type.hasStopHook || lifetime !== undefined || connections?.isEmpty === false
    const mayBeEmpty = usedStorage?.hasDeleted === true && this.record.state === undefined
    return this.#isUnused && !needsCleanup && !mayBeEmpty && this.record.isCommitted
  }

  get runsBackgroundTask(): boolean {
    return this.isRunning && this.context.usedTasks?.isRunningInBackground === true
  }

  get hasBackgroundWork(): boolean {
    return (this.context.lifetime?.backgroundWork.size ?? 0) > 0
  }

  /** What the actor is busy with. Idle stops and the host's shutdown both decide from this value. */
  get activity(): Activity {
    const { lifetime, usedTasks } = this.context
    for (const { requestedIn } of lifetime?.backgroundWork ?? []) if (requestedIn === 'serving') return 'working'
    if (this.hasBackgroundWork) return 'finishing'
    return this.runner.running !== undefined || this.mailbox.turns.length > 0 || usedTasks?.isBusy ? 'turns' : 'idle'
  }

  /** Whether the actor is idle, and has no open stream either. */
  get #isUnused(): boolean {
    return this.context.lifetime?.keepsAlive !== true && this.activity === 'idle'
  }

  // Starting and stopping

  /** Reads the connections of a `ConnectedActor`, between its claim and its start. */
  loadConnections(record: ActorRecord): Promise<void> {
    this.record = record
    this.context.connections = new Connections(this, this.context.storage)
    return this.context.connections.load()
  }

  /** Starts the actor. Its host has just committed the claim in `record`. */
  start(record: ActorRecord): void {
    this.record = record
    this.#phase = record.expires ? 'dormant' : 'running'
    this.#refreshedAt = this.host.environment.clock.now()
    this.#usedAt = this.#refreshedAt
    this.fence = toFencingToken(record.version as Version)
    this.context.alarm = record.alarm
    if (this.mailbox.turns[0]?.isStopRequest) return this.stopWithoutHook()

    if (this.#phase === 'dormant') this.runner.runQueued()
    else this.runner.runNext([this.createStartTurn()])
  }

  /** Whether a call must start a dormant actor, which has no data, and therefore no alarm and no connections. */
  needsInstance({ call, isStopRequest, name }: CallTurn): boolean {
    if (this.#phase !== 'dormant' || isStopRequest) return false
    if (name === WAKE_METHOD) return call.args[0] === true && !this.record.wasDeleted
    return name === CONNECT_METHOD || !this.type.isConnectionEvent(name)
  }

  /** Returns the turn that constructs the instance, which must run next. */
  createStartTurn(): LocalTurn {
    this.#phase = 'running'
    return new LocalTurn(START, this.address, () => {
      const instance = createActor(this.type.Class, this.context) as unknown as HostedActor
      this.state = new ActorState(this, instance)
      this.instance = instance
      const finish = (): unknown => this.context.usedTasks?.finishStart()
      const result = instance.onStart()
      return isPromiseLike(result) ? Promise.resolve(result).then(finish) : finish()
    })
  }

  /** Stops gracefully: the running turn finishes, `onStop` runs, and the claim is released. Queued calls move on. */
  stop(): void {
    if (this.#phase === 'claiming') return this.abort()
    // A turn that runs during the stop can still delete the actor, and the turns queued behind it would recreate it.
    if (this.#phase === 'stopping' && this.isDeleted) this.mailbox.refuse(({ name }) => name !== STOP)
    if (!this.isRunning) return
    this.#phase = 'stopping'

    const turn = new LocalTurn(STOP, this.address, () => {
      this.context.lifetime?.stop()
      return this.instance?.onStop()
    })

    this.mailbox.push(turn)
    this.mailbox.refuse((each) => each !== turn && (this.isDeleted || !(each instanceof LocalTurn)))
    this.runner.runQueued()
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
    this.runner.enqueue(turn)
    return turn.result.then(Boolean, () => false)
  }

  /** Stops for a move that is optional, and therefore must not interrupt anything, not even a stream. */
  stopUnlessInUse(): Promise<boolean> {
    return this.stopAfterQueued(
      () => !this.context.lifetime?.keepsAlive && !this.mailbox.turns.some((each) => each instanceof LocalTurn),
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
    this.context.connections?.stopped(staysStopped)
    this.context.usedTasks?.close()
    this.runner.abandon()
    if (this.#stopCause instanceof Turn) this.#stopCause.abandoned(undefined)
    this.context.lifetime?.end()
    for (const turn of this.mailbox.remove(() => true)) turn.refuse(reason)
  }

  /** Called periodically. `now` is on the monotonic clock. */
  sweep(now: number, wallTime: number): void {
    this.runner.checkStuck(now, this.#stopCause instanceof Turn)
    if (!this.isRunning) return
    this.record.replies.expire(wallTime)

    this.mailbox.dropCanceledCalls()
    // Looking for due tasks delays an idle stop, but only running one counts as use.
    if (this.context.connections?.sweep(now) || this.context.lifetime?.keepsAlive) this.#usedAt = now
    else if (now - this.#usedAt >= this.type.idleTimeout && this.#isUnused && !this.context.usedTasks?.hasSuspects) {
      this.#stopCause = 'idle'
      return this.stop()
    }

    if (this.record.expires && now - this.#refreshedAt >= REPLY_TTL_MS / 2) {
      this.#refreshedAt = now
      this.record.save()
    }
    this.context.usedTasks?.sweep()
    if (!this.#isDetached) this.#detach()
  }

  /** Turns encode into Node's buffer pool, which is faster. Only the bytes that last until a sweep are copied out. */
  #detach(): void {
    this.#isDetached = true
    this.record.state?.detach()
    this.record.replies.detach()
    this.state?.detach()
    this.context.connections?.detach()
  }

  /** Stops an instance that must not run any more code. A queued request to stop or delete it still takes effect. */
  stopWithoutHook(reject = (turn: Turn): void => turn.refuse(AGAIN)): void {
    this.#phase = 'stopping'
    this.state = undefined
    this.context.lifetime?.stop()

    const queued = this.mailbox.remove(() => true)
    const request = queued.find(({ isStopRequest }) => isStopRequest)
    for (const turn of queued) {
      if (turn === request || turn.name === CLEANUP) this.runner.start(turn)
      else reject(turn)
    }
    void this.#release()
  }

  /** Gives up the claim. Gateways confirm their frames first, so that the next instance's frames cannot overtake them. */
  async #release(): Promise<void> {
    const staysStopped = this.isDeleted || this.#stopCause !== undefined
    if (this.context.connections?.isEmpty === false) await this.context.connections.flush()
    if (this.record.state === undefined && this.record.storageId !== undefined) await this.context.storage.dropIfEmpty()
    if (this.isStopped) return

    // After an uncaught exception, keep the claim, which tells the next host about the crash (`tasks/crash-guard.ts`).
    if (!(this.host.departure.isCrash && this.context.usedTasks?.needsRelease)) this.record.owner = null
    this.record.save()
    if (this.#stopCause instanceof Turn) this.record.afterCommit(this.#stopCause)
    this.#stopCause = undefined
    const committed = (): void => this.#end('released', AGAIN, staysStopped)
    this.record.afterCommit({ committed, abandoned: () => {} })
  }

  /** See `ReplyCache.acknowledge`. */
  acknowledge(caller: number, oldest: number): void {
    if (this.#phase === 'claiming' || this.isStopped) return

    const { replies } = this.record
    const wasLarge = replies.storesLargeReply(caller)
    replies.acknowledge(caller, oldest)
    // Otherwise the next instance would load the reply, and have no node to ask for a receipt.
    if (wasLarge && this.isRunning && !replies.storesLargeReply(caller)) this.record.save()
  }

  // How turns affect the phase

  /** Called with a stop request that has run, before {@link Activation.turnEnded}. */
  answerAfterRelease(request: Turn): void {
    this.#stopCause = request
  }

  /** Called when a turn's changes have been kept or undone, and its outcome is waiting for the commit. */
  turnEnded(turn: Turn, now: number, isChange: boolean, mustRestart: boolean): void {
    this.#usedAt = now
    this.#isDetached = false
    if (turn.name === START) this.#started(turn)
    if (turn.name === STOP) void this.#release()
    if (isChange) this.context.lifetime?.changes.call()
    if (this.isDeleted || mustRestart || this.#stopCause === turn) this.stop()
  }

  /** Called when every queued turn that can start now has started. */
  stopIfDormant(): void {
    if (this.#phase === 'dormant' && this.#isUnused) this.stop()
  }

  /** After a failed start, the waiting calls fail, and the claim is released so that another host can try. */
  #started({ isError, outcome }: Turn): void {
    if (!isError) return this.context.usedTasks?.started()

    const description = describeError(outcome, this.type.errors, this.host.environment.types)
    this.stopWithoutHook((turn) => {
      if (!(turn instanceof CallTurn) || turn.isStopRequest) turn.refuse(AGAIN)
      else if (typeof this.record.replies.check(turn.header) === 'string') turn.call.failAs(description)
      else mustRun(this, turn)
    })
  }
}
