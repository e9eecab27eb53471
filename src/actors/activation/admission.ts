// Decides which turns may wait in an actor's mailbox.

import { TsunagiError } from '../../base/errors.ts'
import { estimateBytes } from '../../base/estimate-bytes.ts'
import { defaultLimits, type Limits } from '../../base/limits.ts'
import { CONNECT_METHOD, CONNECTION_METHODS } from '../protocol/connection-wire.ts'
import {
  AGAIN,
  type CallHeader,
  DELETE_METHOD,
  REJECTED,
  REPEATED,
  refusalWithError,
  STOP_METHOD,
  WAKE_METHOD,
} from '../protocol/wire.ts'
import type { ReplyCache } from '../records/reply-cache.ts'
import type { HostedClass } from '../runtime/hosted-class.ts'
import type { ReportingHost } from '../runtime/problems.ts'
import { CallTurn, MOVE, TaskTurn, type Turn } from '../runtime/turn.ts'
import { Backlog, type WaitingCall } from './backlog.ts'

/** A shorter wait is not a backlog, which keeps busy but healthy actors from collecting samples. */
const MIN_BACKLOG_WAIT_MS = 20

export interface MailboxOwner {
  readonly address: string
  readonly type: HostedClass
  readonly running: Turn | undefined
  readonly mailbox: readonly Turn[]
  backlog: Backlog | undefined
  removeQueued(isRemoved: (turn: Turn) => boolean): Turn[]
}

export function isStopRequest(turn: Turn | undefined): boolean {
  return turn?.name === STOP_METHOD || turn?.name === DELETE_METHOD
}

export function isConnectionEvent({ type }: MailboxOwner, turn: Turn): boolean {
  return type.takesConnections && CONNECTION_METHODS.has(turn.name)
}

/** Whether a turn must start an actor that has no data, and therefore no alarm and no connections. */
export function needsInstance(activation: MailboxOwner, turn: Turn, wasDeleted: boolean): boolean {
  if (!(turn instanceof CallTurn) || isStopRequest(turn)) return false
  if (turn.name === WAKE_METHOD) return turn.call.args[0] === true && !wasDeleted
  return turn.name === CONNECT_METHOD || !isConnectionEvent(activation, turn)
}

/** Returns whether the mailbox has room for a turn. Otherwise the turn has been rejected. */
export function admit(activation: MailboxOwner, turn: Turn, { environment, problems }: ReportingHost): boolean {
  const error =
    findOverload(activation, turn, environment.limits.actorMailbox) ??
    findExcessBytes(activation, turn, environment.limits)
  if (error === undefined) {
    problems.admitted(activation, turn)
    return true
  }

  problems.overloaded(activation.address, 'its mailbox is full')
  if (turn instanceof CallTurn) turn.refuse(refusalWithError(REJECTED, ...error))
  else turn.abandoned(new TsunagiError(...error))
  return false
}

/** Called when a call has run. A backlog lasts until a call finishes promptly, or leaves none waiting. */
export function measureBacklog(activation: MailboxOwner, turn: CallTurn, now: number): void {
  const hasWaited = now - (turn.queuedAt ?? turn.startedAt) >= MIN_BACKLOG_WAIT_MS
  const hasBacklog = hasWaited && activation.mailbox.length > 0
  activation.backlog = hasBacklog ? (activation.backlog ?? new Backlog(turn.startedAt)) : undefined
  activation.backlog?.finished(toWaitingCall(turn, now), now)
}

function toWaitingCall({ call, name, queuedAt }: CallTurn, now: number): WaitingCall {
  return { method: name, waitedMs: now - (queuedAt ?? now), leftMs: call.remainingMs ?? Number.POSITIVE_INFINITY }
}

/** Called before a queued call runs. Rejects that call, or else the ones behind it, as `backlog.ts` describes. */
export function shedLateCalls(
  activation: MailboxOwner,
  next: CallTurn,
  replies: ReplyCache,
  host: ReportingHost,
): void {
  const { address, backlog, mailbox, type } = activation
  if (backlog === undefined) return
  const { leftMs, waitedMs } = toWaitingCall(next, next.startedAt)
  const last = leftMs < waitedMs ? mailbox.findLast((turn) => turn instanceof CallTurn) : undefined
  if (last === undefined) return

  const newest = toWaitingCall(last, next.startedAt)
  const shedIfLate = (turn: Turn | undefined, startsInMs: number, count: number): boolean => {
    if (!(turn instanceof CallTurn) || !type.methods.has(turn.name)) return false
    if (turn.state === 'shed') return true

    if (!backlog.mustReject(toWaitingCall(turn, next.startedAt), startsInMs, newest, count)) return false
    // `ERR_OVERLOADED` guarantees that the call has not run, so it cannot be used if an earlier attempt may have.
    if ((turn.header.flags & REPEATED) !== 0 || turn.call.isCanceled || replies.hasPassed(turn.header)) return false

    const reason = 'its waiting calls cannot finish within their timeouts'
    host.problems.overloaded(address, reason)
    turn.refuse(refusalWithError(REJECTED, 'ERR_OVERLOADED', `the actor ${address} is overloaded: ${reason}`))
    turn.state = 'shed'
    return true
  }

  if (shedIfLate(next, 0, mailbox.length + 1)) return
  // Also reject the calls behind it that would time out while it runs.
  const startsInMs = backlog.typicalMs(next.name)
  for (let i = 0; i < mailbox.length - 1 && shedIfLate(mailbox[i], startsInMs, mailbox.length - i); i++);
}

/**
 * Whether the caller has permanently abandoned this call, so that its later calls may run without it. Otherwise they
 * would be refused as out of order, and resent to the back of the mailbox. Under overload, the oldest of them would
 * then time out too, and the calling node would never get a reply.
 *
 * A lost connection also cancels a call, but that call is sent again. Connection events never
 * qualify, because a connection's messages must have no holes.
 */
export function isGivenUp({ type }: MailboxOwner, { call, name }: CallTurn): boolean {
  const isAborted = call.isWithdrawn === true
  return type.methods.has(name) && (isAborted || (call.remainingMs ?? Number.POSITIVE_INFINITY) <= 0)
}

/** Behind a method that hangs, calls that have timed out would use up their node's `limits.spawnedPerPeer`. */
export function dropCanceledCalls(activation: MailboxOwner): void {
  const isCanceled = (turn: Turn): boolean => turn instanceof CallTurn && turn.call.isCanceled && turn.state !== 'shed'
  if (!activation.mailbox.some(isCanceled)) return

  // The call after one that was given up inherits its predecessor, as it would if its caller sent it again.
  const lastGivenUp = new Map<number, CallHeader>()
  for (const turn of activation.mailbox) {
    if (!(turn instanceof CallTurn)) continue
    const givenUp = lastGivenUp.get(turn.header.caller)
    if (givenUp?.number === turn.header.previous) turn.header = { ...turn.header, previous: givenUp.previous }
    if (isCanceled(turn) && isGivenUp(activation, turn)) lastGivenUp.set(turn.header.caller, turn.header)
  }

  for (const turn of activation.removeQueued(isCanceled)) turn.refuse(AGAIN)
}

function findExcessBytes(
  { address, mailbox, type }: MailboxOwner,
  turn: Turn,
  limits: Pick<Limits, 'actorMailbox' | 'mailboxBytes'>,
): ['ERR_LIMIT', string] | undefined {
  if (mailbox.length === 0 || !(turn instanceof CallTurn) || !type.methods.has(turn.name)) return undefined
  turn.bytes = estimateBytes(turn.call.args)
  // Small calls reach `limits.actorMailbox` before the byte limit, so add up the mailbox only for large calls.
  if (turn.bytes * Math.min(limits.actorMailbox, defaultLimits.actorMailbox) <= limits.mailboxBytes) return undefined

  const bytes = mailbox.reduce((sum, each) => sum + (each instanceof CallTurn ? each.bytes : 0), turn.bytes)
  if (bytes <= limits.mailboxBytes) return undefined
  return [
    'ERR_LIMIT',
    `the calls waiting for the actor ${address} exceed ${limits.mailboxBytes} bytes (limits.mailboxBytes)`,
  ]
}

function findOverload(
  activation: MailboxOwner,
  turn: Turn,
  limit: number,
): ['ERR_LIMIT' | 'ERR_OVERLOADED', string] | undefined {
  const { address, mailbox, running, type } = activation
  if (mailbox.length < Math.min(limit, type.queue)) return undefined
  // Gateways limit their own events, and rejecting one would leave a hole in a connection's messages. A stop request
  // must reach a stuck actor, whose mailbox is often full.
  if (isConnectionEvent(activation, turn) || isStopRequest(turn) || turn instanceof TaskTurn) return undefined
  if (turn.name === MOVE) return undefined
  if (mailbox.length >= limit)
    return ['ERR_LIMIT', `the actor ${address} has ${limit} calls waiting (limits.actorMailbox)`]
  if (!(turn instanceof CallTurn)) return undefined

  dropCanceledCalls(activation)
  // Background tasks can queue many exclusive functions, which must not crowd out calls.
  const calls = activation.mailbox.reduce((count, each) => count + (each instanceof CallTurn ? 1 : 0), 0)
  if (calls + (running === undefined ? 0 : 1) <= type.queue) return undefined
  return ['ERR_OVERLOADED', `the actor ${address} is overloaded: its queue of ${type.queue} calls is full`]
}
