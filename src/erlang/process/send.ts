import { TsunagiError } from '../../base/errors.ts'
import { isAtom } from '../term/atom.ts'
import { EncodeError } from '../term/errors.ts'
import { Pid, Reference } from '../term/identifiers.ts'
import { copyMessage } from '../term/message-copy.ts'
import type { Term } from '../term/term.ts'
import { type Destination, toAddress } from './address.ts'
import { unencodableReason } from './exit-reason.ts'
import { castMessage, isReply } from './gen.ts'
import { removeRequestMonitor } from './monitors.ts'
import type { ProcessTable } from './process-table.ts'

export const ONE_WAY_ADVICE = 'It sends one message, and does not wait. To pass options, use call()'

/** The process that a message or signal comes from. */
export interface Sender {
  readonly pid: Pid
  readonly table: ProcessTable
  /** Set for an internal process, whose protocol decides itself which parts of a message need a copy. */
  readonly sharesMessages?: boolean
}

/** An internal message that never leaves its node, and is passed by reference. */
export abstract class LocalMessage {}

/** Returns what a receiver on this node gets. @throws EncodeError */
export function forLocalReceiver(from: Sender, message: Term): Term {
  return from.sharesMessages || message instanceof LocalMessage ? message : copyMessage(message, from.table.terms)
}

/** Returns the exit reason that a link or monitor on this node gets. Like `sendReason`, it never fails. */
export function reasonForLocalReceiver(table: ProcessTable, reason: Term): Term {
  try {
    return copyMessage(reason, table.terms)
  } catch (error) {
    return unencodableReason(error)
  }
}

/**
 * Sends a message. Returns false if the connection to a remote receiver is over its high-water mark.
 *
 * @param owner if `to` is an alias: the process that created it, if known
 * @throws TsunagiError `ERR_NOPROC` for a bare name that is not registered, like Erlang's `Name ! Message`. As in
 *   Erlang, a pid or `{ name, node }` without a process is not an error.
 */
export function sendMessage(from: Sender, to: Destination, message: Term, owner?: Pid): boolean {
  const { table } = from
  const { router } = table
  const address = toAddress(to, router.nodeAtom)

  if (address instanceof Pid) {
    if (address.nodeAtom !== router.nodeAtom) return router.sendToPid(from.pid, address, message)
    table.find(address)?.deliver(forLocalReceiver(from, message), 0)
    return true
  }

  if (address instanceof Reference) {
    if (address.nodeAtom !== router.nodeAtom) {
      const hasRoom = router.sendToAlias(from.pid, address, message, owner)
      if (isReply(message)) removeRequestMonitor(table, address)
      return hasRoom
    }
    table.references.find(address)?.receiver?.deliver(forLocalReceiver(from, message), 0)
    return true
  }

  if (address.node !== router.nodeAtom) return router.sendToName(from.pid, address.node, address.name, message)
  const process = table.names.find(address.name)
  if (process !== undefined) process.deliver(forLocalReceiver(from, message), 0)
  else if (typeof to === 'string' || isAtom(to)) {
    throw new TsunagiError('ERR_NOPROC', `no process is registered as ${address.name.name}`)
  }
  return true
}

/** Sends a cast. A name that is not registered is not an error, as in OTP's `gen_server:cast`. */
export function sendCast(from: Sender, to: Destination, message: Term): boolean {
  const address = toAddress(to, from.table.router.nodeAtom)
  try {
    return sendMessage(from, address, castMessage(message))
  } catch (error) {
    throw EncodeError.of(error, 1)
  }
}

/** Sends an exit signal, like Erlang's `exit/2`. */
export function sendExit(from: Sender, to: Pid, reason: Term): void {
  const { router } = from.table
  if (to.nodeAtom === router.nodeAtom)
    from.table.find(to)?.receiveExit('exit', from.pid, forLocalReceiver(from, reason))
  else router.exit2(from.pid, to, reason)
}
