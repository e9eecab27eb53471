// `params()` of a struct. Its fields are renamed, and so are those of its embeds, but the keys in a `:map` field are data.
// The struct's declared type tells the two apart, or else the term that each field had when it was received.
import { carriedOutline } from '../../erlang/term/labeled-maps.ts'
import type { Term } from '../../erlang/term/term.ts'
import { definedEntries, isArray } from './collections.ts'
import { keyFor, propertyNames, toSnakeCase } from './names.ts'
import { moduleOf } from './origin.ts'
import type { Outline } from './outline.ts'
import { anyParams, forField, hasReceivedForm, json, stringKeyed } from './params.ts'
import { knownStruct } from './structs.ts'
import { type Encoding, type Type, term } from './type.ts'

/** A struct or its copy, as params. */
export const structParams: Type = stringKeyed(encodeStruct, () => false)

/** A field that may be an embed or a `:map`, such as one that was nil. */
const unknownField: Type = stringKeyed(encodeUnknown, hasReceivedForm)

function encodeStruct(value: object, encoding: Encoding): Term {
  const declared = new Map(Object.entries(knownStruct(moduleOf(value) as string).fields?.() ?? {}))
  const outlines = new Map(Object.entries<Outline>(JSON.parse(carriedOutline(value) ?? '{}')))
  const names = propertyNames([...new Set([...declared.keys(), ...outlines.keys()])])

  return new Map(
    definedEntries(value).map(([name, item]) => {
      const key = keyFor(name, names)
      return [key, encodeField(name, item, fieldType(declared.get(key), outlines.get(key)), encoding)]
    }),
  )
}

/** `cast/4` rejects structs, so embeds and associations become params too. */
function encodeField(name: string, item: unknown, type: Type, encoding: Encoding): Term {
  if (type === json) return encoding.encode(name, item, type)
  if (isArray(item) && item.some(isEmbed)) return item.map((it, i) => encodeField(`${name}[${i}]`, it, type, encoding))
  return encoding.encode(name, item, isEmbed(item) ? structParams : type)
}

/** Exceptions and changesets have no outline. */
function isEmbed(value: unknown): boolean {
  const module = moduleOf(value)
  return module !== undefined && module !== 'Elixir.Range' && carriedOutline(value as object) !== undefined
}

function fieldType(declared: Type | undefined, outline: Outline | undefined): Type {
  if (declared !== undefined && declared !== term) return forField(declared)
  return outline === undefined ? anyParams : receivedType(outline)
}

function receivedType(outline: Outline): Type {
  if (outline === 'json') return json
  if (typeof outline === 'string') return /^(%|one$|many$)/.test(outline) ? anyParams : unknownField

  const [kind, ...parts] = outline as Outline[]
  if (parts[0] === undefined) return unknownField
  if (kind === 'hints' || kind === 'list') return receivedType(parts[0])
  if (kind !== 'map') return unknownField
  // JavaScript shows snake_case atoms in camelCase, so only those keys need to be renamed.
  return parts.every((pair) => /^:[^A-Z]*$/.test(String(pair[1]))) ? anyParams : json
}

function encodeUnknown(value: object, encoding: Encoding): Term {
  return new Map(
    definedEntries(value).map(([name, item]) => {
      if (toSnakeCase(name) !== name) {
        throw encoding.error(
          `no schema says whether the key ${name} is data or means ${toSnakeCase(name)}. ` +
            'Pass a Map to keep the keys, or wrap this object in params() to rename them',
        )
      }
      return [name, encoding.encode(name, item, unknownField)]
    }),
  )
}
