// Keyword lists and maps with atom keys. Like structs, both are objects with camelCase properties.

import { getOrAdd } from '../../base/maps.ts'
import { listOf, string } from '../../base/options.ts'
import { atom, atomName } from '../../erlang/term/atom.ts'
import { withUndefinedAtoms } from '../../erlang/term/json-values.ts'
import { isList, isTuple, type Term, type Tuple, tuple } from '../../erlang/term/term.ts'
import { isPlainObject } from '../../erlang/term/type-guards.ts'
import { definedEntries, isBareObject } from './collections.ts'
import { keyFor, optionAliases, propertyNames, toCamelCase } from './names.ts'
import { findOrigin, moduleOf, rememberMap } from './origin.ts'
import { atomFields, atomMap, isBareMap, isNotLoaded, present, structModule } from './terms.ts'
import {
  term as anyTerm,
  canDecode,
  checkType,
  type Decode,
  defineType,
  type Encoding,
  type Fields,
  type Part,
  type Type,
} from './type.ts'

/** Converts the fields of one object type. */
export class FieldConverter {
  readonly #types: ReadonlyMap<string, Type>
  readonly #declaredNames: ReadonlyMap<string, string>
  readonly #rest: Type | undefined
  /** Whether a property that is neither declared nor received is an error. */
  readonly isClosed: boolean

  constructor(fields: Fields | undefined, rest?: Type) {
    this.#types = new Map(Object.entries(fields ?? {}).map(([key, it]) => [key, checkType(it, `fields.${key}`)]))
    this.#declaredNames = propertyNames([...this.#types.keys()])
    this.#rest = rest === undefined ? undefined : checkType(rest, 'rest')
    this.isClosed = fields !== undefined && rest === undefined
  }

  /** Whether a term is a map with atom keys, and each of its fields that has a declared type passes a test. */
  every(term: Term, test: (type: Type, field: Term) => boolean): boolean {
    const fields = isBareMap(term) ? atomFields(term) : undefined
    return fields !== undefined && [...this.#types].every(([key, it]) => !fields.has(key) || test(it, fields.get(key)))
  }

  parts(fields: ReadonlyMap<string, Term>): Part[] {
    return [...this.names(fields)].flatMap(([name, key]): Part[] => {
      const [item, type] = [fields.get(key), this.typeOf(key)]
      return item === undefined || type === undefined || isNotLoaded(item) ? [] : [[`.${name}`, item, type]]
    })
  }

  /** Declared fields come first, in the order of their declaration. */
  decode(fields: ReadonlyMap<string, Term>, decode: Decode): Record<string, unknown> {
    const names = [...this.names(fields)].filter(([, key]) => fields.has(key))
    return Object.fromEntries(names.map(([name, key]) => [name, decode(fields.get(key), this.typeOf(key))]))
  }

  encode(properties: [string, unknown][], encoding: Encoding, before: ReadonlyMap<string, Term>): Map<string, Term> {
    const names = this.names(before)
    return new Map(
      properties.map(([name, value]) => {
        const key = keyFor(name, names)
        if (this.isClosed && !this.#types.has(key) && !before.has(key)) {
          const known = [...this.#declaredNames.keys()].join(', ') || 'none'
          throw encoding.error(`${JSON.stringify(name)} is not a known key (known keys: ${known})`)
        }
        return [key, encoding.encode(name, value, this.typeOf(key), before.get(key))]
      }),
    )
  }

  /** Maps property names to the keys that are declared or in `fields`. */
  names(fields: ReadonlyMap<string, unknown>): ReadonlyMap<string, string> {
    const others = [...fields.keys()].filter((key) => !this.#types.has(key))
    return others.length === 0 ? this.#declaredNames : propertyNames([...this.#types.keys(), ...others])
  }

  /** The properties to send. */
  entries(value: object): [string, unknown][] {
    return definedEntries(value, (name) => this.typeOf(keyFor(name, this.#declaredNames)))
  }

  typeOf(key: string): Type | undefined {
    return this.#types.get(key) ?? this.#rest
  }
}

/** A part without a term for each of these keys that a map lacks. */
export function missingParts(keys: readonly string[], fields: ReadonlyMap<string, Term>): Part[] {
  return keys.filter((key) => !fields.has(key)).map((key) => [`.${toCamelCase(key)}`, undefined, PRESENT])
}

const PRESENT: Type = { ...anyTerm, expected: 'present' }

/** The structs that are not converted to an object with their fields. */
const NOT_OBJECTS = /^Elixir\.(Date|DateTime|Decimal|Ecto\.Changeset|MapSet|NaiveDateTime|Time|URI)$/

const NO_FIELDS: ReadonlyMap<string, Term> = new Map()

/**
 * A map with atom keys: an object.
 *
 * @param rest the type of keys that are not in `fields`. Default: if `fields` is given, other keys cannot be sent.
 */
export function object(fields?: Fields, rest?: Type): Type {
  const converter = new FieldConverter(fields, rest)
  const type: Type = defineType<object, Term>({
    expected: 'an object',
    accepts: isPlainObject,
    matches: (term) => converter.every(term, (it, field) => it.matches(field)),
    tolerates: (term) => converter.every(term, canDecode),
    parts(term) {
      // A struct fits a type such as `%{id: integer}`, and is converted by its form.
      const lacksFields = Object.keys(fields ?? {}).length > 0 && NOT_OBJECTS.test(structModule(term) ?? '')
      const received = lacksFields ? undefined : atomFields(term)
      return received && converter.parts(received)
    },
    encode(value, encoding, original) {
      // A struct is a map too.
      if (moduleOf(value) !== undefined) return encoding.encode('', value)
      const before = (isBareMap(original) && atomFields(original)) || NO_FIELDS
      const properties = converter.entries(value)
      const names = converter.names(before)
      for (const [name] of fields === undefined ? properties : []) {
        const key = keyFor(name, names)
        // Keys that were received in snake_case only get their own spelling back.
        if (key !== name && !before.has(key)) encoding.checkRenamed(name, key)
      }
      return atomMap(converter.encode(properties, encoding, before))
    },
    decode: (term, decode) => rememberMap(converter.decode(atomFields(term) ?? NO_FIELDS, decode), term, type, decode),
  })
  return type
}

/**
 * An {@link object} that always has these keys. An argument without one is rejected, and a result causes a warning.
 *
 * @param keys Elixir names, such as `page_size`
 */
export function required(type: Type, keys: readonly string[]): Type {
  listOf(string, 'an array of field names')(keys, 'keys')
  const missing = (term: Term): Part[] => missingParts(keys, atomFields(term) ?? NO_FIELDS)
  return {
    ...type,
    parts: (term) => type.parts?.(term)?.concat(missing(term)),
    encode(value, encoding, original) {
      const term = type.encode(value, encoding, original)
      // A struct gets its defaults later, and a received map can go back without a key that it never had.
      const excused = findOrigin(value) === undefined ? [] : missing(original).map(([step]) => step)
      const lost = isBareMap(term) ? missing(term).find(([step]) => !excused.includes(step)) : undefined
      if (lost !== undefined) throw encoding.error(`the required key ${lost[0].slice(1)} is missing`)
      return term
    },
    decode(term, decode) {
      if (decode.onSuspect && missing(term).length > 0) decode.onSuspect()
      return type.decode(term, decode)
    },
  }
}

function isKeywordList(term: Term): term is readonly Tuple[] {
  return isList(term) && term.every((pair) => isTuple(pair) && pair.length === 2 && atomName(pair[0]) !== undefined)
}

/** As in `Keyword.get/2`, the first occurrence of a key wins. */
function keywordFields(pairs: readonly Tuple[]): Map<string, Term> {
  const fields = new Map<string, Term>()
  for (const [key, value] of pairs) getOrAdd(fields, atomName(key) as string, () => present(value))
  return fields
}

/**
 * A keyword list: an object. Properties that are `undefined` are left out.
 *
 * @param rest the type of keys that are not in `fields`. Default: if `fields` is given, other keys cannot be sent.
 */
export function keyword(fields?: Fields, rest?: Type): Type {
  const converter = new FieldConverter(fields, rest)
  const aliases = optionAliases([...propertyNames(Object.keys(fields ?? {})).keys()])
  const type: Type = defineType<object, readonly Tuple[]>({
    expected: 'an object',
    accepts: isBareObject,
    matches: isKeywordList,
    parts: (term) => (isKeywordList(term) ? converter.parts(keywordFields(term)) : undefined),
    encode(value, encoding, original) {
      const before = isKeywordList(original) ? original : []
      const options = converter.entries(value).map(([name, item]): [string, unknown] => {
        const declared = aliases.get(name)
        return [
          declared === undefined || (value as Record<string, unknown>)[declared] !== undefined ? name : declared,
          item,
        ]
      })
      const pending = converter.encode(options, encoding, keywordFields(before))
      const keys = new Set(pending.keys())

      // Received pairs keep their order, and repeated keys, which the object does not show, are kept too.
      const pairs = before.flatMap((pair) => {
        const key = atomName(pair[0]) as string
        if (!pending.has(key)) return keys.has(key) ? [withUndefinedAtoms(pair)] : []
        const updated = tuple(pair[0], pending.get(key))
        pending.delete(key)
        return [updated]
      })
      return [...pairs, ...Array.from(pending, ([key, item]) => tuple(atom(key), item))]
    },
    decode: (term, decode) => rememberMap(converter.decode(keywordFields(term), decode), term, type, decode),
  })
  return type
}
