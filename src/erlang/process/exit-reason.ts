import { basename } from 'node:path'
import { describe, TsunagiError } from '../../base/errors.ts'
import { atom, isAtom } from '../term/atom.ts'
import { Pid, Reference } from '../term/identifiers.ts'
import { charlist, isTuple, type Term, type Tuple, tuple } from '../term/term.ts'
import { reasonText } from './reason-text.ts'

/**
 * Indicates that a process is exiting or has exited. Thrown by `self.exit(reason)`, and by methods such as `receive`
 * after their process has exited. It is also the `reason` of `self.signal`. `code` is `ERR_EXIT`.
 */
export class ExitError extends TsunagiError {
  readonly #reason: Term

  constructor(reason: Term, cause?: unknown) {
    super('ERR_EXIT', `exited with reason ${reasonText(reason)}`, { cause })
    this.#reason = reason
  }

  /** The exit reason, as linked and monitoring processes receive it. */
  get reason(): Term {
    return this.#reason
  }

  static {
    ExitError.prototype.name = 'ExitError'
  }
}

/**
 * An Erlang exception of class `error` with any reason. If an exposed function throws it, the caller gets
 * `error(Reason)`. If a process throws it, its exit reason is `{Reason, []}`. `code` is `ERR_ERLANG`.
 *
 * @example
 * throw new ErlangError(tuple(atom('badkey'), 'name'))
 */
export class ErlangError extends TsunagiError {
  readonly #reason: Term

  constructor(reason: Term, cause?: unknown) {
    super('ERR_ERLANG', `Erlang error: ${reasonText(reason)}`, { cause })
    this.#reason = reason
  }

  get reason(): Term {
    return this.#reason
  }

  get exitReason(): Term {
    return tuple(this.reason, [])
  }

  static {
    ErlangError.prototype.name = 'ErlangError'
  }
}

/**
 * Converts a thrown value to the exit reason of its process.
 *
 * - An {@link ExitError} contains the reason.
 * - Any other error becomes `{Reason, Stack}`. Reason is `{Name, Message}`, such as `{'TypeError', <<"x is not a
 *   function">>}`. Stack is Erlang's list of `{Module, Function, Arity, [{file, File}, {line, Line}]}`. The arity is
 *   always 0, because JavaScript's stack trace doesn't contain it. For the error's `code`, see {@link withErrorCode}.
 * - Any other value becomes `{{nocatch, Value}, []}`, as in Erlang.
 */
export function toExitReason(thrown: unknown): Term {
  if (thrown instanceof ExitError) return thrown.reason
  if (thrown instanceof TsunagiError && 'exitReason' in thrown) return thrown.exitReason as Term
  if (thrown instanceof Error) {
    const reason = tuple(errorNameAtom(thrown), wellFormed(thrown.message))
    return tuple(reason, withErrorCode(toErlangStack(thrown), thrown))
  }
  return tuple(tuple(atom('nocatch'), toSafeTerm(thrown)), [])
}

/** Stands in for the top frame of an error that has none, such as a rejection from `node:fs/promises`. */
const UNKNOWN_FRAME = tuple(atom('javascript'), atom('anonymous'), 0, [])

/**
 * Adds `{code, Code}` to the location of the top stack frame, if the error has a string or a number as its `code`. The
 * location is an open-ended keyword list, so callers that match on `{Name, Message}` are not affected.
 */
export function withErrorCode(stack: readonly Term[], error: Error): readonly Term[] {
  const { code } = error as { readonly code?: unknown }
  if (typeof code !== 'string' && !Number.isFinite(code)) return stack

  const [top = UNKNOWN_FRAME, ...callers] = stack
  const [module, name, arity, location] = top as Tuple
  return [tuple(module, name, arity, [...(location as Term[]), tuple(atom('code'), toSafeTerm(code))]), ...callers]
}

const MAX_STACK_FRAMES = 8

/**
 * Converts a V8 stack trace to Erlang's format. Directories are stripped from file names so that local paths don't leak
 * to peers.
 */
function toErlangStack(error: Error): Tuple[] {
  const frames: Tuple[] = []
  for (const line of String(error.stack ?? '').split('\n')) {
    const match = /^\s+at (?:(?:async )?(.*?) \()?(?:file:\/\/)?([^()]+?):(\d+):\d+\)?$/.exec(line)
    if (match === null || match[2]?.startsWith('node:')) continue
    const file = basename(match[2] as string)
    const location = [tuple(atom('file'), charlist(file)), tuple(atom('line'), Number(match[3]))]
    frames.push(tuple(toAtom(file), toAtom(match[1] ?? 'anonymous'), 0, location))
    if (frames.length === MAX_STACK_FRAMES) break
  }
  return frames
}

function errorNameAtom(error: Error): Term {
  return toAtom(typeof error.name === 'string' && error.name !== '' ? error.name : 'Error')
}

function toAtom(text: string): Term {
  return atom(Array.from(wellFormed(text)).slice(0, 255).join(''))
}

function wellFormed(text: unknown): string {
  return String(text).toWellFormed()
}

/** Keeps simple terms as they are, and replaces other values with a description. */
function toSafeTerm(value: unknown): Term {
  switch (typeof value) {
    case 'string':
      return wellFormed(value)
    case 'bigint':
    case 'boolean':
    case 'undefined':
      return value
    case 'number':
      return Number.isFinite(value) ? value : String(value)
    default:
      if (value === null || isAtom(value) || isTuple(value)) return value
      if (value instanceof Pid || value instanceof Reference) return value
      return describe(value)
  }
}

/** The tags of the messages that report the exit of a linked process and a monitored process, respectively. */
export const EXIT = atom('EXIT')
export const DOWN = atom('DOWN')

export const NORMAL = atom('normal')
export const KILL = atom('kill')
export const KILLED = atom('killed')
export const NOPROC = atom('noproc')
export const NOCONNECTION = atom('noconnection')
export const SHUTDOWN = atom('shutdown')

/** The cause of an exit signal: a broken link, or a call of `exit(pid, reason)`. */
export type ExitSource = 'link' | 'exit'

/**
 * The effect of an exit signal: it is ignored, becomes an `{'EXIT', From, Reason}` message, or terminates the receiver.
 */
export type ExitEffect = 'ignore' | 'message' | 'exit' | 'kill'

/**
 * Applies OTP's rules ("Processes", section "Receiving Exit Signals"). `kill` cannot be trapped and becomes `killed`,
 * but only if it was sent by `exit(pid, kill)`. From a broken link, it is an ordinary reason. `normal` only terminates
 * a process that sends it to itself.
 */
export function exitEffect(source: ExitSource, reason: Term, trapping: boolean, fromItself: boolean): ExitEffect {
  if (source === 'exit' && reason === KILL) return 'kill'
  if (trapping) return 'message'
  if (reason === NORMAL && !(source === 'exit' && fromItself)) return 'ignore'
  return 'exit'
}

/** Whether a reason indicates a clean exit, which is not logged: `normal`, `shutdown` or `{shutdown, _}`. */
export function isCleanExit(reason: Term): boolean {
  return reason === NORMAL || reason === SHUTDOWN || (isTuple(reason) && reason[0] === SHUTDOWN && reason.length === 2)
}

/**
 * Sends a signal that contains an exit reason. Links and monitors must fire even if the reason is a JavaScript value
 * that cannot be encoded. In that case, `replacement` (default: {@link unencodableReason}) provides a substitute.
 */
export function sendReason(reason: Term, send: (reason: Term) => void, replacement = unencodableReason): void {
  try {
    send(reason)
  } catch (error) {
    send(replacement(error))
  }
}

/** `{unencodable_reason, Text}`, sent instead of an exit reason or reply that cannot be encoded. */
export function unencodableReason(error: unknown): Term {
  return tuple(atom('unencodable_reason'), String((error as Error).message).toWellFormed())
}
