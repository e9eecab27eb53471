// The two conversions, and how they choose a type where none was declared.
import { types } from 'node:util'
import { describe } from '../../base/errors.ts'
import { isAtom } from '../../erlang/term/atom.ts'
import { EncodeError } from '../../erlang/term/errors.ts'
import { Float, isList, isMapLike, isTuple, type Term } from '../../erlang/term/term.ts'
import { isBytes, isMap, isPlainObject } from '../../erlang/term/type-guards.ts'
import { date, dateTime, detectPrecision, naiveDateTime, time } from './calendar.ts'
import { changeset } from './changeset.ts'
import { isArray, list, map, record, set, tuple } from './collections.ts'
import { decimal } from './decimal.ts'
import { allowExtraKeys } from './defaults.ts'
import { exception } from './exception.ts'
import { object } from './objects.ts'
import { findOrigin, moduleOf } from './origin.ts'
import { isRestoredFrom, withOrigin } from './outline.ts'
import { keyedData } from './params.ts'
import { isSentAsStruct } from './plain-copies.ts'
import { atom, number, string } from './scalars.ts'
import { knownStruct, range, struct } from './structs.ts'
import { isRawTerm, structModule } from './terms.ts'
import { term as anyTerm, canDecode, type Decode, type Encoding, type Type } from './type.ts'
import { result } from './unions.ts'
import { uri } from './uri.ts'

const anyList = list()
const anyMap = map()
const anyObject = object()
const anyResult = result()
const anySet = set()
const anyTuple = tuple()
const anyDateTime = dateTime()
const stringKeyedMap = record(string, keyedData)

/** The structs that have a JavaScript counterpart. A time that replaces a received one keeps its precision. */
const KNOWN_STRUCTS = new Map<string, (term: Term) => Type>([
  ['Elixir.Date', () => date],
  ['Elixir.DateTime', (term) => dateTime(detectPrecision(term))],
  ['Elixir.Decimal', () => decimal],
  ['Elixir.Ecto.Changeset', () => changeset],
  ['Elixir.MapSet', () => anySet],
  ['Elixir.NaiveDateTime', (term) => naiveDateTime(detectPrecision(term))],
  ['Elixir.Range', () => range],
  ['Elixir.Time', (term) => time(detectPrecision(term))],
  ['Elixir.URI', () => uri],
])

/** Returns undefined for terms that need no conversion. */
function inferFromTerm(term: Term): Type | undefined {
  if (term === undefined || isAtom(term)) return atom
  if (typeof term === 'number' || term instanceof Float) return number
  if (isList(term)) return anyList
  if (isTuple(term)) return anyResult.matches(term) ? anyResult : anyTuple
  if (!isMapLike(term)) return undefined

  const module = structModule(term)
  if (module === undefined) return [anyObject, stringKeyedMap].find((type) => type.matches(term)) ?? anyMap
  const known = exception.matches(term) ? exception : KNOWN_STRUCTS.get(module)?.(term)
  if (known?.matches(term)) return known
  const generic = struct(module)
  return generic.matches(term) ? generic : undefined
}

/** Returns undefined for values that need no conversion. */
function inferFromValue(value: unknown): Type | undefined {
  if (typeof value === 'number') return number
  if (typeof value !== 'object') return undefined
  if (isArray(value)) return anyList
  if (isPlainObject(value)) return anyResult.accepts(value) ? anyResult : anyObject
  if (isMap(value)) return anyMap
  if (types.isDate(value)) return anyDateTime
  return [anySet, uri, exception].find((type) => type.accepts(value))
}

/** Where no type names its struct, a copy can have extra keys, like a struct after `Map.put/3`. */
function openStruct(module: string): Type {
  const type = knownStruct(module)
  return { ...type, encode: (...args) => allowExtraKeys(type.encode(...args) as Map<Term, Term>) }
}

/** Converts a term to JavaScript. A term that does not match its type is still converted, because specs can be wrong. */
export const decode: Decode = createDecode()

/** Creates a {@link decode} that calls `onSuspect` whenever a term may not fit its type. */
export function createDecode(onSuspect?: () => void): Decode {
  const convert = (term: Term, type?: Type): unknown => {
    if (type !== undefined && canDecode(type, term)) return type.decode(term, convert)
    if (type !== undefined) onSuspect?.()
    const inferred = inferFromTerm(term)
    return inferred === undefined ? term : inferred.decode(term, convert)
  }
  convert.onSuspect = onSuspect
  return convert
}

/** One conversion from JavaScript to Elixir. */
export class ValueEncoder implements Encoding {
  readonly decode = decode
  readonly canAskNode: boolean
  hasRenamedKeys = false
  readonly #steps: (string | number)[] = []
  /** The objects that contain the current value. */
  readonly #ancestors = new Set<unknown>()

  constructor({ canAskNode = false } = {}) {
    this.canAskNode = canAskNode
  }

  encode(step: string | number, value: unknown, type?: Type, original?: Term): Term {
    const isNested = step !== ''
    const isTracked = isNested && typeof value === 'object' && value !== null
    if (isTracked && this.#ancestors.has(value)) throw this.error('an object that contains itself has no Elixir form')

    if (isNested) this.#steps.push(step)
    if (isTracked) this.#ancestors.add(value)
    try {
      const given = original === undefined && !isRawTerm(value) ? withOrigin(value, this) : value
      return this.#convert(given ?? null, type === anyTerm ? undefined : type, original)
    } finally {
      if (isNested) this.#steps.pop()
      if (isTracked) this.#ancestors.delete(value)
    }
  }

  encodeFirst(value: unknown, candidates: readonly Type[], original: Term): Term {
    let firstError: unknown
    const { hasRenamedKeys } = this
    for (const type of candidates) {
      this.hasRenamedKeys = hasRenamedKeys
      try {
        return type.encode(value, this, original)
      } catch (error) {
        if (!(error instanceof EncodeError)) throw error
        firstError ??= error
      }
    }
    throw firstError
  }

  error(message: string): Error {
    return new EncodeError(message, this.#path())
  }

  #path(): string {
    return this.#steps.map((step) => (typeof step === 'number' ? `[${step}]` : `.${step}`)).join('')
  }

  /** @param replaced the term that was received in this position of the enclosing value */
  #convert(value: unknown, declared: Type | undefined, replaced: Term): Term {
    if (isRawTerm(value)) return value as Term
    if (isRestoredFrom(replaced, value)) return replaced
    const origin = findOrigin(value)
    const original = origin === undefined ? replaced : origin.term
    if (replaced !== undefined && original === replaced && isUnchanged(value, replaced, declared)) return replaced

    const type = declared ?? origin?.type ?? this.#infer(value, replaced)
    if (type === undefined) return this.#unconverted(value)
    if (type.accepts(value)) return type.encode(value, this, original)
    // A received value may not match the spec that it arrived under, and it can still go back.
    if (origin !== undefined && original === replaced) return origin.type.encode(value, this, original)
    // A string can be a secret, so it is not shown.
    const got = typeof value === 'string' ? 'a string that does not fit' : describe(value)
    throw this.error(`expected ${type.expected}, got ${got}`)
  }

  /** A new value takes the type of the term that it replaces, if it fits: `'member'` in place of `:admin` is an atom. */
  #infer(value: unknown, replaced: Term): Type | undefined {
    const module = moduleOf(value)
    if (module !== undefined) {
      const isStruct = replaced !== undefined || isSentAsStruct(value, 'untyped')
      return isStruct ? openStruct(module) : anyObject
    }

    const previous = replaced === undefined ? undefined : inferFromTerm(replaced)
    return previous?.accepts(value) ? previous : inferFromValue(value)
  }

  #unconverted(value: unknown): Term {
    if (value === null || isBytes(value) || ['string', 'boolean', 'bigint'].includes(typeof value)) return value as Term
    throw this.error(`${describe(value)} has no Elixir form`)
  }
}

/** Whether a primitive or a `Date` is still what the term was converted to. Collections compare their own contents. */
function isUnchanged(value: unknown, term: Term, type: Type | undefined): boolean {
  if (types.isDate(value)) return anyDateTime.matches(term) && Number(decode(term)) === value.getTime()
  return (typeof value !== 'object' || value === null) && Object.is(value, decode(term, type))
}

/**
 * Converts an Elixir term, such as a message or the result of `node.rpc`, to JavaScript values. Receive the term with
 * `floats: 'exact'` if `1.0` must stay a float when you send the value back.
 *
 * @param type needed for terms that do not describe themselves, such as keyword lists
 * @example
 * const order = fromElixir<Order>(message)
 */
export function fromElixir<Value = unknown>(term: Term, type?: Type): Value {
  return decode(term, type) as Value
}

/**
 * Converts a JavaScript value to an Elixir term. Whatever came from {@link fromElixir} and did not change is restored
 * exactly.
 *
 * @throws EncodeError (`ERR_ENCODE`) with the path, if the value does not fit the type or has no Elixir form
 * @example
 * toElixir(['1.50', '2'], t.list(t.decimal))
 */
export function toElixir(value: unknown, type?: Type): Term {
  return new ValueEncoder().encode('', value, type)
}
