// A received struct keeps its whole term, but a copy must not: the term would double the copy's size, and would leak
// the fields that the program has removed or overwritten. A copy carries an outline instead, which has only what the
// JavaScript values cannot show: that a string was an atom or a decimal, that an array was a tuple, and so on.
//
// Outlines are stored as JSON, so their format must not change. A reader treats an unknown one as not fitting.
//
//   "s" "i" "f" "b" "n"                  a binary, an integer, a float, a boolean, nil
//   ":name"                              this atom
//   "%Module"                            a struct. If it became an object, it has its own outline
//   "json"                               a map with string keys that JSON can represent
//   "raw"                                a term that is not converted, such as a pid
//   ["list" | "set", Item...]            a single item stands for any number of them
//   ["tuple", Item...]
//   ["map", ["tuple", Key, Value]...]    a string key is "=key"
//   ["Time" | "NaiveDateTime", Digits]
//   ["DateTime", Digits, Microseconds, Checksum, Zone, Abbreviation, UtcOffset, StdOffset]    without the zone for UTC
//   ["URI", HasAuthority]
//
// A struct's outline is an object with an outline for each field, or "redacted", or "one" or "many" for an association
// that is not loaded.
import { types } from 'node:util'
import { atom, atomName, isAtom } from '../../erlang/term/atom.ts'
import { recordOutline } from '../../erlang/term/ecto-records.ts'
import { entries, Float, isList, isMapLike, isTuple, type Term, Tuple, tuple } from '../../erlang/term/term.ts'
import { isBytes, isMap, isPlainObject, isTermObject } from '../../erlang/term/type-guards.ts'
import { date, dateTime, dateTimeTerm, fraction, naiveDateTime, time, toEpochMs, UTC } from './calendar.ts'
import { definedEntries, isArray, isBareObject } from './collections.ts'
import { decimal } from './decimal.ts'
import { needsDefaults } from './defaults.ts'
import { toCamelCase } from './names.ts'
import { findOrigin, moduleOf } from './origin.ts'
import { atomFields, atomMap, field, isInteger, isNotLoaded, structModule, structTerm } from './terms.ts'
import type { Encoding, Type } from './type.ts'
import { uri } from './uri.ts'

export type Outline = string | readonly (Outline | number | boolean)[]

type Step = string | number
type PairOutline = readonly ['tuple', key: Outline, value: Outline]

/** A prime, so that a `Date` that has moved by a round amount gets another checksum. */
const CHECKSUM_MODULUS = 999_983

/** Also stops at an object that contains itself. */
const MAX_JSON_DEPTH = 100

const anyDateTime = dateTime()

/** The structs that become strings, each with an arbitrary value. */
const STRING_STRUCTS = new Map<string, readonly [type: Type, sample: string]>([
  ['%Elixir.Date', [date, '2000-01-01']],
  ['%Elixir.Decimal', [decimal, '0']],
  ['NaiveDateTime', [naiveDateTime(), '2000-01-01T00:00:00']],
  ['Time', [time(), '00:00:00']],
  ['URI', [uri, '']],
])

/** The outline of a struct with these fields, as JSON. */
export function outlineStruct(fields: ReadonlyMap<string, Term>, redacted: ReadonlySet<string> | undefined): string {
  const outlines = Array.from(fields, ([key, term]) => {
    if (redacted?.has(key)) return [key, 'redacted']
    return [key, isNotLoaded(term) ? atomName(field(term, '__cardinality__')) : outlineOf(term)]
  })
  return JSON.stringify(Object.fromEntries(outlines))
}

/** The outlines of a copy's fields. Undefined for other values, and for a copy that version 0.6.0 has made. */
export function copiedOutlines(value: object): ReadonlyMap<string, Outline> | undefined {
  const json = findOrigin(value) === undefined ? recordOutline(value) : undefined
  return json === undefined ? undefined : new Map(Object.entries<Outline>(JSON.parse(json)))
}

function outlineOf(term: Term): Outline {
  if (term === null) return 'n'
  if (typeof term === 'boolean') return 'b'
  if (typeof term === 'string' || isBytes(term)) return 's'
  if (isInteger(term)) return 'i'
  if (typeof term === 'number' || term instanceof Float) return 'f'
  if (term === undefined || isAtom(term)) return `:${atomName(term)}`
  if (isTuple(term)) return ['tuple', ...Array.from(term, outlineOf)]
  if (isList(term)) return ['list', ...outlineItems(term)]
  if (!isMapLike(term)) return 'raw'

  const module = structModule(term)
  if (module !== undefined) return outlineNestedStruct(term, module)
  const pairs = [...entries(term)]
  if (pairs.length > 0 && isJson(term)) return 'json'
  const outlineKey = (key: Term): Outline => (typeof key === 'string' ? `=${key}` : outlineOf(key))
  return ['map', ...pairs.map(([key, item]): Outline => ['tuple', outlineKey(key), outlineOf(item)])]
}

function outlineItems(items: readonly Term[]): Outline[] {
  const outlines = items.map(outlineOf)
  return new Set(outlines.map((it) => JSON.stringify(it))).size === 1 ? outlines.slice(0, 1) : outlines
}

function outlineNestedStruct(term: Term, module: string): Outline {
  const name = module.slice('Elixir.'.length)
  if (name === 'URI') return [name, field(term, 'authority') !== null]
  if (STRING_STRUCTS.get(name)?.[0].matches(term)) return [name, fraction(term)[1]]
  if (anyDateTime.matches(term)) {
    const [microseconds, digits] = fraction(term)
    const zone = field(term, 'time_zone') === UTC.time_zone ? [] : Object.keys(UTC).map((key) => field(term, key))
    return [name, digits, microseconds % 1000, toEpochMs(term) % CHECKSUM_MODULUS, ...(zone as Step[])]
  }

  const members = name === 'MapSet' ? field(term, 'map') : undefined
  return isMapLike(members) ? ['set', ...outlineItems(Array.from(entries(members), ([it]) => it))] : `%${module}`
}

function isJsonScalar(value: unknown): boolean {
  return value === null || Number.isFinite(value) || ['string', 'boolean', 'bigint'].includes(typeof value)
}

function isJson(term: Term): boolean {
  if (term instanceof Float) return !Number.isInteger(term.value)
  if (isList(term)) return term.every(isJson)
  if (!isMapLike(term)) return isJsonScalar(term)
  return [...entries(term)].every(([key, item]) => typeof key === 'string' && isJson(item))
}

/** The name of an atom or a string key. */
function keyName(key: Outline): string | undefined {
  if (key === 'n') return 'nil'
  return typeof key === 'string' && /^[:=]/.test(key) ? key.slice(1) : undefined
}

/**
 * Rebuilds the term of one field of a copy. It creates no atom that the outline does not name.
 *
 * If the program has changed the value so that it no longer fits the outline, `term` is only a stand-in for the term
 * that was received. The caller then converts the value as it would convert a changed field of the original.
 */
export class RestoredField {
  fits = true
  /** Whether `term` contains other copies or sets, which still lack their defaults. */
  hasStructs = false
  readonly term: Term
  readonly #name: string
  readonly #encoding: Encoding

  constructor(name: string, value: unknown, outline: Outline, encoding: Encoding) {
    this.#name = name
    this.#encoding = encoding
    this.term = this.#restore(value, outline)
  }

  #standIn(term: Term): Term {
    this.fits = false
    return term
  }

  #restore(value: unknown, outline: Outline): Term {
    if (typeof value === 'object' && value !== null && isTermObject(value)) return value as Term
    const [kind, ...parts] = (typeof outline === 'string' ? [outline] : outline) as [string, ...unknown[]]
    const items = parts as Outline[]
    const text = STRING_STRUCTS.get(kind)
    if (text !== undefined) return this.#stringStruct(value, ...text, parts[0])

    switch (kind) {
      case 'n':
        return value === null ? null : this.#standIn(null)
      case 'b':
        return typeof value === 'boolean' ? value : this.#standIn(false)
      case 's':
        return typeof value === 'string' || isBytes(value) ? value : this.#standIn('')
      case 'i':
        return isInteger(value) ? value || 0 : this.#standIn(0)
      case 'f':
        return Number.isFinite(value) ? new Float(value as number) : this.#standIn(new Float(0))
      case 'json':
        return isBareObject(value) ? this.#json(value, 0) : this.#standIn(new Map([['', null]]))
      case 'DateTime':
        return this.#dateTime(value, parts)
      case 'list':
        return this.#list(value, items)
      case 'tuple':
        return Tuple.from(this.#each(resultItems(value, items.length) ?? value, items))
      case 'set': {
        this.hasStructs = true
        const members = this.#list(types.isSet(value) ? [...value] : undefined, items)
        return needsDefaults(structTerm('Elixir.MapSet', { map: new Map(members.map((it) => [it, []])) }))
      }
      case 'map': {
        const pairs = isMap(value) ? this.#each([...value], items) : this.#properties(value, items as PairOutline[])
        return new Map(pairs as [Term, Term][])
      }
      default:
        return this.#named(value, kind.charAt(0), kind.slice(1))
    }
  }

  #named(value: unknown, sigil: string, name: string): Term {
    if (sigil === '%') {
      if (moduleOf(value) !== name) return this.#standIn(structTerm(name, {}))
      this.hasStructs = true
      return this.#encoding.encode(this.#name, value)
    }
    if (sigil !== ':' && sigil !== '=') return this.#standIn(null)
    const term = sigil === ':' ? atom(name) : name
    return value === name ? term : this.#standIn(term)
  }

  #each(value: unknown, outlines: readonly Outline[]): Term[] {
    const items = isArray(value) ? value : undefined
    if (items?.length !== outlines.length) this.fits = false
    return outlines.map((outline, i) => this.#restore(items?.[i], outline))
  }

  #list(value: unknown, outlines: readonly Outline[]): Term[] {
    const [first, second] = outlines
    if (isArray(value) && first !== undefined && second === undefined)
      return Array.from(value, (item) => this.#restore(item, first))

    const isPair = (it: Outline): it is PairOutline => it[0] === 'tuple' && it.length === 3
    const isKeywordList = first !== undefined && isBareObject(value) && outlines.every(isPair)
    return isKeywordList ? this.#properties(value, outlines) : this.#each(value, outlines)
  }

  /** The pairs of a map or a keyword list that became an object. */
  #properties(value: unknown, outlines: readonly PairOutline[]): Term[] {
    const given = new Map(isBareObject(value) ? definedEntries(value) : [])
    if (!isBareObject(value) || given.size !== outlines.length) this.fits = false
    return outlines.map(([, key, item]) => {
      const name = keyName(key) ?? ''
      const property = given.has(name) ? name : toCamelCase(name)
      return tuple(key === 'n' ? null : this.#restore(keyName(key), key), this.#restore(given.get(property), item))
    })
  }

  #json(value: unknown, depth: number): Term {
    if (isJsonScalar(value)) return value as Term
    if (!this.fits || depth > MAX_JSON_DEPTH) return this.#standIn(null)
    if (isArray(value)) return Array.from(value, (item) => this.#json(item, depth + 1))
    if (!isBareObject(value)) return this.#standIn(null)
    return new Map(definedEntries(value).map(([key, item]) => [key, this.#json(item, depth + 1)]))
  }

  /** @param detail the digits of a time, or whether a URI has an authority */
  #stringStruct(value: unknown, type: Type, sample: string, detail: unknown): Term {
    const term = type.encode(type.accepts(value) ? value : this.#standIn(sample), this.#encoding, undefined)
    const replace = (key: string, item: Term): Term => atomMap([...(atomFields(term) ?? []), [key, item]])
    if (detail === false) return replace('authority', null)
    if (typeof detail !== 'number' || fraction(term)[1] === detail) return term
    return this.#standIn(replace('microsecond', tuple(0, detail)))
  }

  #dateTime(value: unknown, parts: readonly unknown[]): Term {
    const [digits, microseconds, checksum] = parts as [number, number, number]
    // With `values: 'json'`, a Date has become a string.
    const epochMs = types.isDate(value) ? value.getTime() : typeof value === 'string' ? Date.parse(value) : Number.NaN
    if (epochMs % CHECKSUM_MODULUS !== checksum) return this.#standIn(dateTimeTerm(0, tuple(0, digits)))

    const zone = Object.entries(UTC).map(([key, utc], i) => [key, parts[3 + i] ?? utc])
    const withinSecond = new Date(epochMs).getUTCMilliseconds() * 1000 + microseconds
    return dateTimeTerm(epochMs, tuple(withinSecond, digits), Object.fromEntries(zone))
  }
}

/** The items of the tuple that `{ ok, value }` or `{ ok, error }` stands for. */
function resultItems(value: unknown, size: number): unknown[] | undefined {
  if (!isPlainObject(value) || typeof value.ok !== 'boolean') return undefined
  const content = value.ok ? value.value : value.error
  return [value.ok ? 'ok' : 'error', ...(size > 2 && isArray(content) ? content : [content])]
}
