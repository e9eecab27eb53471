import { inspect, types } from 'node:util'
import { TsunagiError } from '../../base/errors.ts'
import { atomName } from '../../erlang/term/atom.ts'
import { withUndefinedAtoms } from '../../erlang/term/json-values.ts'
import { isList, isTuple, type Term } from '../../erlang/term/term.ts'
import { isPlainObject } from '../../erlang/term/type-guards.ts'
import { moduleAlias } from './names.ts'
import { findOrigin, remember } from './origin.ts'
import { chardata } from './scalars.ts'
import { struct } from './structs.ts'
import { atomFields, field, keywordGet, structModule, structTerm } from './terms.ts'
import { type Decode, defineType, type Type } from './type.ts'

/**
 * An Elixir exception that a function raised or returned. `name` is its module, such as `Ecto.NoResultsError`, and
 * `code` is `ERR_RPC_EXCEPTION`.
 */
export class ElixirError extends TsunagiError {
  /** The exception's fields other than `message`, converted to JavaScript. */
  readonly fields: Readonly<Record<string, unknown>>

  constructor(name: string, message: string, fields: Readonly<Record<string, unknown>> = {}) {
    super('ERR_RPC_EXCEPTION', message)
    this.name = name
    this.fields = fields
    // The stack's first line was written before the name was set.
    Error.captureStackTrace(this, ElixirError)
  }
}

function isException(term: Term): boolean {
  return field(term, '__exception__') === true && structModule(term) !== undefined && atomFields(term) !== undefined
}

/** Some exceptions compute their message in a callback, which only Elixir can run. */
function describeFields(name: string, fields: Readonly<Record<string, unknown>>): string {
  const { postgres, protocol, action, changeset } = fields
  // The `detail` of a database error can contain a whole row.
  if (name === 'Postgrex.Error' && isPlainObject(postgres)) return `${postgres.message} (${postgres.code})`
  if (name === 'Protocol.UndefinedError') return `the value does not implement ${moduleAlias(String(protocol))}`
  if (name === 'Ecto.InvalidChangesetError' && isPlainObject(changeset))
    return `cannot ${action} an invalid changeset: ${JSON.stringify(changeset.errors)}`
  return inspect(fields, { depth: 3, compact: true, breakLength: Infinity })
}

/** `Exception.t()`: an {@link ElixirError}. Any other `Error` is sent as a `RuntimeError`. */
export const exception: Type = defineType<Error, Term>({
  expected: 'an Error',
  accepts: (value) => value instanceof Error || types.isNativeError(value),
  matches: isException,
  encode: (value) =>
    withUndefinedAtoms(
      findOrigin(value)?.term ?? structTerm('Elixir.RuntimeError', { __exception__: true, message: value.message }),
    ),
  decode(term, decode) {
    const module = structModule(term) as string
    const { message, ...rest } = decode(term, struct(module)) as Record<string, unknown>
    const fields = Object.fromEntries(Object.entries(rest))
    const text = typeof message === 'string' ? message : describeFields(moduleAlias(module), fields)
    return remember(new ElixirError(moduleAlias(module), text, fields), term, exception)
  },
})

/** The exceptions that Elixir's `rescue` makes of Erlang's errors, with the fields for the elements after the tag. */
const ERLANG_ERRORS = new Map<string | undefined, readonly [module: string, problem: string, ...fields: string[]]>([
  ['badarg', ['ArgumentError', 'bad argument in']],
  ['badarith', ['ArithmeticError', 'bad argument in an arithmetic expression in']],
  ['badkey', ['KeyError', 'key not found in', 'key', 'term']],
  ['badmap', ['BadMapError', 'expected a map in', 'term']],
  ['badmatch', ['MatchError', 'no match of the right-hand side in', 'term']],
  ['case_clause', ['CaseClauseError', 'no case clause matching in', 'term']],
  ['cond_clause', ['CondClauseError', 'no cond clause evaluated to a truthy value in']],
  ['function_clause', ['FunctionClauseError', 'no function clause matching in']],
  ['try_clause', ['TryClauseError', 'no try clause matching in', 'term']],
  ['undef', ['UndefinedFunctionError', 'undefined function']],
  ['with_clause', ['WithClauseError', 'no with clause matching in', 'term']],
])

/** `Module.name/arity`. The innermost frame can have the arguments instead of the arity, and they can contain secrets. */
function functionOf(frame: Term): string {
  const [module, name, args] = isTuple(frame) ? frame : []
  return `${moduleAlias(String(module))}.${name}/${isList(args) ? args.length : args}`
}

/** The message says where an Erlang error happened. The terms in the error are often arguments, so it shows none. */
function normalize(reason: Term, where: string): Term {
  if (isException(reason)) return reason
  const [tag, ...values] = isTuple(reason) ? reason : [reason]
  const [module, problem, ...names] = ERLANG_ERRORS.get(atomName(tag)) ?? []
  if (module === undefined) {
    const message = `${atomName(tag) ?? 'Erlang error'} in ${where}`
    return structTerm('Elixir.ErlangError', { __exception__: true, message, original: reason })
  }

  const fields = Object.fromEntries(names.map((name, i) => [name, values[i] ?? null]))
  const key = module === 'KeyError' ? atomName(values[0]) : undefined
  const message = `${key === undefined ? problem : `key :${key} not found in`} ${where}`
  return structTerm(`Elixir.${module}`, { __exception__: true, message, ...fields })
}

/** Formats a frame as Elixir does. */
function formatFrame(frame: Term, decode: Decode): string {
  const location = isTuple(frame) ? frame[3] : undefined
  const file = keywordGet(location, 'file')
  const where = file === undefined ? '' : ` (${decode(file, chardata)}:${keywordGet(location, 'line')})`
  return `\n    at ${functionOf(frame)}${where}`
}

/**
 * Converts what a function raised. The error's stack starts with the Elixir frames.
 *
 * @param called the function that the client called, as `Module.name/arity`. A tail call leaves no frame of it.
 */
export function raisedError(reason: Term, stacktrace: readonly Term[], called: string, decode: Decode): ElixirError {
  const failed = stacktrace.length === 0 ? called : functionOf(stacktrace[0])
  const where = failed === called ? called : `${failed}, called through ${called}`
  const error = decode(normalize(reason, where), exception) as ElixirError
  Error.captureStackTrace(error, raisedError)
  const heading = `${error.name}: ${error.message}`
  const frames = stacktrace.map((frame) => formatFrame(frame, decode)).join('')
  error.stack = heading + frames + (error.stack?.startsWith(heading) ? error.stack.slice(heading.length) : '')
  return error
}
