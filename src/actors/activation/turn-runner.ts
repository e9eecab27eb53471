// An actor's code runs in *turns*: one method, hook or exclusive function at a time. This file follows a turn from top to
// bottom: it is queued, it may start, it runs, and its outcome waits for a commit.
//
// Invariants:
//
// - At most one turn runs at a time, and a turn starts only while the host holds the lock that the record names.
// - The next turn starts without waiting for the previous commit, but every outcome waits for the commits of all turns
//   up to its own.
// - Every turn that is enqueued ends in exactly one way: it is refused without having run, its outcome is delivered
//   after its commit, or it is abandoned because that commit is in doubt.
// - After the claim, turns wait only while another turn runs or `#isPaused` is set. Whatever ends either condition
//   calls `runQueued`.
import { withoutContext } from '../../base/async-context.ts'
import { hasCode, TsunagiError } from '../../base/errors.ts'
import { isPromiseLike } from '../../base/promise-like.ts'
import { discardResult } from '../../calls/streams/streams.ts'
import { AGAIN, DELETE_METHOD, INTERRUPTED, STUCK_TURN_MS, WAKE_METHOD } from '../protocol/wire.ts'
import type { HostedActor } from '../runtime/hosted-class.ts'
import { CallTurn, currentTurn, LocalTurn, runInTurn, START, STOP, type Turn } from '../runtime/turn.ts'
import { fireAlarm } from './alarm.ts'
import { mustRun, saveReply } from './call-replies.ts'
import type { TurnMailbox } from './mailbox.ts'
import { type ChangingActor, keepOrRollBack } from './turn-changes.ts'

/** An `Activation`, which decides what its turns mean for its phase. */
export interface RunnerOwner extends ChangingActor {
  readonly mailbox: TurnMailbox
  readonly isStopping: boolean
  needsInstance(turn: CallTurn): boolean
  createStartTurn(): Turn
  answerAfterRelease(request: Turn): void
  turnEnded(turn: Turn, now: number, isChange: boolean, mustRestart: boolean): void
  stopIfDormant(): void
  stopWithoutHook(): void
}

/** Runs the turns of one actor. It owns the running turn, and never changes the actor's phase. */
export class TurnRunner {
  running: Turn | undefined
  readonly #activation: RunnerOwner
  /** Set while queued turns must wait, because commits have fallen behind or the actor is yielding to the event loop. */
  #isPaused = false

  constructor(activation: RunnerOwner) {
    this.#activation = activation
  }

  /** The running turn, if the calling code is a part of it. */
  get current(): Turn | undefined {
    const { running } = this
    return running?.isUntracked || running === currentTurn() ? running : undefined
  }

  /** Runs a turn now if the actor is free, and otherwise queues it. */
  enqueue(turn: Turn): void {
    const { host, isRunning, isStopped, isStopping, mailbox } = this.#activation
    if (isStopping || isStopped) return turn.refuse(AGAIN)
    if (!mailbox.admit(turn)) return

    const { clock } = host.environment
    if (this.running?.state === 'stuck' && turn instanceof CallTurn) {
      turn.call.explainDelay(this.running.describeDelay(clock.now()))
    }

    const isFree = isRunning && this.running === undefined && !this.#isPaused
    if (isFree && mailbox.turns.length === 0) this.start(turn)
    else {
      if (turn instanceof CallTurn) turn.queuedAt = clock.now()
      mailbox.push(turn)
    }
    if (isFree) this.runQueued()
  }

  /** Queues turns ahead of all others, unless the last turn has started. */
  runNext(turns: readonly Turn[]): void {
    const { isRunning, mailbox } = this.#activation
    if (!isRunning && !mailbox.turns.some((turn) => turn instanceof LocalTurn)) return
    mailbox.unshift(turns)
    this.runQueued()
  }

  runQueued(): void {
    const { mailbox } = this.#activation
    while (this.running === undefined && !this.#isPaused && mailbox.turns.length > 0) {
      this.start(mailbox.shift() as Turn)
    }
    this.#activation.stopIfDormant()
  }

  /** Runs the next turn, unless the host has lost its lock, or the turn's call is too late or has already run. */
  start(turn: Turn): void {
    const activation = this.#activation
    const { host, mailbox, record } = activation
    const { environment } = host
    turn.startedAt = environment.clock.now()

    // A turn that only reads commits nothing, so only the lock shows that no other host has changed the state.
    if (environment.hostLock(turn.startedAt) !== record.owner) {
      turn.refuse(AGAIN)
      return activation.abort()
    }
    if (turn instanceof CallTurn) {
      if (turn.queuedAt !== undefined) mailbox.shedLateCalls(turn)
      if (turn.state === 'shed') return record.replies.skip(turn.header, environment.wallClock())
      if (!mustRun(activation, turn)) return
      if (activation.needsInstance(turn)) return mailbox.unshift([activation.createStartTurn(), turn])
    }
    this.#run(turn as CallTurn | LocalTurn)
  }

  #run(turn: CallTurn | LocalTurn): void {
    const activation = this.#activation
    const { context, host, type } = activation
    this.running = turn
    turn.state = 'running'
    turn.isBlocking = type.isSlow(turn.name)
    if (turn.isBlocking) host.environment.later(() => (turn.isBlocking = false))
    turn.isReadOnly = turn instanceof CallTurn && type.readOnly.has(turn.name)
    activation.state?.checkBetweenTurns(turn.startedAt, turn.isReadOnly || turn.name === STOP)
    context.connections?.turnStarted(turn)

    // Without async tracking, all of the actor's code is attributed to the running turn. That would be wrong if other
    // code, such as background work, can run meanwhile.
    const isAsync = type.isAsync || context.lifetime !== undefined || context.usedTasks !== undefined
    let result: unknown
    try {
      if (turn instanceof LocalTurn) result = turn.inContext(() => runInTurn(turn, isAsync, turn.work))
      else result = withoutContext(() => runInTurn(turn, isAsync, () => this.#invoke(turn)))
    } catch (error) {
      return this.#finish(turn, true, error)
    }
    if (!isPromiseLike(result)) return this.#finish(turn, false, result)

    turn.isUntracked = !isAsync
    type.isAsync = true
    if (type.turnTimeout !== Number.POSITIVE_INFINITY) {
      turn.timer = host.environment.clock.after(type.turnTimeout, () => this.#interrupt(turn, 'turnTimeout'))
    }

    const resume = (isError: boolean) => (outcome: unknown) => {
      if (turn.isFinished) return turn instanceof CallTurn ? discardResult(outcome) : undefined
      this.#stopWatching(turn)
      this.#finish(turn, isError, outcome)
      if (turn.isError && activation.state !== undefined) activation.state.hasFailedAsyncTurn = true
      this.runQueued()
    }
    Promise.resolve(result).then(resume(false), resume(true))
  }

  #invoke(turn: CallTurn): unknown {
    const { context, instance, type } = this.#activation
    if (turn.name === WAKE_METHOD) return fireAlarm(this.#activation)
    if (type.isConnectionEvent(turn.name)) return context.connections?.handle(turn)
    if (turn.name === DELETE_METHOD) turn.deletesActor = true
    return turn.isStopRequest ? undefined : turn.call.run(type.methods, instance as HostedActor)
  }

  /** Keeps or undoes a turn's changes, queues its outcome behind the commit, and then acts on what the turn has caused. */
  #finish(turn: Turn, isError: boolean, outcome: unknown): void {
    const activation = this.#activation
    const { host, mailbox, record, type } = activation
    turn.finish(isError, outcome)
    if (activation.isStopped) return turn instanceof CallTurn ? discardResult(outcome) : undefined

    const isChange = keepOrRollBack(activation, turn)
    // The turn wrote to an old copy of the state, so the actor must restart. A retry would write the same value to that
    // copy, and the check would not notice it. A restart also cuts off the code of a failed turn that keeps editing.
    const mustRestart = !isError && turn.isError && hasCode(turn.outcome, 'ERR_ACTOR_STATE')

    this.running = undefined
    if (activation.isStopping) mailbox.refuse((each) => each instanceof CallTurn)
    const now = host.environment.clock.now()
    host.turnEnded(activation, turn, now)
    if (turn instanceof CallTurn) mailbox.measureBacklog(turn, now)

    if (turn instanceof CallTurn && !saveReply(activation, turn, isChange)) turn.refuse(INTERRUPTED)
    else if (turn.isStopRequest) activation.answerAfterRelease(turn)
    else record.afterCommit(turn)
    activation.turnEnded(turn, now, isChange, mustRestart)

    const mustYield = type.mustYieldAfter(turn, now - turn.startedAt)
    if (record.isBacklogged) void this.#pauseUntil(record.flush())
    else if (mustYield) void this.#pauseUntil(new Promise<void>(host.environment.later))
  }

  async #pauseUntil(event: Promise<unknown>): Promise<void> {
    this.#isPaused = true
    await event
    this.#isPaused = false
    this.runQueued()
  }

  // Turns that do not end

  /** Reports a turn that has been running for too long, or interrupts it if a stop request has run or is queued. */
  checkStuck(now: number, hasStopRequestRun: boolean): void {
    const turn = this.running
    if (turn === undefined || now - turn.startedAt < STUCK_TURN_MS) return
    const { address, host, mailbox } = this.#activation
    const mustStop = hasStopRequestRun || mailbox.turns.some(({ isStopRequest }) => isStopRequest)
    if (mustStop) return this.#interrupt(turn, 'a stop request')

    const reason = turn.describeDelay(now)
    host.problems.stuck(address, turn, reason)
    turn.state = 'stuck'
    for (const each of [turn, ...mailbox.turns]) if (each instanceof CallTurn) each.call.explainDelay(reason)
  }

  /** Fails the running turn. Its code cannot be stopped, so the instance is discarded with it. */
  #interrupt(turn: Turn, cause: string): void {
    const { address, host, type } = this.#activation
    const delay = turn.describeDelay(host.environment.clock.now())
    const error = new TsunagiError('ERR_TIMEOUT', `the actor ${address} was aborted by ${cause}: ${delay}`)
    // The failure of a connection's hook is logged under the hook's name.
    if (!type.isConnectionEvent(turn.name)) host.problems.failed(address, turn.label, error)
    this.#stopWatching(turn)
    this.#finish(turn, true, error)
    if (turn.name !== START && turn.name !== STOP) this.#activation.stopWithoutHook()
  }

  /** Called when the activation has ended. A running turn continues, but its outcome is discarded. */
  abandon(): void {
    const { host, state } = this.#activation
    if (this.running === undefined) return state?.checkBetweenTurns(host.environment.clock.now(), false)
    this.#stopWatching(this.running)
    this.running.abandoned(undefined)
  }

  #stopWatching(turn: Turn): void {
    turn.timer?.cancel()
    if (turn.state === 'stuck') this.#activation.host.problems.unstuck(this.#activation.address)
  }
}
