// Reads and prints the values of commands, in Erlang syntax or as JSON.

import { errorMessage, OptionError } from '../base/errors.ts'
import { asBuffer } from '../base/layout.ts'
import { atom, Float, isAtom, parse, print, type Term } from '../erlang/term/index.ts'
import { withUndefinedAtoms } from '../erlang/term/json-values.ts'
import { OpaqueValue } from '../erlang/term/opaque-value.ts'
import { isList } from '../erlang/term/term.ts'
import { TokenReader } from '../erlang/term/token-reader.ts'
import { isBytes, isPlainObject, isTermObject } from '../erlang/term/type-guards.ts'
import { internalsOf } from '../node/internals.ts'
import type { LocalNode } from '../node/local-node.ts'
import { type CliNodeOptions, pretty } from './cli-node.ts'
import { escapeControls, type OutputOptions } from './output.ts'
import { UsageError } from './usage-error.ts'

/** @throws ParseError; UsageError */
export function parseValue(text: string, { values }: OutputOptions): Term {
  if (values !== 'json') return withUndefinedAtoms(parse(text))
  try {
    return JSON.parse(text, rejectUnsafeNumber)
  } catch (error) {
    if (error instanceof UsageError) throw error
    throw new UsageError(`invalid JSON: ${errorMessage(error)}`, `Put JSON in quotes for the shell: '["tea", 2]'`)
  }
}

/** A rounded 64-bit id would address another record. */
function rejectUnsafeNumber(_key: string, value: unknown): unknown {
  if (typeof value !== 'number' || Math.abs(value) <= Number.MAX_SAFE_INTEGER) return value
  throw new UsageError('a JSON number of 2^53 or more may lose digits', 'Write it as a string, or use Erlang syntax.')
}

/** Parses the arguments of a function. @throws ParseError; UsageError; OptionError */
export function parseArguments(text: string, options: OutputOptions): readonly Term[] {
  const args = parseValue(text, options)
  if (isList(args)) return args
  throw new OptionError('args', text, `a list of arguments, such as '[1, 2]'`)
}

/** In Erlang syntax, `"tea"` is `[116, 101, 97]`. @throws UsageError if such a list would reach JavaScript code */
export async function rejectCharlist(
  cliNode: LocalNode,
  nodes: readonly string[],
  text: string,
  options: CliNodeOptions,
): Promise<void> {
  if (options.values === 'json' || !hasCharlist(text)) return
  // A node that was not found through EPMD identifies itself only after the handshake.
  await Promise.all(nodes.map((node) => cliNode.ping(node, { timeout: options.timeout })))
  if (!nodes.some((node) => internalsOf(cliNode).isOurs(atom(node)))) return

  throw new UsageError(
    'in Erlang syntax, "text" is a charlist, so Node.js would receive a list of numbers',
    'To send a string, add --values json or write <<"text">>.',
  )
}

function hasCharlist(text: string): boolean {
  let binaryDepth = 0
  for (const reader = new TokenReader(text); reader.token.kind !== 'end'; reader.take()) {
    if (reader.at('<<')) binaryDepth++
    else if (reader.at('>>')) binaryDepth--
    else if (reader.token.kind === 'string' && binaryDepth === 0) return true
  }
  return false
}

/** A value as a field in the output of `--json`. */
export function valueField(value: Term, { values }: OutputOptions): unknown {
  return values === 'json' ? toJson(value) : print(value)
}

/** A value on one line. */
export function valueLine(value: Term, { values }: OutputOptions): string {
  return values === 'json' ? escapeControls(JSON.stringify(toJson(value))) : print(value)
}

/** A value with line breaks and indentation. */
export function valueText(value: Term, { values }: OutputOptions): string {
  return values === 'json' ? escapeControls(JSON.stringify(toJson(value), undefined, 2)) : pretty(value)
}

/** Keeps the content of the values that `JSON.stringify` would drop or reject. */
function toJson(value: unknown): unknown {
  if (typeof value === 'bigint' || (typeof value === 'number' && !Number.isFinite(value))) return String(value)
  if (typeof value !== 'object' || value === null) return value ?? null
  if (isAtom(value)) return value.name
  if (value instanceof Float || value instanceof OpaqueValue) return toJson(value.value)
  if (value instanceof Date) return value.toJSON()
  if (value instanceof Error) return toJson({ ...value, name: value.name, message: value.message })
  if (isBytes(value)) return asBuffer(value).toString('base64')
  if (value instanceof Map) return mapToJson([...value])
  if (isPlainObject(value)) return mapToJson(Object.entries(value))
  if (isTermObject(value) && !Array.isArray(value)) return print(value as Term)
  if (Symbol.iterator in value) return Array.from(value as Iterable<unknown>, toJson)
  return value instanceof URL || value instanceof RegExp ? String(value) : print(value as Term)
}

/** Returns an object if the keys are distinct strings, and a list of pairs otherwise. */
function mapToJson(entries: readonly (readonly unknown[])[]): unknown {
  const pairs = entries.map((pair) => pair.map(toJson))
  const names = new Set(pairs.map(([key]) => key).filter((key) => typeof key === 'string'))
  return names.size === pairs.length ? Object.fromEntries(pairs) : pairs
}
