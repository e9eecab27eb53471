import { TsunagiError } from '../../base/errors.ts'
import { estimateBytes } from '../../base/estimate-bytes.ts'
import { defaultLimits } from '../../base/limits.ts'
import { AGAIN, type CallHeader, REJECTED, REPEATED, refusalWithError } from '../protocol/wire.ts'
import type { HostedClass } from '../runtime/hosted-class.ts'
import type { LiveActor } from '../runtime/live-actor.ts'
import { CallTurn, MOVE, TaskTurn, type Turn } from '../runtime/turn.ts'
import { Backlog, type WaitingCall } from './backlog.ts'

/** A shorter wait is not a backlog, which keeps busy but healthy actors from collecting samples. */
const MIN_BACKLOG_WAIT_MS = 20

type Rejection = readonly [code: 'ERR_LIMIT' | 'ERR_OVERLOADED', message: string]

/** The turns that wait for an actor, and the limits on them. Whoever takes a turn out must refuse, requeue or run it. */
export class TurnMailbox {
  readonly #activation: LiveActor
  #turns: Turn[] = []
  #backlog: Backlog | undefined

  constructor(activation: LiveActor) {
    this.#activation = activation
  }

  /** The next turn comes first. */
  get turns(): readonly Turn[] {
    return this.#turns
  }

  push(turn: Turn): void {
    this.#turns.push(turn)
  }

  unshift(turns: readonly Turn[]): void {
    this.#turns.unshift(...turns)
  }

  shift(): Turn | undefined {
    const turn = this.#turns.shift()
    // An emptied array keeps its capacity, which adds up over many actors.
    if (this.#turns.length === 0) this.#turns = []
    return turn
  }

  remove(isRemoved: (turn: Turn, index: number) => boolean): Turn[] {
    const removed = this.#turns.filter(isRemoved)
    if (removed.length > 0) this.#turns = this.#turns.filter((turn, index) => !isRemoved(turn, index))
    return removed
  }

  /** Removes turns. The callers among them send their calls again. */
  refuse(isRefused: (turn: Turn) => boolean): void {
    for (const turn of this.remove(isRefused)) turn.refuse(AGAIN)
  }

  // Limits

  /** Returns whether there is room for a turn. Otherwise the turn has been rejected. */
  admit(turn: Turn): boolean {
    const { address, host } = this.#activation
    const rejection = this.#findOverload(turn) ?? this.#findExcessBytes(turn)
    if (rejection === undefined) {
      host.problems.admitted(this.#activation, turn)
      return true
    }

    host.problems.overloaded(address, 'its mailbox is full')
    if (turn instanceof CallTurn) turn.refuse(refusalWithError(REJECTED, ...rejection))
    else turn.abandoned(new TsunagiError(...rejection))
    return false
  }

  #findOverload(turn: Turn): Rejection | undefined {
    const { address, host, runner, type } = this.#activation
    const limit = host.environment.limits.actorMailbox
    if (this.#turns.length < Math.min(limit, type.queue)) return undefined
    // Gateways limit their own events, and rejecting one would leave a hole in a connection's messages. A stop request
    // must reach a stuck actor, whose mailbox is often full.
    if (type.isConnectionEvent(turn.name) || turn.isStopRequest) return undefined
    if (turn instanceof TaskTurn || turn.name === MOVE) return undefined
    if (this.#turns.length >= limit) {
      return ['ERR_LIMIT', `the actor ${address} has ${limit} calls waiting (limits.actorMailbox)`]
    }
    if (!(turn instanceof CallTurn)) return undefined

    this.dropCanceledCalls()
    // Background tasks can queue many exclusive functions, which must not crowd out calls.
    const calls = this.#turns.reduce((count, each) => count + (each instanceof CallTurn ? 1 : 0), 0)
    if (calls + (runner.running === undefined ? 0 : 1) <= type.queue) return undefined
    return ['ERR_OVERLOADED', `the actor ${address} is overloaded: its queue of ${type.queue} calls is full`]
  }

  #findExcessBytes(turn: Turn): Rejection | undefined {
    const { address, host, type } = this.#activation
    if (this.#turns.length === 0 || !(turn instanceof CallTurn) || !type.methods.has(turn.name)) return undefined
    const { actorMailbox, mailboxBytes } = host.environment.limits
    turn.bytes = estimateBytes(turn.call.args)
    // Small calls reach `limits.actorMailbox` before the byte limit, so add up the mailbox only for large calls.
    if (turn.bytes * Math.min(actorMailbox, defaultLimits.actorMailbox) <= mailboxBytes) return undefined

    const bytes = this.#turns.reduce((sum, each) => sum + (each instanceof CallTurn ? each.bytes : 0), turn.bytes)
    if (bytes <= mailboxBytes) return undefined
    const message = `the calls waiting for the actor ${address} exceed ${mailboxBytes} bytes (limits.mailboxBytes)`
    return ['ERR_LIMIT', message]
  }

  /** Behind a method that hangs, calls that have timed out would use up their node's `limits.spawnedPerPeer`. */
  dropCanceledCalls(): void {
    if (!this.#turns.some(isCanceled)) return

    // The call after one that was given up inherits its predecessor, as it would if its caller sent it again.
    const lastGivenUp = new Map<number, CallHeader>()
    for (const turn of this.#turns) {
      if (!(turn instanceof CallTurn)) continue
      const givenUp = lastGivenUp.get(turn.header.caller)
      if (givenUp?.number === turn.header.previous) turn.header = { ...turn.header, previous: givenUp.previous }
      if (isCanceled(turn) && isGivenUp(this.#activation.type, turn)) lastGivenUp.set(turn.header.caller, turn.header)
    }
    this.refuse(isCanceled)
  }

  // Load shedding

  /** Called when a call has run. A backlog lasts until a call finishes promptly, or leaves none waiting. */
  measureBacklog(turn: CallTurn, now: number): void {
    const hasWaited = now - (turn.queuedAt ?? turn.startedAt) >= MIN_BACKLOG_WAIT_MS
    this.#backlog = hasWaited && this.#turns.length > 0 ? (this.#backlog ?? new Backlog(turn.startedAt)) : undefined
    this.#backlog?.finished(toWaitingCall(turn, now), now)
  }

  /** Called before a queued call runs. Rejects that call, or else the ones behind it, as `backlog.ts` describes. */
  shedLateCalls(next: CallTurn): void {
    const backlog = this.#backlog
    if (backlog === undefined) return
    const turns = this.#turns
    const { leftMs, waitedMs } = toWaitingCall(next, next.startedAt)
    const last = leftMs < waitedMs ? turns.findLast((turn) => turn instanceof CallTurn) : undefined
    if (last === undefined) return

    const { address, host, record, type } = this.#activation
    const newest = toWaitingCall(last, next.startedAt)
    const shedIfLate = (turn: Turn | undefined, startsInMs: number, count: number): boolean => {
      if (!(turn instanceof CallTurn) || !type.methods.has(turn.name)) return false
      if (turn.state === 'shed') return true

      if (!backlog.mustReject(toWaitingCall(turn, next.startedAt), startsInMs, newest, count)) return false
      // `ERR_OVERLOADED` guarantees that the call has not run, so it cannot be used if an earlier attempt may have.
      const { call, header } = turn
      if ((header.flags & REPEATED) !== 0 || call.isCanceled || record.replies.hasPassed(header)) return false

      const reason = 'its waiting calls cannot finish within their timeouts'
      host.problems.overloaded(address, reason)
      turn.refuse(refusalWithError(REJECTED, 'ERR_OVERLOADED', `the actor ${address} is overloaded: ${reason}`))
      turn.state = 'shed'
      return true
    }

    if (shedIfLate(next, 0, turns.length + 1)) return
    // Also reject the calls behind it that would time out while it runs.
    const startsInMs = backlog.typicalMs(next.name)
    for (let i = 0; i < turns.length - 1 && shedIfLate(turns[i], startsInMs, turns.length - i); i++);
  }
}

/**
 * Whether the caller has permanently abandoned this call, so that its later calls may run without it. Otherwise they
 * would be refused as out of order, and resent to the back of the mailbox. Under overload, the oldest of them would
 * then time out too, and the calling node would never get a reply.
 *
 * A lost connection also cancels a call, but that call is sent again. Connection events never
 * qualify, because a connection's messages must have no holes.
 */
export function isGivenUp(type: HostedClass, { call, name }: CallTurn): boolean {
  const isAborted = call.isWithdrawn === true
  return type.methods.has(name) && (isAborted || (call.remainingMs ?? Number.POSITIVE_INFINITY) <= 0)
}

function isCanceled(turn: Turn): boolean {
  return turn instanceof CallTurn && turn.call.isCanceled && turn.state !== 'shed'
}

function toWaitingCall({ call, name, queuedAt }: CallTurn, now: number): WaitingCall {
  return { method: name, waitedMs: now - (queuedAt ?? now), leftMs: call.remainingMs ?? Number.POSITIVE_INFINITY }
}
