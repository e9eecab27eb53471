import { stripVTControlCharacters } from 'node:util'
import { asBuffer } from '../../../base/layout.ts'
import { type Logger, silentLogger, stderrLogger } from '../../../base/logger.ts'
import { atomName } from '../../term/atom.ts'
import { atom, Float, isTuple, Pid, type Term } from '../../term/index.ts'
import { isList } from '../../term/term.ts'

/** A log event of a process on a BEAM node. The terms were decoded losslessly. */
export interface LogEvent {
  readonly node: string
  readonly level: Term
  readonly metadata: Term
  /** The formatted message. */
  readonly text: string
}

/** Maps Erlang's log levels to ours. The remaining levels are `error` and above. */
const LEVELS: ReadonlyMap<string, keyof Logger> = new Map([
  ['debug', 'debug'],
  ['info', 'info'],
  ['notice', 'info'],
  ['warning', 'warn'],
])

/** Metadata that only controls the BEAM's own log handlers. */
const INTERNAL_KEYS = new Set([
  'gl',
  'time',
  'domain',
  'report_cb',
  'erl_level',
  'error_logger',
  'logger_formatter',
  'ansi_color',
])

/** Metadata that the BEAM adds to every event. It would only clutter a line of plain text. */
const ORIGIN_KEYS = new Set(['pid', 'mfa', 'file', 'line', 'application'])

/** How deeply lists and maps in the metadata are followed. */
const MAX_DEPTH = 4

const STRUCT = atom('__struct__')

/**
 * Whether an event is known to be below the logger's level. Debug events include Ecto's queries with their parameters,
 * so the default logger must not print them. An application's logger applies its own level.
 */
export function isDiscarded(logger: Logger, level: Term): boolean {
  return logger === silentLogger || (logger === stderrLogger && level === atom('debug'))
}

/** Writes a BEAM process's log event to this node's logger, with its original level as `severity`. */
export function writeLogEvent(logger: Logger, event: LogEvent): void {
  const { node } = event
  const text = stripVTControlCharacters(event.text)
  const severity = atomName(event.level) ?? 'error'
  const metadata = readMetadata(event.metadata)
  if (logger !== stderrLogger) {
    return logger[LEVELS.get(severity) ?? 'error']({ node, severity, metadata }, `${node}: ${text}`)
  }

  // The default logger prints only messages, and none below `warn`. No other node logs these events, so show them.
  const fields = Object.entries(metadata)
    .filter(([key]) => !ORIGIN_KEYS.has(key))
    .map(([key, value]) => ` ${key}=${JSON.stringify(value)}`)
  logger.warn({}, `${node}: [${severity}] ${text}${fields.join('')}`)
}

function readMetadata(metadata: Term): Record<string, unknown> {
  const fields: [string, unknown][] = []
  for (const [key, term] of metadata instanceof Map ? metadata : []) {
    const name = atomName(key)
    if (name === undefined || INTERNAL_KEYS.has(name)) continue
    const value = name === 'mfa' ? formatFunction(term) : name === 'file' ? formatPath(term) : toJson(term, MAX_DEPTH)
    if (value !== undefined) fields.push([name, value])
  }
  return Object.fromEntries(fields)
}

/**
 * Converts a metadata value, or returns undefined to omit it. Structs are omitted because their redacted fields would
 * be printed: only Elixir's `Inspect` knows which fields those are.
 */
function toJson(term: Term, depth: number): unknown {
  if (term === null || typeof term === 'number' || typeof term === 'boolean') return term
  if (term instanceof Uint8Array) return asBuffer(term).toString()
  if (term instanceof Float) return term.value
  if (term instanceof Pid || typeof term === 'bigint') return String(term)
  if (depth > 0 && isList(term)) return term.map((item) => toJson(item, depth - 1) ?? null)
  if (depth > 0 && term instanceof Map && !term.has(STRUCT)) {
    const fields = Array.from(term, ([key, value]) => [toJson(key, 0), toJson(value, depth - 1)] as const)
    return Object.fromEntries(fields.filter(([key, value]) => key !== undefined && value !== undefined))
  }
  return atomName(term)
}

/** Formats `{Module, Function, Arity}` as span names do: `Elixir.Shop:charge/2`. */
function formatFunction(mfa: Term): string | undefined {
  return isTuple(mfa) && typeof mfa[2] === 'number' ? `${atomName(mfa[0])}:${atomName(mfa[1])}/${mfa[2]}` : undefined
}

/** A path is usually a charlist. */
function formatPath(path: Term): unknown {
  if (!isList(path)) return toJson(path, 0)
  return Array.from(path, (code) => (isCodePoint(code) ? String.fromCodePoint(code) : '?')).join('')
}

function isCodePoint(code: Term): code is number {
  return typeof code === 'number' && Number.isInteger(code) && code >= 0 && code <= 0x10ffff
}
