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
//   ["hints", Outline, Checksum...]      only around a whole field. See `hintsFor`
//
// A struct's outline is an object with an outline for each field, or "redacted" for a secret that is not nil, or "one"
// or "many" for an association that is not loaded.
import { types } from 'node:util'
import { getOrAdd } from '../../base/maps.ts'
import { atom, atomName, isAtom } from '../../erlang/term/atom.ts'
import { carriedOutline, origins } from '../../erlang/term/labeled-maps.ts'
import { phash2Binary } from '../../erlang/term/phash2.ts'
import { entries, Float, isList, isMapLike, isTuple, type Term, Tuple, tuple } from '../../erlang/term/term.ts'
import { isBytes, isMap, isPlainObject, isTermObject } from '../../erlang/term/type-guards.ts'
import { date, dateTime, dateTimeTerm, fraction, naiveDateTime, time, toEpochMs, UTC } from './calendar.ts'
import { definedEntries, isArray, isBareObject } from './collections.ts'
import { decimal } from './decimal.ts'
import { needsDefaults } from './defaults.ts'
import { keyFor, propertyNames, toCamelCase } from './names.ts'
import { findOrigin, moduleOf, remember, type Secrets } from './origin.ts'
import { float } from './scalars.ts'
import { atomFields, atomMap, field, isBareMap, isInteger, isNotLoaded, structModule, structTerm } from './terms.ts'
import type { Encoding, Type } from './type.ts'
import { uri } from './uri.ts'

export type Outline = string | readonly (Outline | number | boolean)[]

type Step = string | number
type PairOutline = readonly ['tuple', key: Outline, value: Outline]

/** A prime, so that a `Date` that has moved by a round amount gets another checksum. */
const CHECKSUM_MODULUS = 999_983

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
export function outlineStruct(fields: ReadonlyMap<string, Term>, secrets: Secrets): string {
  const redacted = new Map(Array.from(secrets.values(), ({ key, value }) => [key, value]))
  const outlines = Array.from(fields, ([key, term]) => {
    if (redacted.get(key) === null) return [key, 'n']
    if (redacted.has(key) && (redacted.get(key) ?? term) !== null) return [key, 'redacted']
    if (isNotLoaded(term)) return [key, atomName(field(term, '__cardinality__'))]
    const hints = hintsFor(term)
    return [key, hints.length === 0 ? outlineOf(term) : ['hints', outlineOf(term), ...hints]]
  })
  return JSON.stringify(Object.fromEntries(outlines))
}

/** The outlines of a copy's fields. Undefined for other values, and for a copy that version 0.6.0 has made. */
export function copiedOutlines(value: object): ReadonlyMap<string, Outline> | undefined {
  const json = findOrigin(value) === undefined ? carriedOutline(value) : undefined
  return json === undefined ? undefined : new Map(Object.entries<Outline>(JSON.parse(json)))
}

export function outlineOf(term: Term): Outline {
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
  // A keyword list that became an object no longer shows its length.
  if (isTuple(items[0]) && items[0].length === 2 && isAtom(items[0][0])) return outlines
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

function hint(kind: string, value: unknown): number {
  return phash2Binary(`${kind} ${value}`, CHECKSUM_MODULUS)
}

/**
 * The items of a list can have different types in the same place that look alike in JavaScript, such as a string and a
 * decimal, or 1 and 2.0. Only a checksum of each such value shows that the program has moved the items.
 */
function hintsFor(root: Term): number[] {
  if (typeof root !== 'object') return []
  const places = new Map<string, [kind: string, value: unknown][]>()
  const visit = (term: Term, path: string): void => {
    if (Array.isArray(term)) for (const [i, item] of term.entries()) visit(item, `${path}.${isTuple(term) ? i : ''}`)
    else if (isBareMap(term))
      for (const [key, item] of entries(term)) visit(item, `${path}.${typeof key === 'string' ? key : atomName(key)}`)
    else if (path !== '') {
      const kind = String([outlineOf(term)].flat()[0])
      const type = [STRING_STRUCTS.get(kind)?.[0], float].find((it) => it?.matches(term))
      const value = type?.decode(term, String) ?? (isAtom(term) ? term.name : term)
      if (typeof value !== 'object') getOrAdd(places, `${path} ${typeof value}`, () => []).push([kind, value])
    }
  }
  visit(root, '')

  const mixed = [...places.values()].filter((found) => new Set(found.map(([kind]) => kind[0])).size > 1)
  return [...new Set(mixed.flat().map((it) => hint(...it)))]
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

const restoredValues = new WeakMap<object, unknown>()

/** Whether a term was rebuilt from exactly this part of a copy, which therefore needs no further conversion. */
export function isRestoredFrom(term: Term, value: unknown): boolean {
  return typeof term === 'object' && term !== null && restoredValues.get(term) === value
}

function dateTimesIn(outline: unknown): unknown[][] {
  if (!Array.isArray(outline)) return []
  return outline[0] === 'DateTime' ? [outline.slice(1)] : outline.flatMap(dateTimesIn)
}

/** An outline without its atoms' names and its times. A map's keys stay, because they select the types of its values. */
function formOf(outline: Outline): unknown {
  if (typeof outline === 'string') return outline.startsWith(':') ? ':' : outline
  const [kind, ...parts] = outline as Outline[]
  if (kind === 'map') return (parts as PairOutline[]).map(([, key, item]) => [key, formOf(item)])
  return kind === 'list' || kind === 'set' || kind === 'tuple' ? [kind, ...parts.map(formOf)] : kind
}

/** One item of each form, except `nil`. */
export function distinctForms<Item>(items: readonly Item[], outline: (item: Item) => Outline): Item[] {
  const forms = new Map<string, Item>()
  for (const item of items) getOrAdd(forms, JSON.stringify(formOf(outline(item))), () => item)
  forms.delete('"n"')
  return [...forms.values()]
}

/**
 * Rebuilds the term of one field of a copy. It creates no atom that the outline does not name.
 *
 * If the program has changed the value so that it no longer fits the outline, `term` is only a stand-in for the term
 * that was received. The caller then converts the value as it would convert a changed field of the original.
 */
export class RestoredField {
  /** Whether `term` contains other copies or sets, which still lack their defaults. */
  hasStructs = false
  /** Whether a `Map` has changed, whose entries the outline tells apart only by their position. */
  hasMovedEntries = false
  readonly term: Term
  readonly #name: string
  readonly #encoding: Encoding
  /** The details of each `DateTime` in the field by its checksum, so that they follow an item that has moved. */
  readonly #dateTimes: ReadonlyMap<unknown, readonly unknown[]>
  #misfits = 0
  /** Whether items have moved, although each fits the outline in its new position. */
  #hasMovedItems = false

  constructor(name: string, value: unknown, outline: Outline, encoding: Encoding) {
    this.#name = name
    this.#encoding = encoding
    this.#dateTimes = new Map(dateTimesIn(outline).map((parts) => [parts[2], parts]))
    const [inner, ...hints] = outline[0] === 'hints' ? outline.slice(1) : [outline]
    this.term = this.#restore(value, inner as Outline)
    if (hints.length === 0) return

    const found = new Set<unknown>(hintsFor(this.term))
    this.#hasMovedItems = found.size !== hints.length || hints.some((it) => !found.has(it))
    if (this.#hasMovedItems) this.term = this.#restore(value, inner as Outline)
  }

  get fits(): boolean {
    return this.#misfits === 0
  }

  #standIn(term: Term): Term {
    this.#misfits++
    return term
  }

  #restore(value: unknown, outline: Outline): Term {
    const before = this.#misfits
    const term = this.#rebuild(value, outline)
    if (this.#misfits === before && typeof value === 'object' && (isMap(term) || Array.isArray(term)))
      restoredValues.set(term, value)
    return term
  }

  #rebuild(value: unknown, outline: Outline): Term {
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
        return isBareObject(value) ? this.#json(value, []) : this.#standIn(new Map([['', null]]))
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
        const pairs = isMap(value) ? this.#entries([...value], items) : this.#properties(value, items as PairOutline[])
        // The stand-in for an added entry repeats another key, and must not replace that key's entry.
        return new Map((this.fits ? pairs : pairs.toReversed()) as [Term, Term][])
      }
      default:
        return this.#named(value, kind.charAt(0), kind.slice(1))
    }
  }

  #named(value: unknown, sigil: string, name: string): Term {
    if (sigil === '%') {
      if (moduleOf(value) !== name) return this.#standIn(structTerm(name, {}))
      this.hasStructs = true
      return this.#encoding.encode(this.#name, value, undefined, structTerm(name, {}))
    }
    if (sigil !== ':' && sigil !== '=') return this.#standIn(null)
    const term = sigil === ':' ? atom(name) : name
    return value === name ? term : this.#standIn(term)
  }

  #each(value: unknown, outlines: readonly Outline[]): Term[] {
    const items = isArray(value) ? value : undefined
    if (items?.length !== outlines.length) this.#misfits++
    return outlines.map((outline, i) => this.#restore(items?.[i], outline))
  }

  #list(value: unknown, outlines: readonly Outline[]): Term[] {
    if (isArray(value)) return this.#items(value, outlines)

    const isPair = (it: Outline): it is PairOutline => it[0] === 'tuple' && it.length === 3
    const isKeywordList = outlines.length > 0 && isBareObject(value) && outlines.every(isPair)
    return isKeywordList ? this.#properties(value, outlines) : this.#each(value, outlines)
  }

  /** The stand-in for a changed list also has an item of each form, which lets `encodeMoved` notice an ambiguous item. */
  #items(values: readonly unknown[], outlines: readonly Outline[]): Term[] {
    const forms = distinctForms(outlines, (it) => it)
    const before = this.#misfits
    const items = Array.from(values, (value, i) => {
      const outline = outlines[i] === undefined || outlines[i] === 'n' ? forms[0] : outlines[i]
      return value === null ? null : this.#restore(value, outline ?? 'n')
    })
    if (forms.length < 2 || this.#isInPlace(values, outlines, before)) return items

    this.#misfits++
    return [...items, ...forms.map((it) => this.#restore(undefined, it))]
  }

  #entries(pairs: readonly unknown[], outlines: readonly Outline[]): Term[] {
    if (outlines.length === 0) return this.#each(pairs, outlines)
    const before = this.#misfits
    const terms = pairs.map((pair, i) => this.#restore(pair, (outlines[i] ?? outlines[0]) as Outline))
    const isMixed = new Set(outlines.map((it) => JSON.stringify(it))).size > 1
    if (isMixed && !this.#isInPlace(pairs, outlines, before)) {
      this.#misfits++
      this.hasMovedEntries = true
    }
    return terms
  }

  #isInPlace(values: readonly unknown[], outlines: readonly Outline[], misfitsBefore: number): boolean {
    return !this.#hasMovedItems && values.length === outlines.length && this.#misfits === misfitsBefore
  }

  /** The pairs of a map or a keyword list that became an object. */
  #properties(value: unknown, outlines: readonly PairOutline[]): Term[] {
    const given = new Map(isBareObject(value) ? definedEntries(value) : [])
    if (!isBareObject(value) || given.size !== outlines.length) this.#misfits++
    const seen = new Set<Outline>()
    return outlines.map(([, key, item]) => {
      const name = keyName(key) ?? ''
      const property = given.has(name) || key[0] === '=' ? name : toCamelCase(name)
      // The object has only a key's first value, and the outline names the others only if they are atoms.
      if (seen.has(key) && given.has(property) && keyName(item) === undefined)
        throw this.#encoding.error(`a copy has lost the values of the repeated key ${name} in ${this.#name}`)
      seen.add(key)
      return tuple(key === 'n' ? null : this.#restore(keyName(key), key), this.#restore(given.get(property), item))
    })
  }

  #json(value: unknown, ancestors: readonly unknown[]): Term {
    if (isJsonScalar(value)) return value as Term
    if (ancestors.includes(value)) return this.#standIn(null)
    const path = [...ancestors, value]
    if (isArray(value)) return Array.from(value, (item) => this.#json(item, path))
    if (!isBareObject(value)) return this.#standIn(null)
    return new Map(definedEntries(value).map(([key, item]) => [key, this.#json(item, path)]))
  }

  /** @param detail the digits of a time, or whether a URI has an authority */
  #stringStruct(value: unknown, type: Type, sample: string, detail: unknown): Term {
    const term = type.encode(type.accepts(value) ? value : this.#standIn(sample), this.#encoding, undefined)
    const replace = (key: string, item: Term): Term => atomMap([...(atomFields(term) ?? []), [key, item]])
    if (detail === false) return replace('authority', null)
    if (typeof detail !== 'number' || fraction(term)[1] === detail) return term
    return this.#standIn(replace('microsecond', tuple(0, detail)))
  }

  #dateTime(value: unknown, inPlace: readonly unknown[]): Term {
    // With `values: 'json'`, a Date has become a string.
    const epochMs = types.isDate(value) ? value.getTime() : typeof value === 'string' ? Date.parse(value) : Number.NaN
    const checksum = epochMs % CHECKSUM_MODULUS
    const parts = inPlace[2] === checksum ? inPlace : this.#dateTimes.get(checksum)
    const [digits, microseconds] = (parts ?? inPlace) as [number, number]
    if (parts === undefined) return this.#standIn(dateTimeTerm(0, tuple(0, digits)))

    const zone = Object.entries(UTC).map(([key, utc], i) => [key, parts[3 + i] ?? utc])
    const withinSecond = new Date(epochMs).getUTCMilliseconds() * 1000 + microseconds
    return dateTimeTerm(epochMs, tuple(withinSecond, digits), Object.fromEntries(zone))
  }
}

/** Gives a value from a copy's field the origin that it has in the original. Any other value is returned as it is. */
export function withOrigin(value: unknown, encoding: Encoding): unknown {
  const noted = origins.get(value as object)
  if (!Array.isArray(noted) || moduleOf(value) !== undefined) return value
  const [json, name] = noted as [string, string]
  const outlines: Record<string, Outline> = JSON.parse(json)
  const outline = outlines[keyFor(name, propertyNames(Object.keys(outlines)))]
  if (outline === undefined) return value
  const restored = new RestoredField(name, value, outline, encoding)

  // An edited map still has string keys.
  const hasStringKeys = isMap(restored.term) && typeof [...restored.term.keys()][0] === 'string'
  const origin = !restored.fits && hasStringKeys ? findOrigin(encoding.decode(restored.term)) : undefined
  if (origin !== undefined && isBareObject(value)) return remember({ ...value }, origin.term, origin.type)

  // Structs keep their own types, and a keyword list would not become an object again.
  if (!restored.fits || restored.hasStructs || (isList(restored.term) && !isArray(value))) return value
  return isBytes(value) ? value : encoding.decode(restored.term)
}

/** The items of the tuple that `{ ok, value }` or `{ ok, error }` stands for. */
function resultItems(value: unknown, size: number): unknown[] | undefined {
  if (!isPlainObject(value) || typeof value.ok !== 'boolean') return undefined
  const content = value.ok ? value.value : value.error
  return [value.ok ? 'ok' : 'error', ...(size > 2 && isArray(content) ? content : [content])]
}
