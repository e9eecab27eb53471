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

/** `{:parameterized, {module, params}}` since Ecto 3.12, and `{:parameterized, module, params}` before. */
function parameterized(type: Term): readonly Term[] {
  return items(type).length === 3 ? items(type).slice(1) : items(items(type)[1])
}

/** @param missing `NIL` if the items of an array or a map may be nil, which Ecto allows, and otherwise `never` */
async function readColumn(type: Term, readModuleType: ReadModuleType, missing: Shape): Promise<Shape> {
  if (!isTuple(type)) return COLUMN_TYPES.get(text(type)) ?? (await readModuleType(text(type)))
  const [tag, inner] = type
  const item = async () => union([await readColumn(inner, readModuleType, missing), missing])
  if (text(tag) === 'array') return { kind: 'list', items: [await item()] }
  if (text(tag) === 'map') return { kind: 'record', items: [scalar('string'), await item()] }
  if (text(tag) !== 'parameterized') return TERM

  const [module, params] = parameterized(type)
  if (text(module) === 'Elixir.Ecto.Embedded') return await readRelation(params, readModuleType)
  if (text(module) !== 'Elixir.Ecto.Enum') return await readModuleType(text(module))
  return union(items(field(params, 'mappings')).map((pair) => ({ kind: 'literal', atom: text(items(pair)[0]) })))
}

/** The modules that Ecto provides cast little besides their loaded form. */
function isCustomType(type: Term): boolean {
  if (!isTuple(type)) return /^Elixir\.(?!Ecto\.(Embedded|Enum|UUID)$)/.test(text(type))
  return isCustomType(text(type[0]) === 'parameterized' && type.length === 2 ? items(type[1])[0] : type[1])
}

/** Whether a field has a custom type, or holds records that have such a column, directly or in their embeds. */
export async function holdsCustomType(
  introspection: Introspection,
  module: string,
  name: string,
  seen = new Set<string>(),
): Promise<boolean> {
  const isAssociation = (await introspection.schemaNames(module, 'associations')).includes(name)
  const reflection = await introspection.schema(module, isAssociation ? 'association' : 'type', name)
  if (!isAssociation && !(await introspection.schemaNames(module, 'embeds')).includes(name))
    return isCustomType(reflection)

  const related = field(isAssociation ? reflection : parameterized(reflection)[1], 'related')
  if (related === undefined || seen.has(text(related))) return false
  seen.add(text(related))
  for (const column of await introspection.schemaNames(text(related), 'fields'))
    if (await holdsCustomType(introspection, text(related), column, seen)) return true
  return false
}

/**
 * The redacted fields of every schema on the node, because any of them can turn up in an exception or an `unknown`
 * result. Ecto implements `Inspect` for such a schema, which finds it without loading every module. A schema can opt
 * out of that, so the modules that were compiled with `context` are checked too.
 */
export async function readRedactedFields(
  introspection: Introspection,
  context: string,
): Promise<Map<string, string[]>> {
  const all = await introspection.modules()
  const inspected = all.filter((it) => it.startsWith('Elixir.Inspect.')).map((it) => it.replace('.Inspect', ''))
  const siblings = all.includes('Elixir.Ecto.Schema') ? await introspection.siblings(context) : []
  const found = new Map<string, string[]>()
  for (const module of new Set([...inspected, ...siblings].sort())) {
    const fields = (await introspection.isSchema(module)) ? await introspection.schema(module, 'redact_fields') : []
    if (items(fields).length > 0) found.set(module, items(fields).map(text))
  }
  return found
}

/** What a schema's `@type t` says about a field that it declares as something other than `term()`. */
export interface DeclaredField {
  readonly isNullable: boolean
  readonly hasNullableItems: boolean
  readonly isBigInteger: boolean
  /** Reads the declared type, for a field whose Ecto type says nothing. */
  readonly read: () => Promise<Shape>
}

async function refine(column: Shape, declared: DeclaredField | undefined): Promise<Shape> {
  if (declared?.isBigInteger && isScalar(column, 'integer')) return scalar('bigInteger')
  const isUnknown = isScalar(column.kind === 'list' ? (column.items[0] ?? TERM) : column, 'term')
  return (isUnknown && (await declared?.read())) || column
}

/**
 * Reads a schema's columns, virtual fields and associations. Ecto does not know which columns are NOT NULL, so unless
 * the schema's `@type t` declares a field, it can be nil if it is not a primary key, a timestamp or an `embeds_many`.
 * An embedded schema is loaded from JSON, which can lack its key and timestamps too.
 */
export async function readSchemaFields(
  introspection: Introspection,
  module: string,
  declared: ReadonlyMap<string, DeclaredField>,
  readModuleType: ReadModuleType,
): Promise<Field[]> {
  const names = (list: string): Promise<string[]> => introspection.schemaNames(module, list)
  const redacted = await names('redact_fields')
  const generated = await introspection.autogenerated(module)
  const [keys, embeds] = [await names('primary_key'), await names('embeds')]
  const hasTable = typeof (await introspection.schema(module, 'source')) === 'string'
  const isNeverNil = (name: string, { kind }: Shape): boolean => {
    // Other generated columns, such as tokens, are often added to a table that already has rows.
    const isTimestamp = generated.includes(name) && (kind === 'dateTime' || kind === 'naiveDateTime')
    return embeds.includes(name) || (hasTable && (isTimestamp || keys.includes(name)))
  }

  const fields: Field[] = []
  for (const [list, question] of [
    ['fields', 'type'],
    ['virtual_fields', 'virtual_type'],
  ] as const) {
    for (const name of await names(list)) {
      const missing = declared.get(name)?.hasNullableItems === false ? scalar('never') : NIL
      const type = await introspection.schema(module, question, name)
      const column = await readColumn(type, readModuleType, missing)
      const shape = await refine(column, declared.get(name))
      const isNullable = declared.get(name)?.isNullable ?? !isNeverNil(name, column)
      // A redacted property is not enumerable, so a spread drops it.
      const isRedacted = redacted.includes(name)
      fields.push({
        name,
        shape: isNullable ? union([shape, NIL]) : shape,
        isOptional: isRedacted,
        isRedacted,
        isDeclared: declared.has(name),
        isCustom: isCustomType(type),
      })
    }
  }

  for (const name of await names('associations')) {
    const shape = await readRelation(await introspection.schema(module, 'association', name), readModuleType)
    fields.push({ name, shape, isOptional: true })
  }
  return fields
}
