// Converts JavaScript-specific values to and from terms: Erlang has no `Date`, no class instances, and no `Buffer`.
import { types } from 'node:util'
import { asBuffer } from '../../base/layout.ts'
import { atom, isAtom } from './atom.ts'
import { setProperty } from './decoder.ts'
import { EncodeError } from './errors.ts'
import { UnmarkedMaps } from './js-values.ts'
import { copyLabel } from './labeled-maps.ts'
import { SharedParts } from './shared-parts.ts'
import { type DecodeOptions, type EncodeOptions, ImproperList, isTuple, NativeRecord, type Term } from './term.ts'
import { isBytes, isMap, isPlainObject, isTermObject } from './type-guards.ts'

/** An object that is being converted, with a link to its parent for cycle detection and error paths. */
interface PathNode {
  readonly value: object
  /** The path from the parent to this object, such as `.rows` or `[3]`. */
  readonly step: string
  readonly parent: PathNode | undefined
  /** Whether a `Map` or a `Set` inside this object keeps its contents. */
  readonly keepsCollections: boolean
  readonly shared: SharedParts<Term>
}

/**
 * Returns what `JSON.parse(JSON.stringify(value))` would return, so that any value can be sent: a `Date` becomes a
 * string, a class instance an object, `NaN` becomes `null`, and properties that are `undefined` or functions are left
 * out. A `Map` or `Set` becomes `{}`, as in JSON.
 *
 * Values that Erlang supports but JSON does not are preserved: bytes (every typed array becomes a `Uint8Array` view of
 * the same memory), `bigint`, and atoms, tuples, pids and the other term classes.
 *
 * @throws EncodeError (`ERR_ENCODE`) with the path, if an object contains itself
 *
 * @example
 * jsonTerm({ at: new Date(0), by: undefined }) // { at: '1970-01-01T00:00:00.000Z' }
 */
export function jsonTerm(value: unknown): Term {
  return convert(value, '', '', startPath(false))
}

/** Like {@link jsonTerm}, but a `Map` becomes a map, and a `Set` becomes a list. */
export function jsonTermWithCollections(value: unknown): Term {
  return convert(value, '', '', startPath(true))
}

/** Converts an outgoing value to a term according to the `values` option. */
export function toOutgoingTerm(value: unknown, options: Pick<EncodeOptions, 'values'>): Term {
  return options.values === 'json' ? jsonTerm(value) : (value as Term)
}

function startPath(keepsCollections: boolean): PathNode {
  return { value: {}, step: '', parent: undefined, keepsCollections, shared: new SharedParts() }
}

function convert(given: unknown, key: string, step: string, parent: PathNode): Term {
  const known = parent.shared.visit(given)
  if (known !== undefined) return known

  const value = hasToJSON(given) && !isBytes(given) && !isTermObject(given) ? given.toJSON(key) : given
  switch (typeof value) {
    case 'number':
      // JSON writes -0 as 0.
      return Number.isFinite(value) ? value + 0 : null
    case 'object':
      return value === null ? null : parent.shared.converted(given, convertObject(value, step, parent))
    case 'function':
    case 'symbol':
      return undefined
    default:
      return value as Term
  }
}

function convertObject(value: object, step: string, parent: PathNode): Term {
  if (isBytes(value)) return value
  if (ArrayBuffer.isView(value)) return new Uint8Array(value.buffer, value.byteOffset, value.byteLength)
  if (types.isAnyArrayBuffer(value)) return new Uint8Array(value)
  if (types.isBoxedPrimitive(value)) return convert(value.valueOf(), '', step, parent)
  if (isTermObject(value) && !isTuple(value)) return value as Term

  const current: PathNode = { value, step, parent, keepsCollections: parent.keepsCollections, shared: parent.shared }
  for (let node: PathNode | undefined = parent; node !== undefined; node = node.parent) {
    if (node.value === value)
      throw new EncodeError('an object that contains itself has no Erlang form', formatPath(current))
  }

  if (isTuple(value)) return value.map((item, i) => convert(item, String(i), `[${i}]`, current))
  if (Array.isArray(value) || (current.keepsCollections && types.isSet(value)))
    return Array.from(value, (item, i) => convert(item, String(i), `[${i}]`, current) ?? null)
  if ((current.keepsCollections || UnmarkedMaps.has(value)) && isMap(value)) return convertMap(value, current)

  const result: Record<string, Term> = {}
  for (const key of Object.keys(value)) {
    const item = convert((value as Record<string, unknown>)[key], key, `.${key}`, current)
    if (item !== undefined) setProperty(result, key, item)
  }
  return copyLabel(value, result)
}

function convertMap(map: ReadonlyMap<unknown, unknown>, current: PathNode): Term {
  const result = new Map<Term, Term>()
  if (UnmarkedMaps.has(map)) UnmarkedMaps.add(result)
  for (const [name, value] of map) {
    const key = convert(name, '', '.keys()', current) ?? null
    const item = convert(value, '', typeof key === 'string' ? `.${key}` : '.values()', current)
    if (result.has(key)) throw new EncodeError('two keys of a Map are equal once converted', formatPath(current))
    if (item !== undefined) result.set(key, item)
  }
  return result
}

function hasToJSON(value: unknown): value is { toJSON(key: string): unknown } {
  return (
    ((typeof value === 'object' && value !== null) || typeof value === 'function') &&
    typeof (value as { toJSON?: unknown }).toJSON === 'function'
  )
}

function formatPath(node: PathNode): string {
  return node.parent === undefined ? node.step : formatPath(node.parent) + node.step
}

/**
 * Returns a received value with every `Uint8Array` replaced by a `Buffer` view of the same memory. The input is not
 * modified: arrays, tuples and maps that contain bytes are copied, and everything else is shared.
 */
export function withBuffers<T>(value: T): T {
  return replaceDeep(value, (part) => (isBytes(part) ? asBuffer(part) : part)) as T
}

/** Spells out each `undefined` in a decoded or parsed term as the atom, so that a BEAM node does not get `nil` for it. */
export function withUndefinedAtoms(term: Term): Term {
  return replaceDeep(term, (part) => {
    if (part instanceof ImproperList)
      return new ImproperList(part.elements.map(withUndefinedAtoms), withUndefinedAtoms(part.tail))
    if (!(part instanceof NativeRecord)) return part ?? atom('undefined')
    const fields = new Map(Array.from(part.fields, ([name, it]) => [name, withUndefinedAtoms(it)]))
    return new NativeRecord(part.module, part.name, fields, part.flags)
  }) as Term
}

/** Converts an incoming term for the application according to the `atoms` option. */
export function fromIncomingTerm(term: Term, options: Pick<DecodeOptions, 'atoms'> | undefined): Term {
  if (options?.atoms !== 'strings') return term
  return replaceDeep(term, (part) => (isAtom(part) ? part.name : part)) as Term
}

/** Like {@link fromIncomingTerm}, for the result of a call. Rejects if `call` throws. */
export function fromCallResult(call: () => Promise<Term>, options: Pick<DecodeOptions, 'atoms'>): Promise<Term> {
  try {
    const result = call()
    return options.atoms === 'strings' ? result.then((term) => fromIncomingTerm(term, options)) : result
  } catch (error) {
    return Promise.reject(error)
  }
}

/** Applies `replace` to objects and `undefined` inside lists, tuples, maps and sets. Only containers that change are copied. */
function replaceDeep(value: unknown, replace: (part: object | undefined) => unknown): unknown {
  if (value === undefined) return replace(value)
  if (typeof value !== 'object' || value === null) return value

  if (Array.isArray(value)) {
    let result: unknown[] | undefined
    for (let i = 0; i < value.length; i++) {
      const item = replaceDeep(value[i], replace)
      if (item !== value[i]) {
        result ??= value.slice()
        result[i] = item
      }
    }
    return result ?? value
  }

  if (isMap(value)) {
    const pairs = [...value]
    const result = replaceDeep(pairs, replace)
    if (result === pairs) return value
    const map = new Map(result as typeof pairs)
    if (UnmarkedMaps.has(value)) UnmarkedMaps.add(map)
    return map
  }

  if (value instanceof Set) {
    const members = [...value]
    const result = replaceDeep(members, replace)
    return result === members ? value : new Set(result as unknown[])
  }

  if (!isPlainObject(value)) return replace(value)
  let result: Record<string, unknown> | undefined
  for (const key of Object.keys(value)) {
    const item = replaceDeep(value[key], replace)
    if (item !== value[key]) {
      result ??= { ...value }
      result[key] = item
    }
  }
  return result ?? value
}
