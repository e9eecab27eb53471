import { type ErrorCode, TsunagiError, withStackOfCaller } from '../../../base/errors.ts'
import type { ConnectError } from '../../link/errors.ts'
import { ErlangError, EXIT, ExitError, toExitReason, withErrorCode } from '../../process/exit-reason.ts'
import { reasonText } from '../../process/reason-text.ts'
import { quoteAtom } from '../../term/atom.ts'
import { type Atom, atom, isTuple, Reference, type Term, tuple } from '../../term/index.ts'
import { envelope, isList } from '../../term/term.ts'

/** The outcome of a call. */
export type RpcOutcome =
  | { readonly kind: 'return'; readonly value: Term }
  | { readonly kind: ExceptionClass; readonly reason: Term; readonly stack: readonly Term[] }
  /** An exit signal killed the process that ran the function. */
  | { readonly kind: 'signal'; readonly reason: Term }
  /** The function was not called. */
  | { readonly kind: 'refused'; readonly reason: Term }

const ERROR = atom('error')
const ERPC = atom('erpc')
const BADRPC = atom('badrpc')
const UNDEF = atom('undef')

/** Converts a thrown value to an Erlang exception. `stack`: the part of the stack trace that callers may see. */
export function thrownOutcome(thrown: unknown, stack: readonly Term[]): RpcOutcome {
  if (thrown instanceof ErlangError) return { kind: 'error', reason: thrown.reason, stack }
  if (thrown instanceof ExitError) return { kind: 'exit', reason: thrown.reason, stack: [] }
  if (thrown instanceof RpcError) {
    const [kind, reason] = thrown.exception
    return { kind, reason, stack: kind === 'error' ? stack : [] }
  }

  const reason = toExitReason(thrown)
  if (thrown instanceof TsunagiError && 'exitReason' in thrown) return { kind: 'exit', reason, stack: [] }
  // The reason is `{{Name, Message}, Stack}` for an Error, and `{{nocatch, Value}, []}` for anything else.
  const what = isTuple(reason) ? reason[0] : reason
  if (thrown instanceof Error) return { kind: 'error', reason: what, stack: withErrorCode(stack, thrown) }
  return { kind: 'throw', reason: isTuple(what) ? what[1] : what, stack: [] }
}

/** The exit reason with which `erpc:execute_call/4` returns an outcome. */
export function erpcReply(ref: Term, outcome: RpcOutcome): Term {
  switch (outcome.kind) {
    case 'return':
      return envelope(ref, atom('return'), outcome.value)
    case 'error':
      return tuple(ref, ERROR, outcome.reason, outcome.stack)
    case 'refused':
      return tuple(ref, ERROR, tuple(ERPC, outcome.reason))
    case 'signal':
      return outcome.reason
    default:
      return envelope(ref, atom(outcome.kind), outcome.reason)
  }
}

/**
 * Parses an exit reason from `erpc:execute_call/4`. A reason without our reference means that the process was killed.
 */
export function readErpcReply(ref: Reference, reason: Term): RpcOutcome {
  if (!isTuple(reason) || !(reason[0] instanceof Reference) || !ref.equals(reason[0])) return { kind: 'signal', reason }
  const [, kind, value, stack] = reason
  if (reason.length === 3) {
    if (kind === atom('return')) return { kind: 'return', value }
    if (kind === atom('throw')) return { kind: 'throw', reason: value, stack: [] }
    if (kind === atom('exit')) return { kind: 'exit', reason: value, stack: [] }
    if (kind === ERROR && isTuple(value) && value[0] === ERPC) return { kind: 'refused', reason: value[1] }
  }
  if (reason.length === 4 && kind === ERROR) return { kind: 'error', reason: value, stack: frames(stack) }
  return { kind: 'signal', reason }
}

/** The outcome for a result or reason that cannot be encoded. `error` gives the cause and the path to the bad value. */
export function unencodable(error: unknown): RpcOutcome {
  const { message, path = '' } = error as Error & { readonly path?: string }
  const what = path === '' ? message : `${message.slice(0, -path.length)}result${path}`
  return { kind: 'error', reason: tuple(atom('unencodable'), what.toWellFormed()), stack: [] }
}

/** The reply of `rex`, which `rpc:call` returns. */
export function rpcReply(outcome: RpcOutcome): Term {
  switch (outcome.kind) {
    case 'return':
      return outcome.value
    case 'throw':
      return outcome.reason
    case 'error':
      return tuple(BADRPC, tuple(EXIT, tuple(outcome.reason, outcome.stack)))
    default:
      return tuple(BADRPC, tuple(EXIT, outcome.reason))
  }
}

/** Reads a reply of `rex`. It does not distinguish thrown values from returned ones. */
export function readRpcReply(reply: Term): RpcOutcome {
  if (!isTuple(reply) || reply.length !== 2 || reply[0] !== BADRPC) return { kind: 'return', value: reply }
  const what = reply[1]
  if (!isTuple(what) || what.length !== 2 || what[0] !== EXIT) return { kind: 'refused', reason: what }
  const reason = what[1]
  if (isTuple(reason) && reason.length === 2 && Array.isArray(reason[1]) && reason[1].every(isTuple)) {
    return { kind: 'error', reason: reason[0], stack: reason[1] }
  }
  return { kind: 'exit', reason, stack: [] }
}

/** Returns the result of a call, or throws its error. @throws RpcError */
export function unwrapOutcome(target: RpcTarget, outcome: RpcOutcome): Term {
  switch (outcome.kind) {
    case 'return':
      return outcome.value
    case 'signal':
      throw killedError(target, outcome.reason)
    case 'refused':
      throw refused(target, outcome.reason)
    default:
      if (outcome.reason === UNDEF && isFrameForTarget(outcome.stack[0], target))
        throw undefinedFunction(target, outcome.stack)
      throw raised(target, outcome.kind, outcome.reason, outcome.stack)
  }
}

/** Whether a stack frame belongs to the called function. Frames contain its arity or its arguments. */
function isFrameForTarget(frame: Term, { module, name, arity }: RpcTarget): boolean {
  if (!isTuple(frame)) return false
  const [itsModule, itsName, its] = frame
  return itsModule === module.value && itsName === name.value && (Array.isArray(its) ? its.length : its) === arity
}

function frames(stack: Term): readonly Term[] {
  return isList(stack) ? stack : []
}

/** How a remote call can fail. */
export type RpcErrorCode = Extract<
  ErrorCode,
  | 'ERR_CALL_EXIT'
  | 'ERR_NOCONNECTION'
  | 'ERR_OVERLOADED'
  | 'ERR_RPC_EXCEPTION'
  | 'ERR_RPC_REFUSED'
  | 'ERR_RPC_UNDEF'
  | 'ERR_TIMEOUT'
>

/** The class of an Erlang exception: raised by `error(Reason)`, `exit(Reason)` or `throw(Value)`. */
export type ExceptionClass = 'error' | 'exit' | 'throw'

/** The parts of an {@link RpcError}. */
export interface RpcFailure {
  readonly code: RpcErrorCode
  readonly class: ExceptionClass
  readonly reason: Term
  readonly stacktrace?: readonly Term[]
  readonly cause?: unknown
}

/** The function that was called, and its node. */
export interface RpcTarget {
  readonly node: string
  readonly module: Atom
  readonly name: Atom
  readonly arity: number
}

/**
 * A remote call failed.
 *
 * - `ERR_RPC_EXCEPTION`: the function raised an exception, with `class`, `reason` and `stacktrace`.
 * - `ERR_RPC_UNDEF`: the function does not exist, or is not exposed.
 * - `ERR_CALL_EXIT`: the process that ran the function was killed, with `reason`.
 * - `ERR_RPC_REFUSED`: the node did not run the function; `reason` is an atom such as `system_limit` or `notsup`.
 * - `ERR_OVERLOADED`: the method did not run, because the queue of every provider was full.
 * - `ERR_NOCONNECTION`: the node cannot be reached, and `cause` is a `ConnectError` with the details; or the
 *   connection was lost during the call, and the function may have run.
 * - `ERR_TIMEOUT`: there was no result in time. The function may still be running; its result is dropped.
 */
export class RpcError extends TsunagiError {
  declare readonly code: RpcErrorCode
  /** The node that was called. */
  readonly node: string
  /** The function in Erlang's notation: `lists:sum/1`. */
  readonly function: string
  readonly class: ExceptionClass
  // Private fields, because Node.js would print own properties in full below the stack trace.
  readonly #reason: Term
  readonly #stacktrace: readonly Term[]

  constructor(target: RpcTarget, failure: RpcFailure, how: string) {
    const called = `${quoteAtom(target.module.name)}:${quoteAtom(target.name.name)}/${target.arity}`
    super(failure.code, `rpc to ${target.node}: ${called} ${how}`, { cause: failure.cause })
    this.node = target.node
    this.function = called
    this.class = failure.class
    this.#reason = failure.reason
    this.#stacktrace = failure.stacktrace ?? []
  }

  /** The reason of the exception, or why the function was not run. */
  get reason(): Term {
    return this.#reason
  }

  /** Erlang's stack trace: a list of `{Module, Function, ArityOrArguments, Location}`, empty if there is none. */
  get stacktrace(): readonly Term[] {
    return this.#stacktrace
  }

  /** The class and reason of the exception that `erpc:call` raises in this case. */
  get exception(): readonly [ExceptionClass, Term] {
    switch (this.code) {
      case 'ERR_CALL_EXIT':
        return ['exit', tuple(atom('signal'), this.reason)]
      case 'ERR_RPC_EXCEPTION':
      case 'ERR_RPC_UNDEF':
        if (this.class === 'throw') return ['throw', this.reason]
        if (this.class === 'exit') return ['exit', tuple(atom('exception'), this.reason)]
        return ['error', tuple(atom('exception'), this.reason, this.stacktrace)]
      default:
        return ['error', tuple(atom('erpc'), this.reason)]
    }
  }

  /** The exit reason of a process that does not catch this error. */
  get exitReason(): Term {
    const [kind, reason] = this.exception
    if (kind === 'exit') return reason
    return tuple(kind === 'throw' ? tuple(atom('nocatch'), reason) : reason, [])
  }

  static {
    RpcError.prototype.name = 'RpcError'
  }
}

/** A `catch` handler that gives an RpcError the stack of the functions that await the promise. */
export const rethrowToCaller = withStackOfCaller(RpcError)

export function raised(target: RpcTarget, kind: ExceptionClass, reason: Term, stacktrace: readonly Term[]): RpcError {
  const failure: RpcFailure = { code: 'ERR_RPC_EXCEPTION', class: kind, reason, stacktrace }
  const how = { error: 'raised', exit: 'exited with', throw: 'threw' }[kind]
  return new RpcError(target, failure, `${how} ${reasonText(reason, stacktrace)}`)
}

export function undefinedFunction(target: RpcTarget, stacktrace: readonly Term[]): RpcError {
  const failure: RpcFailure = { code: 'ERR_RPC_UNDEF', class: 'error', reason: atom('undef'), stacktrace }
  const { name } = target.module
  // A capitalized name is probably an Elixir module, whose atom needs the `Elixir.` prefix.
  const hint = /^[A-Z]/.test(name) && !name.startsWith('Elixir.') ? `; an Elixir module is named Elixir.${name}` : ''
  return new RpcError(target, failure, `is undefined or not exposed on that node${hint}`)
}

/** Creates the error for a call whose process was killed by an exit signal. */
export function killedError(target: RpcTarget, reason: Term): RpcError {
  const how = `was terminated with reason ${reasonText(reason)}`
  return new RpcError(target, { code: 'ERR_CALL_EXIT', class: 'exit', reason }, how)
}

export function refused(target: RpcTarget, reason: Term): RpcError {
  const how = `was refused: ${reasonText(reason)}`
  return new RpcError(target, { code: 'ERR_RPC_REFUSED', class: 'error', reason }, how)
}

/** @param cause why a dial failed */
export function noConnection(target: RpcTarget, cause: ConnectError | undefined): RpcError {
  const failure: RpcFailure = { code: 'ERR_NOCONNECTION', class: 'error', reason: atom('noconnection'), cause }
  const why = cause === undefined ? '' : `: ${cause.reason}`
  return new RpcError(target, failure, `failed: there is no connection${why}`)
}

export function timedOut(target: RpcTarget, timeout: number): RpcError {
  const failure: RpcFailure = { code: 'ERR_TIMEOUT', class: 'error', reason: atom('timeout') }
  return new RpcError(target, failure, `got no answer within ${Math.round(timeout)} ms`)
}
