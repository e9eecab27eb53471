// The two conversions, and how they choose a type where none was declared.

import { types } from 'node:util'
import { describe } from '../../base/errors.ts'
import { getOrAdd } from '../../base/maps.ts'
import { isAtom, atom as toAtom } from '../../erlang/term/atom.ts'
import { equal } from '../../erlang/term/equal.ts'
import { EncodeError } from '../../erlang/term/errors.ts'
import { rejectIterable, rejectSubclassFields } from '../../erlang/term/lost-data.ts'
import { Float, isList, isMapLike, isTuple, type Term } from '../../erlang/term/term.ts'
import { isBytes, isMap, isPlainObject } from '../../erlang/term/type-guards.ts'
import { date, dateTime, detectPrecision, naiveDateTime, time } from './calendar.ts'
import { changeset } from './changeset.ts'
import { definedEntries, isArray, list, map, record, set, tuple } from './collections.ts'
import { decimal } from './decimal.ts'
import { exception } from './exception.ts'
import { object } from './objects.ts'
import { findOrigin, moduleOf, remember, spreadOrigins, type ValueOrigin } from './origin.ts'
import { distinctForms, isRestoredFrom, outlineOf, withOrigin } from './outline.ts'
import { json } from './params.ts'
import { atom, number, string } from './scalars.ts'
import { knownStruct, range, struct } from './structs.ts'
import { atomFields, isBareMap, isRawTerm, structModule } from './terms.ts'
import { term as anyTerm, canDecode, type Decode, type Encoding, type Type } from './type.ts'
import { result } from './unions.ts'
import { uri } from './uri.ts'

const UNDEFINED = toAtom('undefined')

const anyList = list()
const anyMap = map()
const anyObject = object()
const anyResult = result()
const anySet = set()
const anyTuple = tuple()
const anyDateTime = dateTime()
const stringKeyedMap = record(string, json)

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
  if (isPlainObject(value)) return anyObject
  if (isMap(value)) return anyMap
  if (types.isDate(value)) return anyDateTime
  return [anySet, uri, exception].find((type) => type.accepts(value))
}

/** Converts a term to JavaScript. A term that does not match its type is still converted, because specs can be wrong. */
export const decode: Decode = createDecode()

/**
 * Creates a {@link decode}.
 *
 * @param onSuspect called whenever a term may not fit its type
 * @param marksMaps whether the spreads of its maps go back like them. Objects for other packages must stay plain
 */
export function createDecode(onSuspect?: () => void, marksMaps = false): Decode {
  const convert = (term: Term, type?: Type): unknown => {
    if (type !== undefined && canDecode(type, term)) return type.decode(term, convert)
    if (type !== undefined) onSuspect?.()
    const inferred = inferFromTerm(term)
    return inferred === undefined ? term : inferred.decode(term, convert)
  }
  convert.onSuspect = onSuspect
  convert.marksMaps = marksMaps
  return convert
}

/** One conversion from JavaScript to Elixir. */
export class ValueEncoder implements Encoding {
  readonly decode = decode
  readonly canAskNode: boolean
  readonly #rejectsRenaming: boolean
  readonly #steps: (string | number)[] = []
  /** The objects that contain the current value. */
  readonly #ancestors = new Set<unknown>()
  /** One item of each form, by received collection. */
  readonly #forms = new Map<readonly Term[], readonly Term[]>()

  constructor({ canAskNode = false, rejectsRenaming = false } = {}) {
    this.#rejectsRenaming = canAskNode || rejectsRenaming
    this.canAskNode = canAskNode
  }

  encode(step: string | number, value: unknown, type?: Type, original?: Term): Term {
    if ((value === undefined || original === UNDEFINED) && type?.accepts(undefined)) {
      // Like nil, Erlang's absent value says nothing about the type of the value that replaces it.
      return value === undefined ? UNDEFINED : this.encode(step, value, type)
    }

    const isNested = step !== ''
    const isTracked = isNested && typeof value === 'object' && value !== null
    if (isTracked && this.#ancestors.has(value)) throw this.error('an object that contains itself has no Elixir form')

    if (isNested) this.#steps.push(step)
    if (isTracked) this.#ancestors.add(value)
    try {
      const given = original === undefined && !isRawTerm(value) ? withOrigin(value, this) : value
      const declared = type === anyTerm ? undefined : type
      return this.#convertSpread(given, declared, original) ?? this.#convert(given, declared, original)
    } finally {
      if (isNested) this.#steps.pop()
      if (isTracked) this.#ancestors.delete(value)
    }
  }

  encodeMoved(index: number, value: unknown, original: Term, received: readonly Term[]): Term {
    const hasOwnType = value === null || isRawTerm(value) || (findOrigin(value) ?? moduleOf(value)) !== undefined
    if (hasOwnType) return this.encode(index, value, undefined, original)

    const forms = getOrAdd(this.#forms, received, () => distinctForms(received, outlineOf))
    const term = this.encode(index, value, undefined, original ?? forms[0])
    if (forms.length < 2 || forms.every((it) => equal(this.encode(index, value, undefined, it), term))) return term
    throw new EncodeError(
      'the items of this collection have different Elixir types, and have changed, so the type of this one is unknown. ' +
        'Declare the type, or write the item with atom(), float() or another helper, or a string as Buffer.from(…)',
      `${this.#path()}[${index}]`,
    )
  }

  checkRenamed(name: string, key: string): void {
    // Calling a helper such as `params()` is how a program asks for the renaming.
    if (!this.#rejectsRenaming) return
    throw this.error(
      `no schema says whether the key ${name} is data or means ${key}. Pass a Map to keep the keys. ` +
        'To rename them at every depth, wrap the object in params() for string keys, or in toElixir() for atom keys',
    )
  }

  encodeFirst(value: unknown, candidates: readonly Type[], original: Term): Term {
    let firstError: unknown
    for (const type of candidates) {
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

  /** Converts a spread of a received map like that map. Returns undefined for other values. */
  #convertSpread(value: unknown, declared: Type | undefined, replaced: Term): Term {
    if (!isPlainObject(value) || isRestoredFrom(replaced, value)) return undefined
    const sources = spreadOrigins(value)
    const [first] = sources
    if (first === undefined) return undefined

    const convertLike = ({ term, type }: ValueOrigin): Term =>
      this.#convert(remember({ ...value }, term, type), declared, replaced)
    // A new key would become an atom, although it may be user input. A map with string keys can take any.
    const hasStringKeys = isBareMap(first.term) && atomFields(first.term) === undefined
    const received = hasStringKeys ? value : (decode(first.term, first.type) as object)
    if (sources.length === 1 && definedEntries(value).every(([key]) => Object.hasOwn(received, key)))
      return convertLike(first)
    // In the position of a received map, that map says what its keys are.
    if (sources.length === 1 && isBareMap(replaced)) return undefined

    const term = this.#convert(value, declared, replaced)
    if (sources.every((it) => equal(convertLike(it), term))) return term
    throw this.error(
      'this spread of a map from Elixir has gained keys, so its Elixir types are unknown. ' +
        'Edit the received map in place, declare the type, or wrap the object in params() for string keys',
    )
  }

  /** @param replaced the term that was received in this position of the enclosing value */
  #convert(given: unknown, declared: Type | undefined, replaced: Term): Term {
    const value = given ?? null
    if (isRawTerm(value)) return value as Term
    if (isRestoredFrom(replaced, value)) return replaced
    if (typeof value === 'object' && value !== null)
      (isPlainObject(value) ? rejectIterable : rejectSubclassFields)(value)
    const origin = findOrigin(value)
    const original = origin === undefined ? replaced : origin.term
    if (replaced !== undefined && original === replaced && isUnchanged(value, replaced, declared)) return replaced

    const type = declared ?? origin?.type ?? this.#infer(value, replaced)
    if (type === undefined) return this.#unconverted(value)
    if (type.accepts(value)) return type.encode(value, this, original)
    // A received value may not match the spec that it arrived under, and it can still go back.
    if (origin !== undefined && original === replaced) return origin.type.encode(value, this, original)
    // A string can be a secret, so it is not shown.
    const got = typeof value === 'string' ? 'a string that does not fit' : describe(given)
    throw this.error(`expected ${type.expected}, got ${got}`)
  }

  /** A new value takes the type of the term that it replaces, if it fits: `'member'` in place of `:admin` is an atom. */
  #infer(value: unknown, replaced: Term): Type | undefined {
    const module = moduleOf(value)
    if (module !== undefined) return knownStruct(module)

    const previous = replaced === undefined ? undefined : inferFromTerm(replaced)
    if (previous?.accepts(value)) return previous
    if (!anyResult.accepts(value)) return inferFromValue(value)
    throw this.error(
      'no type says whether this object with an `ok` key is a result tuple or a map. Wrap it in ' +
        'toElixir(value, t.result()) for a tuple, toElixir(value, t.object()) for atom keys, or params() for string keys',
    )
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
