// Structs: objects with camelCase properties that remember their origin.
import { getOrAdd } from '../../base/maps.ts'
import { listOf, resolveOptions, string } from '../../base/options.ts'
import { redactedFields } from '../../erlang/process/redaction.ts'
import type { Term } from '../../erlang/term/term.ts'
import { isPlainObject } from '../../erlang/term/type-guards.ts'
import { moduleAlias, moduleAtomText, toCamelCase } from './names.ts'
import { FieldConverter, missingParts } from './objects.ts'
import { moduleOf, rememberStruct, type Secret, secretsOf } from './origin.ts'
import { outlineStruct } from './outline.ts'
import { integer } from './scalars.ts'
import { StructEncoder } from './struct-encoder.ts'
import { atomFields, dataFields, isNotLoaded, structModule } from './terms.ts'
import { defineType, type Fields, type Type } from './type.ts'

/** Options for `t.struct`. */
export interface StructOptions {
  /** Fields that are not enumerable, so that neither `console.log` nor `JSON.stringify` prints them. */
  readonly redact?: readonly string[] | undefined
}

const RULES = { redact: [listOf(string, 'an array of field names'), []] } as const

const declaredStructs = new Map<string, Type>()

/**
 * A struct: an object. A received struct keeps its hidden fields, even after a spread. When a client sends any other
 * object, the missing fields get the struct's defaults.
 *
 * @example
 * t.struct('MyApp.User', { email: t.string, inserted_at: t.dateTime('second') })
 */
export function struct(name: string, fields?: Fields, options: StructOptions = {}): Type {
  const { redact } = resolveOptions(options, 'an object such as { redact }', RULES)
  const module = moduleAtomText(name)
  const converter = new FieldConverter(fields)
  // The fields that `dataFields` hides are not checked.
  const keys = Object.keys(fields ?? {}).filter((key) => !key.startsWith('__'))
  for (const key of redact) getOrAdd(redactedFields, module, () => new Set<string>()).add(key)

  const type: Type = defineType<Readonly<Record<string, unknown>>, Term>({
    expected: `a %${moduleAlias(module)}{}`,
    accepts: (value) => isPlainObject(value) && (moduleOf(value) ?? module) === module,
    matches: (term) => structModule(term) === module && atomFields(term) !== undefined,
    parts(term) {
      const received = type.matches(term) ? dataFields(term) : undefined
      return received && [...converter.parts(received), ...missingParts(keys, received)]
    },
    encode(value, encoding, original) {
      const secrets = Array.from(secretsOf(value), ([it, secret]): [string, unknown] => [it, secret.value])
      const properties = [...new Map([...secrets.filter(([, it]) => it !== undefined), ...converter.entries(value)])]
      return new StructEncoder(module, converter, encoding).encode(value, properties, original)
    },
    decode(term, decode) {
      const received = dataFields(term)
      if (keys.some((key) => !received.has(key))) decode.onSuspect?.()
      const loaded = [...received].filter(([, it]) => !isNotLoaded(it))
      const value = converter.decode(new Map(loaded), decode)
      const redacted = redactedFields.get(module)
      const secrets = new Map<string, Secret>()
      for (const [it, key] of redacted ? converter.names(received) : [])
        if (it in value && (redacted?.has(key) || redacted?.has(it))) secrets.set(it, { key, value: value[it] })
      return rememberStruct(value, term, type, (current) => outlineStruct(dataFields(term), current), secrets)
    },
    fields: () => fields,
  })
  if (fields !== undefined) declaredStructs.set(module, type)
  return type
}

/**
 * A struct in which some fields may differ from their types, such as the id of a record that is not saved. It is
 * converted like `type`, and these fields cause no warning.
 *
 * @param fields Elixir names, such as `inserted_at`
 */
export function unchecked(type: Type, fields: readonly string[]): Type {
  const skipped = new Set(fields.flatMap((key) => [`.${key}`, `.${toCamelCase(key)}`]))
  return { ...type, parts: (term) => type.parts?.(term)?.filter(([step]) => !skipped.has(step)) }
}

/** The type for a struct in a place without a declared type: the module's latest declaration, if there is one. */
export function knownStruct(name: string): Type {
  return declaredStructs.get(moduleAtomText(name)) ?? struct(name)
}

/** `first..last//step`. */
export interface Range {
  readonly first: number
  readonly last: number
  readonly step: number
}

/** `Range.t()`: a {@link Range}. */
export const range: Type = struct('Range', { first: integer, last: integer, step: integer })
