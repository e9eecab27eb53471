// JavaScript values that Erlang has no type for. Each one is sent as the term that Elixir would use for it:
//
//   Date               %DateTime{}
//   Set                %MapSet{}
//   URL                %URI{}
//   Error              %RuntimeError{}, with `name`, `code`, `cause` and `errors` if the error has them
//   NaN, ±Infinity     :nan, :infinity, :neg_infinity
//   undefined          nil, but only for a BEAM node, and not in a record
//   RegExp             %{type: "RegExp", source: _, flags: _}
//   typed array        %{type: "Float32Array", bytes: _}
//
// In typed calls, an object with a key that cannot be an atom is sent as %{type: "Object", keys: _, values: _}.
//
// Only marked terms are converted back, so a struct that Elixir sends remains a plain object. There are two marks:
//
// - The wire mark is a LIST_EXT with no elements, whose tail is the term. BEAM nodes and earlier Tsunagi versions
//   read it as the term itself, so Elixir gets a struct that equals its own. The number of wire marks in a row tells
//   the kind of value; see the constants below.
// - The key mark is a map's first pair, `__js__ => tsunagi`. It replaces the wire mark if the receiver is known to run
//   Tsunagi, because it survives when a reader that ignores marks decodes the value and then sends or stores it again.
import { types } from 'node:util'
import { asBuffer } from '../../base/layout.ts'
import { type Atom, atom } from './atom.ts'
import { aggregatedErrors, createError, STANDARD_ERRORS } from './error-values.ts'
import type { OpaqueValue } from './opaque-value.ts'
import { isTuple, type Term, tuple } from './term.ts'
import { isBytes, isTermObject } from './type-guards.ts'

/** The fields of the map that represents a value. */
export type Struct = Readonly<Record<string, unknown>>

/** The size of one wire mark: the LIST_EXT tag, and a 32-bit length of zero. */
export const WIRE_MARK_BYTES = 5
/** The number of wire marks before most marked values, such as a `Date`, a `bigint` or a `Uint8Array`. */
export const VALUE_MARKS = 1
/** The number of wire marks before a `Map` or a `Buffer`. With one, a map is a struct and a binary is a `Uint8Array`. */
export const MAP_OR_BUFFER_MARKS = 2
/**
 * The number of wire marks before a stored `atom('undefined')`. JavaScript reads it as `undefined`, as every release does.
 * The marks only tell that a BEAM node must get the atom, rather than `nil`.
 */
export const STORED_UNDEFINED_MARKS = 2
/** The number of wire marks before a labeled map; see `labeled-maps.ts`. */
export const LABELED_MAP_MARKS = 3

export const MARK_KEY: Atom = atom('__js__')
export const MARK_VALUE: Atom = atom('tsunagi')

/** The fields of a registered value between Tsunagi nodes, in order; see `type-registry.ts`. */
export const STRUCT_FIELD: Atom = atom('__struct__')
export const TYPE_FIELD: Atom = atom('__type__')
export const BYTES_FIELD: Atom = atom('bytes')

const DATE_TIME = atom('Elixir.DateTime')
const ISO_CALENDAR = atom('Elixir.Calendar.ISO')
const MAP_SET = atom('Elixir.MapSet')
const URI = atom('Elixir.URI')
const RUNTIME_ERROR = atom('Elixir.RuntimeError')

const NAN = atom('nan')
const INFINITY = atom('infinity')
const NEGATIVE_INFINITY = atom('neg_infinity')

const DEFAULT_PORTS = new Map([
  ['ftp:', 21],
  ['http:', 80],
  ['https:', 443],
  ['ws:', 80],
  ['wss:', 443],
])

type ViewConstructor = { new (buffer: ArrayBuffer): ArrayBufferView; readonly BYTES_PER_ELEMENT?: number }

/** `Float16Array` is undefined before Node.js 24. */
const VIEW_CLASSES = new Map(
  [
    'DataView',
    'Int8Array',
    'Uint8ClampedArray',
    'Int16Array',
    'Uint16Array',
    'Int32Array',
    'Uint32Array',
    'BigInt64Array',
    'BigUint64Array',
    'Float16Array',
    'Float32Array',
    'Float64Array',
  ].map((name) => [name, Reflect.get(globalThis, name) as ViewConstructor | undefined]),
)

/** A base class whose subclass adds its private fields to an existing object. */
class Extension {
  constructor(target: object) {
    // biome-ignore lint/correctness/noConstructorReturn: the subclass's `this` must be the target.
    return target
  }
}

/**
 * The `Map`s that stand for an Erlang map, such as those decoded with `maps: 'map'`. They are encoded without a mark,
 * so that an object is still an object after it has been forwarded. Membership is a private field, because a `WeakSet`
 * doubles the time to decode a small map.
 */
export class UnmarkedMaps extends Extension {
  readonly #isMember = true

  /** Call it only once for each map. */
  static add(map: object): void {
    new UnmarkedMaps(map)
  }

  static has(map: object): boolean {
    return #isMember in map
  }
}

/** The atom for `NaN` or an infinity. */
export function nonFiniteAtom(value: number): Atom {
  if (Number.isNaN(value)) return NAN
  return value > 0 ? INFINITY : NEGATIVE_INFINITY
}

/** The inverse of {@link nonFiniteAtom}. Returns undefined for any other term. */
export function nonFiniteNumber(term: Term): number | undefined {
  if (term === NAN) return Number.NaN
  if (term === INFINITY) return Number.POSITIVE_INFINITY
  return term === NEGATIVE_INFINITY ? Number.NEGATIVE_INFINITY : undefined
}

/** Returns the term that a BEAM node sees in place of a value, or the value itself. Does not convert nested values. */
export function beamTerm(value: unknown): Term {
  if (typeof value === 'number') return Number.isFinite(value) ? value : nonFiniteAtom(value)
  if (typeof value !== 'object' || value === null || Array.isArray(value) || isTermObject(value)) return value as Term
  return (toStruct(value) ?? value) as Term
}

/** Returns the map that represents a `Date`, `Set`, `Error` and so on. Returns undefined for any other object. */
export function toStruct(value: object): Struct | undefined {
  // Reading the tag is much faster than calling each of the native checks, and works across realms.
  switch ((value as { [Symbol.toStringTag]?: unknown })[Symbol.toStringTag]) {
    case undefined:
      if (Object.getPrototypeOf(value) === Object.prototype) return undefined
      break
    case 'Map':
    case 'Uint8Array':
      return undefined
    case 'URL':
      return uriStruct(value as URL)
  }

  if (types.isDate(value)) return dateStruct(value)
  if (types.isSet(value)) return setStruct(value)
  if (isError(value)) return errorStruct(value)
  if (types.isRegExp(value)) return { type: 'RegExp', source: value.source, flags: value.flags }
  if (types.isArrayBuffer(value)) return { type: 'ArrayBuffer', bytes: new Uint8Array(value) }
  if (!ArrayBuffer.isView(value)) return undefined

  const type = (value as Int8Array)[Symbol.toStringTag]
  return { type, bytes: new Uint8Array(value.buffer, value.byteOffset, value.byteLength) }
}

function dateStruct(date: Date): Struct {
  if (Number.isNaN(date.getTime())) return { type: 'Invalid Date' }
  return {
    __struct__: DATE_TIME,
    calendar: ISO_CALENDAR,
    year: date.getUTCFullYear(),
    month: date.getUTCMonth() + 1,
    day: date.getUTCDate(),
    hour: date.getUTCHours(),
    minute: date.getUTCMinutes(),
    second: date.getUTCSeconds(),
    microsecond: tuple(date.getUTCMilliseconds() * 1000, 3),
    time_zone: 'Etc/UTC',
    zone_abbr: 'UTC',
    utc_offset: 0,
    std_offset: 0,
  }
}

export function objectStruct(object: object): Struct {
  return { type: 'Object', keys: Object.keys(object), values: Object.values(object) }
}

/** A link adds the `version` field for Elixir 1.14; see `link/map-set-layout.ts`. */
export function setStruct(members: Iterable<unknown>): Struct {
  const map = new Map<unknown, Term>()
  for (const member of members) map.set(member, [])
  return { __struct__: MAP_SET, map }
}

/** The stack and all other fields are omitted, because they can hold secrets. */
function errorStruct(error: Error & { readonly code?: unknown }): Struct {
  const { name, message, code, cause } = error
  const errors = aggregatedErrors(error)?.map((it) =>
    typeof it === 'string' || typeof it === 'number' || isError(it) ? it : undefined,
  )
  return {
    __struct__: RUNTIME_ERROR,
    __exception__: true,
    message: typeof message === 'string' ? message : '',
    ...(typeof name === 'string' && name !== 'Error' && { name }),
    ...((typeof code === 'string' || typeof code === 'number') && { code }),
    ...(cause !== undefined && { cause }),
    ...(errors !== undefined && { errors }),
    ...(error instanceof DOMException && { class: 'DOMException' }),
  }
}

function isError(value: unknown): value is Error {
  return value instanceof Error || types.isNativeError(value)
}

/** The map that other nodes than Tsunagi see for a registered value; see `type-registry.ts`. */
export function registeredStruct({ type, value }: OpaqueValue, original: object): Struct {
  // Nested errors are in `value`. Writing them twice would take exponential time.
  const { cause: _cause, errors: _errors, ...exception }: Struct = isError(original) ? errorStruct(original) : {}
  return { ...exception, __type__: type, value }
}

/** Builds what `URI.parse/1` returns. Splits `href`, because `URL` cannot tell an empty part from a missing one. */
function uriStruct({ href, protocol, hostname, port }: URL): Struct | undefined {
  const parts = /^([^:]+):(?:\/\/([^/?#]*))?([^?#]+)?(?:\?([^#]*))?(?:#(.*))?$/s.exec(href)
  if (parts === null) return undefined

  const [, scheme, authority = null, path = null, query = null, fragment = null] = parts
  return {
    __struct__: URI,
    scheme,
    authority,
    userinfo: authority?.includes('@') ? authority.slice(0, authority.lastIndexOf('@')) : null,
    host: authority === null ? null : hostname.replace(/^\[|\]$/g, ''),
    port: port === '' ? (DEFAULT_PORTS.get(protocol) ?? null) : Number(port),
    path,
    query,
    fragment,
  }
}

/**
 * Converts the fields of a marked map back to a value. Returns undefined if they are invalid or of a type that this
 * version does not know.
 *
 * @param charge counts work towards `limits.termCount`, and throws above that limit
 */
export function fromStruct(fields: Struct, charge: (parts: number) => void): unknown {
  switch (fields.__struct__) {
    case DATE_TIME:
      return toDate(fields)
    case MAP_SET:
      if (Array.isArray(fields.members)) return new Set(fields.members)
      return fields.map instanceof Map ? new Set(fields.map.keys()) : undefined
    case URI:
      return toUrl(fields)
    case RUNTIME_ERROR:
      return toError(fields)
  }

  const type = text(fields.type)
  switch (type) {
    case undefined:
      return undefined
    case 'Number':
      return nonFiniteNumber(fields.value as Term)
    case 'Invalid Date':
      return new Date(Number.NaN)
    case 'Object':
      return toObject(fields)
    case 'RegExp':
      return toRegExp(fields, charge)
    default:
      return isBytes(fields.bytes) ? toView(type, fields.bytes) : undefined
  }
}

function toObject({ keys, values }: Struct): object | undefined {
  if (!Array.isArray(keys) || !Array.isArray(values) || keys.length !== values.length) return undefined
  if (!keys.every((key) => typeof key === 'string')) return undefined
  return Object.fromEntries(keys.map((key, i) => [key, values[i]]))
}

function toDate(fields: Struct): Date | undefined {
  const { year, month, day, hour, minute, second, microsecond } = fields
  const parts = [year, month, day, hour, minute, second, isTuple(microsecond) ? microsecond[0] : undefined]
  if (!parts.every(Number.isInteger) || fields.utc_offset !== 0 || fields.std_offset !== 0) return undefined

  // `Date.UTC` would map the years 0 to 99 to the 20th century.
  const [y, mo, d, h, mi, s, us] = parts as [number, number, number, number, number, number, number]
  const date = new Date(0)
  date.setUTCFullYear(y, mo - 1, d)
  date.setUTCHours(h, mi, s, Math.floor(us / 1000))

  // A field that is out of range carries over into the next one.
  const isValid =
    date.getUTCMonth() === mo - 1 &&
    date.getUTCDate() === d &&
    date.getUTCHours() === h &&
    date.getUTCMinutes() === mi &&
    date.getUTCSeconds() === s
  return isValid ? date : undefined
}

function toUrl(fields: Struct): URL | undefined {
  const part = (prefix: string, field: unknown): string => {
    const value = text(field)
    return value === undefined ? '' : prefix + value
  }

  const { scheme, authority, path, query, fragment } = fields
  const href = `${part('', scheme)}:${part('//', authority)}${part('', path)}${part('?', query)}${part('#', fragment)}`
  try {
    return new URL(href)
  } catch {
    return undefined
  }
}

function toError(fields: Struct): Error | undefined {
  const message = text(fields.message)
  if (message === undefined) return undefined

  const { cause, errors } = fields
  const name = text(fields.name)
  const className = errors === undefined ? name : 'AggregateError'
  const Class =
    text(fields.class) === 'DOMException' ? DOMException : STANDARD_ERRORS.find((it) => it.name === className)
  const code = typeof fields.code === 'number' ? fields.code : text(fields.code)
  return createError(Class ?? Error, { name, message, code, cause, errors })
}

/** What parsing costs, in the parts of a term that could be decoded in the same time. */
const REGEXP_CHARACTER_PARTS = 10
const UNICODE_PROPERTY_PARTS = 1_000
const STRING_PROPERTY_PARTS = 100_000

/** What a regular expression counts toward `limits.termCount`. */
export function regExpParts(source: string, flags: string): number {
  const properties = source.match(/\\[pP]\{/g)?.length ?? 0
  const propertyParts = flags.includes('v') ? STRING_PROPERTY_PARTS : UNICODE_PROPERTY_PARTS
  return source.length * REGEXP_CHARACTER_PARTS + properties * propertyParts
}

/**
 * The constructor only parses the pattern; V8 compiles it on first use. With the `v` flag, parsing a single
 * property such as `\p{RGI_Emoji}` takes milliseconds, so the work is charged first.
 */
function toRegExp(fields: Struct, charge: (parts: number) => void): RegExp | undefined {
  const source = text(fields.source)
  const flags = text(fields.flags)
  if (source === undefined || flags === undefined) return undefined

  charge(regExpParts(source, flags))

  try {
    return new RegExp(source, flags)
  } catch {
    return undefined
  }
}

function toView(type: string, bytes: Uint8Array): ArrayBuffer | ArrayBufferView | undefined {
  // Bytes that share their buffer are copied, because they may not be aligned.
  const buffer = (bytes.length === bytes.buffer.byteLength ? bytes : new Uint8Array(bytes)).buffer as ArrayBuffer
  if (type === 'ArrayBuffer') return buffer

  const View = VIEW_CLASSES.get(type)
  return View === undefined || bytes.length % (View.BYTES_PER_ELEMENT ?? 1) !== 0 ? undefined : new View(buffer)
}

/** Reads a string field, which arrives as bytes with `binaries: 'bytes'`. */
export function text(field: unknown): string | undefined {
  if (typeof field === 'string') return field
  return isBytes(field) ? asBuffer(field).toString('utf8') : undefined
}
