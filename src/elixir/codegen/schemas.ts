// Reads the fields of an Ecto schema. Its `@type` is usually just `%__MODULE__{}`, but its reflection has the types.

import { isTuple, type Term } from '../../erlang/term/term.ts'
import { field } from '../client/terms.ts'
import { items, text } from './forms.ts'
import type { Introspection } from './introspection.ts'
import { type Field, isScalar, mapChildren, NIL, type Shape, scalar, TERM, union } from './shape.ts'

const COLUMN_TYPES = new Map<string, Shape>([
  ['any', TERM],
  ['binary', scalar('bytes')],
  ['binary_id', scalar('string')],
  ['bitstring', TERM],
  ['boolean', scalar('boolean')],
  ['date', scalar('date')],
  ['decimal', scalar('decimal')],
  ['duration', TERM],
  ['float', scalar('float')],
  ['id', scalar('integer')],
  ['integer', scalar('integer')],
  ['map', { kind: 'record', items: [scalar('string'), scalar('json')] }],
  ['naive_datetime', { kind: 'naiveDateTime', precision: 'second' }],
  ['naive_datetime_usec', { kind: 'naiveDateTime', precision: 'microsecond' }],
  ['string', scalar('string')],
  ['time', { kind: 'time', precision: 'second' }],
  ['time_usec', { kind: 'time', precision: 'microsecond' }],
  ['utc_datetime', { kind: 'dateTime', precision: 'second' }],
  ['utc_datetime_usec', { kind: 'dateTime', precision: 'microsecond' }],
])

/** Makes the maps in a column keep the spelling of atom keys too, which a record has until it is loaded again. */
export function keepMapKeys(column: Shape): Shape {
  if (isScalar(column, 'json')) return scalar('data')
  if (column.kind !== 'record' || !isScalar(column.items[0] ?? TERM, 'string')) return mapChildren(column, keepMapKeys)
  return { kind: 'record', items: [union([scalar('string'), scalar('atom')]), keepMapKeys(column.items[1] ?? TERM)] }
}

/** Resolves to the shape of `Module.t()`: another schema, or the values of a custom Ecto type. */
type ReadModuleType = (module: string) => Promise<Shape>

/** The shape of an embed or an association, from its reflection struct. */
async function readRelation(relation: Term, readModuleType: ReadModuleType): Promise<Shape> {
  // A `has_many :through` association does not name its schema.
  const related = field(relation, 'related')
  const one = related === undefined ? TERM : await readModuleType(text(related))
  return text(field(relation, 'cardinality')) === 'many' ? { kind: 'list', items: [one] } : union([one, NIL])
}

async function readColumn(type: Term, readModuleType: ReadModuleType): Promise<Shape> {
  if (!isTuple(type)) return COLUMN_TYPES.get(text(type)) ?? (await readModuleType(text(type)))
  const [tag, inner] = type
  if (text(tag) === 'array') return { kind: 'list', items: [await readColumn(inner, readModuleType)] }
  if (text(tag) === 'map') return { kind: 'record', items: [scalar('string'), await readColumn(inner, readModuleType)] }
  if (text(tag) !== 'parameterized') return TERM

  // `{:parameterized, {module, params}}` since Ecto 3.12, and `{:parameterized, module, params}` before.
  const [module, params] = type.length === 3 ? items(type).slice(1) : items(inner)
  if (text(module) === 'Elixir.Ecto.Embedded') return await readRelation(params, readModuleType)
  if (text(module) !== 'Elixir.Ecto.Enum') return await readModuleType(text(module))
  return union(items(field(params, 'mappings')).map((pair) => ({ kind: 'literal', atom: text(items(pair)[0]) })))
}

/**
 * Reads a schema's columns, virtual fields and associations. Ecto does not know which columns are NOT NULL, so a field
 * can be nil unless it is a primary key, a timestamp, an `embeds_many`, or in `required`.
 */
export async function readSchemaFields(
  introspection: Introspection,
  module: string,
  required: ReadonlySet<string>,
  readModuleType: ReadModuleType,
): Promise<Field[]> {
  const names = async (list: string): Promise<string[]> => items(await introspection.schema(module, list)).map(text)
  const redacted = await names('redact_fields')
  // {Fields, {Module, Function, Args}}
  const generated = items(await introspection.schema(module, 'autogenerate')).flatMap((it) => items(items(it)[0]))
  const neverNil = new Set([
    ...required,
    ...generated.map(text),
    ...(await names('primary_key')),
    ...(await names('embeds')),
  ])

  const fields: Field[] = []
  for (const [list, question] of [
    ['fields', 'type'],
    ['virtual_fields', 'virtual_type'],
  ] as const) {
    for (const name of await names(list)) {
      const shape = await readColumn(await introspection.schema(module, question, name), readModuleType)
      // A redacted property is not enumerable, so a spread drops it.
      const isRedacted = redacted.includes(name)
      fields.push({ name, shape: neverNil.has(name) ? shape : union([shape, NIL]), isOptional: isRedacted, isRedacted })
    }
  }

  for (const name of await names('associations')) {
    const shape = await readRelation(await introspection.schema(module, 'association', name), readModuleType)
    fields.push({ name, shape, isOptional: true })
  }
  return fields
}
