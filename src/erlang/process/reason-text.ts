import { printableLines } from '../../base/terminal-text.ts'
import { atom, isAtom, quoteAtom } from '../term/atom.ts'
import { Verbatim } from '../term/printer.ts'
import { entries, isList, isMapLike, isTuple, type MapLike, print, type Term, type Tuple, tuple } from '../term/term.ts'
import { maskRedacted } from './redaction.ts'

/** Maximum length of the text in characters. A reason can contain large terms. */
const MAX_TEXT_LENGTH = 500

/** Maximum nesting of reasons, as in `{shutdown, {failed_to_start_child, Id, {Reason, Stacktrace}}}`. */
const MAX_DEPTH = 8

/** Explanations of Erlang's errors. The argument is the function at the top of the stack trace. */
const ERROR_EXPLANATIONS: Readonly<Record<string, (at: string) => string>> = {
  badarg: (at) => `bad argument in a call to ${at}`,
  badarith: () => 'bad argument in an arithmetic expression',
  cond_clause: () => 'no condition in a cond is true',
  function_clause: (at) => `no function clause matching ${at}`,
  if_clause: () => 'no condition in an if is true',
  undef: (at) => `undefined function ${at}`,
}

/** Explanations of errors that contain a value: `{badmatch, Value}`. */
const ERRORS_WITH_VALUE: Readonly<Record<string, (value: string) => string>> = {
  bad_return_value: (value) => `a callback returned ${value}`,
  badarg: (value) => `bad argument ${value}`,
  badarity: (value) => `function called with a wrong number of arguments: ${value}`,
  badfun: (value) => `${value} is not a function`,
  badkey: (value) => `no key ${value} in the map`,
  badmap: (value) => `${value} is not a map`,
  badmatch: (value) => `no match of right hand side value ${value}`,
  badrecord: (value) => `${value} is not the expected record`,
  case_clause: (value) => `no case clause matching ${value}`,
  else_clause: (value) => `no else clause matching ${value}`,
  nocatch: (value) => `${value} was thrown and not caught`,
  try_clause: (value) => `no try clause matching ${value}`,
  with_clause: (value) => `no with clause matching ${value}`,
}

/** Tags of tuples that contain another reason. */
const WRAPPERS: ReadonlySet<string> = new Set(['badrpc', 'erpc', 'shutdown', 'signal'])

/**
 * Formats an exit reason or the reason of an exception as human-readable text: `RuntimeError: out of stock`.
 *
 * Explains crashes with a stack trace (Elixir exceptions, Erlang errors and JavaScript errors), failed calls, and the
 * wrappers that `erpc`, `rpc` and supervisors put around them. Any other reason is printed as a term.
 *
 * @param stack the stack trace, if `reason` doesn't contain it
 */
export function reasonText(reason: Term, stack: Term = []): string {
  // Exception messages come from a peer and can contain control characters.
  const text = printableLines(explain(maskRedacted(reason), stack, MAX_DEPTH))
  return text.length > MAX_TEXT_LENGTH ? `${text.slice(0, MAX_TEXT_LENGTH - 1).toWellFormed()}…` : text
}

function explain(reason: Term, stack: Term, depth: number): string {
  if (depth === 0) return termText(reason)
  if (isAtom(reason)) {
    const frame = isStack(stack) ? functionText(stack[0]) : undefined
    const format = Object.hasOwn(ERROR_EXPLANATIONS, reason.name) ? ERROR_EXPLANATIONS[reason.name] : undefined
    return format === undefined || frame === undefined ? termText(reason) : `${reason.name}: ${format(frame)}`
  }
  if (isTuple(reason)) return explainTuple(reason, depth - 1) ?? termText(inlineExplanations(reason, depth - 1))
  return exceptionText(reason, depth - 1) ?? termText(reason)
}

/** Returns undefined for an unknown kind of tuple. */
function explainTuple(reason: Tuple, depth: number): string | undefined {
  const [tag, value, last] = reason
  if (reason.length === 2) {
    if (isStack(value) || (isList(value) && value.length === 0 && !isAtom(tag))) return explain(tag, value, depth)
    const call = callText(value)
    if (call !== undefined) return `${explain(tag, [], depth)}, in ${call}`
  }

  if (!isAtom(tag)) return undefined
  const { name } = tag
  if (name === 'EXIT') return explain(reason.at(-1), [], depth)
  if (name === 'exception') return explain(value, last, depth)
  if (name === 'failed_to_start_child') return `child ${termText(value)} failed to start: ${explain(last, [], depth)}`
  if (name === 'badkey' && reason.length === 3) return `badkey: no key ${termText(value)} in ${termText(last)}`
  if (reason.length !== 2) return undefined
  if (WRAPPERS.has(name)) return `${name}: ${explain(value, [], depth)}`
  if (Object.hasOwn(ERRORS_WITH_VALUE, name)) return `${name}: ${ERRORS_WITH_VALUE[name]?.(termText(value))}`
  // `{'TypeError', <<"x is not a function">>}`: a JavaScript error, see `toExitReason`.
  return typeof value === 'string' && /^[A-Z]\w*$/.test(name) ? `${name}: ${value}` : undefined
}

/**
 * Formats an Elixir exception, or returns undefined if `term` is not one. For exceptions that compute their message
 * from their fields, the fields are shown instead.
 */
function exceptionText(term: Term, depth: number): string | undefined {
  if (!isMapLike(term) || field(term, '__exception__') !== true) return undefined
  const struct = field(term, '__struct__')
  if (!isAtom(struct)) return undefined

  const name = struct.name.replace(/^Elixir\./, '')
  const message = field(term, 'message')
  if (typeof message === 'string' && message !== '') return `${name}: ${message}`
  if (message instanceof Uint8Array) return `${name}: ${Buffer.from(message).toString()}`
  if (name === 'ErlangError') return explain(field(term, 'original'), [], depth)

  const fields: string[] = []
  for (const [key, value] of entries(term)) {
    if (!String(key).startsWith('__') && value !== null && value !== '')
      fields.push(`${String(key)} ${termText(value)}`)
  }
  return fields.length === 0 ? name : `${name}: ${fields.join(', ')}`
}

/** Reads a field of a struct, regardless of the `maps` option. */
function field(struct: MapLike, name: string): Term {
  return struct instanceof Map ? (struct.get(atom(name)) ?? struct.get(name)) : (struct as Record<string, Term>)[name]
}

/**
 * Replaces crashes and exceptions in a tuple with their text. Long tuples are returned unchanged, because a peer can
 * send any size.
 */
function inlineExplanations(reason: Tuple, depth: number): Tuple {
  if (reason.length > 4 || depth <= 0) return reason
  const parts = Array.from(reason, (part) => {
    const isCrash = isTuple(part) && part.length === 2 && isStack(part[1])
    const text = isCrash ? explain(part, [], depth) : exceptionText(part, depth)
    if (text !== undefined) return new Verbatim(text) as unknown as Term
    return isTuple(part) ? inlineExplanations(part, depth - 1) : part
  })
  return tuple(...parts)
}

/** Whether a term is a non-empty stack trace: `[{Module, Function, ArityOrArguments, Location}]`. */
function isStack(term: Term): term is readonly [Tuple, ...Term[]] {
  if (!isList(term)) return false
  const [frame] = term
  return isTuple(frame) && frame.length === 4 && functionText(frame) !== undefined && Array.isArray(frame[3])
}

/** `lists:sum/1` or `Enum.sum/1`, for a stack frame or any other tuple of module, function and arity (or arguments). */
function functionText([module, name, args]: Tuple): string | undefined {
  if (!isAtom(module) || !isAtom(name)) return undefined
  return `${qualified(module.name, name.name)}/${isList(args) ? args.length : termText(args)}`
}

/** Formats `{Module, Function, Arguments}`, a call that failed because another process exited. */
function callText(term: Term): string | undefined {
  if (!isTuple(term) || term.length !== 3) return undefined
  const [module, name, args] = term
  if (!isAtom(module) || !isAtom(name) || !isList(args)) return undefined
  return `${qualified(module.name, name.name)}(${args.map((arg) => print(arg, { length: 40 })).join(', ')})`
}

function qualified(module: string, name: string): string {
  if (module.startsWith('Elixir.')) return `${module.slice('Elixir.'.length)}.${name}`
  return `${quoteAtom(module)}:${quoteAtom(name)}`
}

/** Formats a term for use in a sentence. */
export function termText(term: Term): string {
  return print(maskRedacted(term), { length: MAX_TEXT_LENGTH })
}
