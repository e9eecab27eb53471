// Maps with string keys at every level, like the params of a Phoenix controller. They create no atoms, so they are safe
// for user input.
import { types } from 'node:util'
import { entries, isList, isMapLike, type Term } from '../../erlang/term/term.ts'
import { isMap, isPlainObject } from '../../erlang/term/type-guards.ts'
import { formatInstant } from './calendar.ts'
import { definedEntries, isArray, list, record } from './collections.ts'
import { keyFor, propertyNames } from './names.ts'
import { findOrigin, moduleOf } from './origin.ts'
import { copiedOutlines, RestoredField } from './outline.ts'
import { atom, string } from './scalars.ts'
import { present } from './terms.ts'
import { checkType, defineType, type Encoding, type Type, term } from './type.ts'
import { union } from './unions.ts'

/** The value that `Ecto.Changeset.cast/4` takes for a field. Dates and times can be a `Date` or a string. */
export type ParamValue<Field> = Field extends Uint8Array
  ? Field
  : Field extends readonly (infer Item)[]
    ? readonly ParamValue<Item>[]
    : Field extends Date
      ? Date | string
      : string extends Field
        ? Field | Date
        : Field extends object
          ? string extends keyof Field
            ? object
            : Params<Field>
          : Field

/** A property without the underscores before its digits: `addressLine1` for `addressLine_1`. */
export type PropertyAlias<Key extends string> = Key extends `${infer Head}_${infer Tail}`
  ? `${Head}${Tail extends `${number}${string}` ? '' : '_'}${PropertyAlias<Tail>}`
  : Key

/**
 * The params for a changeset of an Ecto schema: its fields, and keys such as `passwordConfirmation` for
 * `validate_confirmation/3`. Use a `Map` to send other keys. `Casts` has the further values that some fields accept,
 * such as a number for a decimal.
 */
export type Params<Schema, Casts = unknown> =
  | {
      readonly [Key in keyof Schema as Key | PropertyAlias<Key & string> | `${Key & string}Confirmation`]?:
        | ParamValue<Schema[Key]>
        | (Key extends keyof Casts ? Casts[Key] : never)
        | null
        | undefined
    }
  | ReadonlyMap<string, unknown>

type ConvertObject = (value: object, encoding: Encoding, original: Term) => Term

/** Converts a value with strings for dates and keys. `convertObject` handles objects other than a `Map`. */
export function stringKeyed(convertObject: ConvertObject, keeps: (value: unknown) => boolean): Type {
  const type: Type = {
    ...term,
    encode(value, encoding, original) {
      if (keeps(value)) return encoding.encode('', value)
      if (types.isDate(value) && !Number.isNaN(value.getTime())) return formatInstant(value)
      if (value instanceof URL) return value.href
      if (isArray(value) || types.isSet(value)) {
        const before = isList(original) ? original.map(present) : []
        return Array.from(value, (item, i) => encoding.encode(i, item, type, before[i]))
      }
      if (isMap(value)) return verbatim(value, encoding, original)
      return isPlainObject(value) ? convertObject(value, encoding, original) : encoding.encode('', value)
    },
  }
  return type
}

function verbatim(value: object, encoding: Encoding, original: Term): Map<Term, Term> {
  const before = (key: unknown): Term => (isMap(original) ? original.get(key as Term) : undefined)
  const pairs = isMap(value) ? [...value].filter(([, item]) => item !== undefined) : definedEntries(value)
  return new Map(
    pairs.map(([key, item]) => [encoding.encode('', key), encoding.encode(String(key), item, json, before(key))]),
  )
}

/** Whether a value came from Elixir and has a form to return to. An empty map or a list does not tell its keys' type. */
export function hasReceivedForm(value: unknown): boolean {
  const received = findOrigin(value)?.term
  if (received === undefined) return moduleOf(value) !== undefined
  if (types.isDate(value) || (isArray(value) && isList(received))) return false
  return !isMapLike(received) || [...entries(received)].length > 0
}

/** Free-form data, as in an Ecto `:map` field. Keys are sent as strings, without changing their case. It can contain structs. */
export const json: Type = stringKeyed(verbatim, hasReceivedForm)

/** The values in an Ecto `:map` field. Unlike `json`, it also keeps the spelling of the atom keys that it receives. */
export const data: Type = {
  ...json,
  decode: (received, decode) => decode(received, isList(received) ? dataList : dataMap),
}

const dataList = list(data)
const dataMap = record(union(string, atom), data)

/** Params without a schema, whose keys are renamed at every depth. */
export const anyParams: Type = stringKeyed((value, encoding) => snakeCased(value, encoding, undefined), hasReceivedForm)

function snakeCased(value: object, encoding: Encoding, schema: Type | undefined): Term {
  const fields = schema?.fields?.() ?? {}
  const keys = propertyNames(Object.keys(fields))
  const outlines = copiedOutlines(value)
  return new Map(
    definedEntries(value).map(([name, given]) => {
      const key = keyFor(name, keys)
      if (schema === undefined && key !== name) encoding.checkRenamed(name, key)
      const declared = Object.hasOwn(fields, key) ? fields[key] : undefined
      const type = declared === undefined ? anyParams : forField(declared)

      // The dates and maps in a copy get back the origins that those in its original have.
      const outline = declared?.fields?.() === undefined ? outlines?.get(key) : undefined
      const restored =
        outline && typeof given === 'object' ? new RestoredField(name, given, outline, encoding) : undefined
      const item = restored?.fits && !restored.hasStructs ? encoding.decode(restored.term, declared) : given
      return [key, encoding.encode(name, item, type)]
    }),
  )
}

/** The keys inside an embed or an association are field names. Inside any other field, they are data. */
export function forField(type: Type): Type {
  return type.fields?.() === undefined ? json : forSchema(type)
}

/** `cast/4` rejects structs, so the fields of a received struct are sent as params too. */
function forSchema(schema: Type): Type {
  return stringKeyed(
    (value, encoding) => snakeCased(value, encoding, schema),
    () => false,
  )
}

/**
 * `map()`: an object, sent with string keys at every level, and with dates as ISO 8601 strings. A `Map` and its contents keep
 * their keys.
 *
 * @param schema the struct that the params are cast to. Its fields are sent in snake_case, and the keys inside `:map` fields
 *   keep their case. Without it, a client rejects camelCase keys.
 */
export function params(schema?: Type): Type {
  const content = schema === undefined ? anyParams : forSchema(checkType(schema, 'schema'))
  return defineType({
    ...content,
    expected: 'an object or a Map',
    accepts: (value) => isPlainObject(value) || isMap(value),
    matches: isMapLike,
  })
}
