import { type ErrorCode, TsunagiError } from '../../base/errors.ts'
import { atom } from '../term/atom.ts'
import { Pid, Reference } from '../term/identifiers.ts'
import { type Term, tuple } from '../term/term.ts'
import { type Address, nodeOf } from './address.ts'
import { NOCONNECTION, NOPROC } from './exit-reason.ts'
import { reasonText } from './reason-text.ts'

/** The codes of a {@link CallError}. */
export type CallErrorCode = Extract<ErrorCode, 'ERR_CALL_EXIT' | 'ERR_NOCONNECTION' | 'ERR_NOPROC' | 'ERR_TIMEOUT'>

/**
 * A call that failed.
 *
 * - `ERR_TIMEOUT`: no reply arrived in time. The server may still be working on the call; a late reply is dropped.
 * - `ERR_NOPROC`: there is no such process.
 * - `ERR_NOCONNECTION`: the process's node cannot be reached, or the connection was lost.
 * - `ERR_CALL_EXIT`: the process exited before it replied. `reason` is its exit reason.
 */
export class CallError extends TsunagiError {
  declare readonly code: CallErrorCode
  // These fields are private because Node.js prints an error's own properties in full below the stack trace.
  readonly #target: Address
  readonly #reason: Term

  constructor(code: CallErrorCode, message: string, target: Address, reason: Term) {
    super(code, message)
    this.#target = target
    this.#reason = reason
  }

  /** The process that was called. */
  get target(): Address {
    return this.#target
  }

  /**
   * The reason with which OTP's `gen_server:call` would exit: `timeout`, `noproc`, `{nodedown, Node}`, or the server's
   * exit reason.
   */
  get reason(): Term {
    return this.#reason
  }

  /** The exit reason of a process that doesn't catch this error: `{Reason, {gen_server, call, [Target]}}`. */
  get exitReason(): Term {
    const { target } = this
    const where = target instanceof Pid || target instanceof Reference ? target : tuple(target.name, target.node)
    return tuple(this.reason, tuple(atom('gen_server'), atom('call'), [where]))
  }

  static {
    CallError.prototype.name = 'CallError'
  }
}

/** Creates the error for a call whose monitor fired with `reason`. */
export function callErrorFromExit(target: Address, reason: Term): CallError {
  const to = formatTarget(target)
  if (reason === NOPROC) return new CallError('ERR_NOPROC', `call to ${to}: no such process`, target, reason)
  if (reason === NOCONNECTION) {
    const node = nodeOf(target)
    const nodedown = tuple(atom('nodedown'), node)
    return new CallError('ERR_NOCONNECTION', `call to ${to}: no connection to ${node.name}`, target, nodedown)
  }
  const cause = `it exited with reason ${reasonText(reason)}`
  return new CallError('ERR_CALL_EXIT', `call to ${to}: ${cause}`, target, reason)
}

export function timeoutError(target: Address, timeout: number): CallError {
  return new CallError(
    'ERR_TIMEOUT',
    `call to ${formatTarget(target)}: no reply within ${Math.round(timeout)} ms`,
    target,
    atom('timeout'),
  )
}

/** Describes the target of a call in messages. */
export function formatTarget(target: Address): string {
  if (target instanceof Pid || target instanceof Reference) return target.toString()
  return `${target.name.name} on ${target.node.name}`
}
