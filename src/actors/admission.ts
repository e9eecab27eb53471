// Decides which turns may wait in an actor's mailbox.
import { TsunagiError } from '../base/errors.ts'
import { CONNECTION_METHODS } from './connections/protocol.ts'
import type { HostedClass } from './hosted-class.ts'
import type { ReportingHost } from './problems.ts'
import { AGAIN, DELETE_METHOD, REJECTED, refusalWithError, STOP_METHOD } from './protocol.ts'
import { CallTurn, type Turn } from './turn.ts'

interface MailboxOwner {
  readonly address: string
  readonly type: HostedClass
  readonly running: Turn | undefined
  mailbox: Turn[]
}

export function isStopRequest(turn: Turn | undefined): boolean {
  return turn?.name === STOP_METHOD || turn?.name === DELETE_METHOD
}

export function isConnectionEvent({ type }: MailboxOwner, turn: Turn): boolean {
  return type.takesConnections && CONNECTION_METHODS.has(turn.name)
}

/** Returns whether the mailbox has room for a turn. Otherwise the turn has been rejected. */
export function admit(activation: MailboxOwner, turn: Turn, { environment, problems }: ReportingHost): boolean {
  const error = findOverload(activation, turn, environment.limits.actorMailbox)
  if (error === undefined) {
    problems.admitted(activation, turn)
    return true
  }

  problems.overloaded(activation.address)
  if (turn instanceof CallTurn) turn.refuse(refusalWithError(REJECTED, ...error))
  else turn.abandoned(new TsunagiError(...error))
  return false
}

/** Behind a method that hangs, calls that have timed out would use up their node's `limits.spawnedPerPeer`. */
export function dropCanceledCalls(activation: MailboxOwner): void {
  const isCanceled = (turn: Turn): boolean => turn instanceof CallTurn && turn.call.isCanceled
  const canceled = activation.mailbox.filter(isCanceled)
  activation.mailbox = activation.mailbox.filter((turn) => !isCanceled(turn))
  for (const turn of canceled) turn.refuse(AGAIN)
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
  if (isConnectionEvent(activation, turn) || isStopRequest(turn)) return undefined
  if (mailbox.length >= limit)
    return ['ERR_LIMIT', `the actor ${address} has ${limit} calls waiting (limits.actorMailbox)`]
  if (!(turn instanceof CallTurn)) return undefined

  dropCanceledCalls(activation)
  if (activation.mailbox.length + (running === undefined ? 0 : 1) <= type.queue) return undefined
  return ['ERR_OVERLOADED', `the actor ${address} is overloaded: its queue of ${type.queue} calls is full`]
}
