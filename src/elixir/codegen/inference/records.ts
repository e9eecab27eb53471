// Follows the fields of an Ecto struct through changesets and writes. A schema's type describes a loaded row: it has an
// id and timestamps, and each column holds a value of its type. Any other struct has to earn these facts.
import { field } from '../../client/terms.ts'
import { items, text } from '../forms.ts'
import type { Introspection } from '../introspection.ts'
import { holdsCustomType } from '../schemas.ts'
import {
  ANY_FIELD,
  atoms,
  type InferredFields,
  isNotLoaded,
  join,
  mayOverlap,
  NIL_VALUE,
  only,
  type Path,
  structOf,
  UNKNOWN,
  type Value,
} from './values.ts'

export const CHANGESET = 'Elixir.Ecto.Changeset'

/** Not a field of Ecto's: a changeset's {@link Draft.present}. */
const PRESENT = '__present__'

/** A struct, and the changes that a changeset holds for it. */
export interface Draft {
  readonly module: string
  /** What the struct's fields may hold besides the values of their types. */
  readonly data: InferredFields
  readonly changes: InferredFields
  /** The fields that are not nil if the changeset is valid. */
  readonly present: readonly string[]
}

/** The fields of all the arguments, each with every value that it has in any of them. */
export function mergeFields(...all: readonly (InferredFields | undefined)[]): InferredFields {
  const merged = new Map<string, Value>()
  for (const [name, value] of all.flatMap((it) => Object.entries(it ?? {})))
    merged.set(name, join(merged.get(name) ?? [], value))
  return Object.fromEntries(merged)
}

/** One draft for each schema among the structs and changesets in a value. Undefined if it may be anything else. */
export function draftsIn(value: Value | undefined, path: Path): Draft[] | undefined {
  const drafts = new Map<string, Draft>()
  for (const variant of path.resolve(value)) {
    if (variant.kind !== 'map' || variant.module === undefined) return undefined
    const { module, fields, deviations } = variant
    const found =
      module === CHANGESET
        ? draftsIn(fields.data, path)?.map((it) => ({ ...it, ...changesOf(fields, deviations) }))
        : [{ module, data: { ...deviations, ...fields }, changes: {}, present: [] }]
    if (found === undefined) return undefined

    for (const { module, data, changes, present } of found) {
      const other = drafts.get(module)
      drafts.set(module, {
        module,
        data: mergeFields(other?.data, data),
        changes: mergeFields(other?.changes, changes),
        present: present.filter((name) => other?.present.includes(name) ?? true),
      })
    }
  }
  return [...drafts.values()]
}

/** Code that sets `changes` itself can change any field. */
function changesOf(fields: InferredFields, tracked: InferredFields = {}): Pick<Draft, 'changes' | 'present'> {
  if (Object.hasOwn(fields, 'changes')) return { changes: { [ANY_FIELD]: UNKNOWN }, present: [] }
  // Code that sets `valid?` itself can undo a validation.
  const present = Object.hasOwn(fields, 'valid?') ? [] : (fields[PRESENT] ?? [])
  return { changes: tracked, present: present.flatMap((it) => (it.kind === 'atom' ? it.name : [])) }
}

/** The struct with its changes applied, and with no database to check them. */
export function applied(drafts: readonly Draft[] | undefined): Value {
  return drafts?.flatMap((it) => structOf(it.module, {}, mergeFields(it.data, it.changes))) ?? UNKNOWN
}

export function changesetOf(drafts: readonly Draft[] | undefined): Value {
  const data = drafts?.flatMap((it) => structOf(it.module, {}, it.data)) ?? UNKNOWN
  const present = drafts?.[0]?.present.filter((name) => drafts.every((it) => it.present.includes(name))) ?? []
  const changes = mergeFields(...(drafts ?? []).map((it) => it.changes))
  return structOf(CHANGESET, { data, [PRESENT]: atoms(...new Set(present.toSorted())) }, changes)
}

/** The keys and values of a literal keyword list. Anything else is one pair, of which nothing is known. */
export function pairsIn(list: Value | undefined): (readonly Value[])[] {
  return only('list', list)?.items?.map((pair) => only('tuple', pair)?.items ?? []) ?? [[]]
}

/** What a function of `Ecto.Changeset` may put into fields, other than values of their types. */
function changesBy(name: string, [, second, third]: readonly Value[], path: Path): InferredFields {
  const change = (key: Value | undefined, value: Value): InferredFields =>
    mergeFields(...path.resolve(key).map((it) => ({ [it.kind === 'atom' ? it.name : ANY_FIELD]: value })))

  switch (name) {
    case 'cast':
      return change(only('list', third)?.item, NIL_VALUE)
    case 'change': {
      const map = only('map', second)
      if (second === undefined || (map && map.module === undefined)) return map?.fields ?? {}
      return mergeFields(...pairsIn(second).map(([key, value = UNKNOWN]) => change(key, value)))
    }
    case 'put_change':
    case 'force_change':
      return change(second, third ?? UNKNOWN)
    case 'delete_change':
      return change(second, NIL_VALUE)
    case 'update_change':
    case 'cast_assoc':
    case 'cast_embed':
    case 'put_assoc':
    case 'put_embed':
      return change(second, UNKNOWN)
    default:
      return {}
  }
}

const mayBeNil = (value: Value = []): boolean => value.some((it) => mayOverlap(it, { kind: 'atom', name: 'nil' }))

/** The draft after a function of `Ecto.Changeset`. */
export function changed(draft: Draft, name: string, args: readonly Value[], path: Path): Draft {
  const added = changesBy(name, args, path)
  const isSet = (key: string): boolean => key !== ANY_FIELD && !mayBeNil(path.resolve(added[key]))
  const keys = name === 'validate_required' ? (only('list', args[1])?.items ?? args.slice(1, 2)) : []
  // A key that depends on a branch sets only one of its fields.
  const isCertain = name === 'change' ? !pairsIn(args[1]).some(([key = []]) => key.length > 1) : args[1]?.length === 1
  const present = [
    ...draft.present.filter((key) => !Object.hasOwn(added, ANY_FIELD) && (!Object.hasOwn(added, key) || isSet(key))),
    ...keys.flatMap((key) => only('atom', key)?.name ?? []),
    ...(isCertain ? Object.keys(added).filter(isSet) : []),
  ]
  return { ...draft, changes: mergeFields(draft.changes, added), present }
}

/** The result of `Ecto.build_assoc/3`: a new struct with its defaults, its owner's key and the given attributes. */
export async function built(
  [owner, name, attributes]: readonly Value[],
  path: Path,
  introspection: Introspection,
): Promise<Value> {
  const [parent, key] = [only('map', applied(draftsIn(owner, path)))?.module, only('atom', name)?.name]
  if (parent === undefined || key === undefined) return UNKNOWN
  const association = await introspection.schema(parent, 'association', key)
  const related = field(association, 'related')
  if (related === undefined) return UNKNOWN

  const module = text(related)
  const ownerKey = text(field(association, 'relationship')) === 'child' ? text(field(association, 'related_key')) : ''
  const data: Record<string, Value> = { __meta__: UNKNOWN }
  for (const [column, value] of (await introspection.structDefaults(module)) ?? []) {
    if (column.startsWith('__') || column === ownerKey) continue
    if (value === null) data[column] = NIL_VALUE
    else if (typeof value !== 'object' && (await holdsCustomType(introspection, module, column))) data[column] = UNKNOWN
  }
  return structOf(module, {}, mergeFields(data, attributes && changesBy('change', [UNKNOWN, attributes], path)))
}

/** The fields that have a value after an insert although the struct had none. */
async function filledOnInsert(module: string, introspection: Introspection): Promise<string[]> {
  // {Field, Source, Type}
  const id = items(await introspection.schema(module, 'autogenerate_id')).slice(0, 1)
  const readBack = await introspection.schemaNames(module, 'read_after_writes')
  return [...id.map(text), ...readBack, ...(await introspection.autogenerated(module))]
}

/** Whether the records of an association, which a write may insert too, all get their primary key. */
async function fillsKeys(module: string, association: string, introspection: Introspection): Promise<boolean> {
  const reflection = await introspection.schema(module, 'association', association)
  const related = field(reflection, 'related')
  if (related === undefined) return false
  const filled = await filledOnInsert(text(related), introspection)
  // A child gets its foreign key from its parent.
  if (text(field(reflection, 'relationship')) === 'child') filled.push(text(field(reflection, 'related_key')))
  return (await introspection.schemaNames(text(related), 'primary_key')).every((key) => filled.includes(key))
}

/**
 * The struct that a repo returns from a write. Ecto checks the type of each column that it writes, which is all of them
 * for an insert, and only the changed ones for an update. It allows nil for any column, and never checks a virtual field.
 *
 * @param maySkip whether the database may skip an insert, and then returns none of the values that it generates
 */
export async function written(
  draft: Draft,
  operation: string,
  maySkip: boolean,
  introspection: Introspection,
): Promise<Value> {
  const { module, data, changes, present } = draft
  if (operation === 'delete' || !(await introspection.isSchema(module))) return applied([draft])
  const names = (list: string): Promise<string[]> => introspection.schemaNames(module, list)
  const [virtual, keys] = [await names('virtual_fields'), await names('primary_key')]
  const valuesOf = (fields: InferredFields, name: string): Value => join(fields[name] ?? [], fields[ANY_FIELD] ?? [])

  // Only a new struct sets `__meta__`, and `insert_or_update` inserts such a struct.
  const isInsert = operation === 'insert' || (operation === 'insert_or_update' && Object.hasOwn(data, '__meta__'))
  const filled = isInsert ? await filledOnInsert(module, introspection) : keys
  const skipped = maySkip && operation !== 'update' ? [...keys, ...(await names('read_after_writes'))] : []
  const [embeds, deviations] = [await names('embeds'), isInsert ? [] : [data]]

  for (const name of await names('fields')) {
    // Ecto does not read back the database's default for a column that it leaves out.
    const isLeftOut = isInsert && mayBeNil(valuesOf(data, name))
    const mayLack = (isLeftOut || mayBeNil(valuesOf(changes, name))) && !embeds.includes(name)
    if (skipped.includes(name) || (mayLack && !filled.includes(name) && !present.includes(name)))
      deviations.push({ [name]: NIL_VALUE })
  }
  // A custom type's `dump/1` may accept more than its `t`, and the struct keeps the value as it was given.
  for (const name of [...(await names('fields')), ...(await names('associations'))]) {
    const given = join(isInsert ? valuesOf(data, name) : [], valuesOf(changes, name)).filter(
      (it) => !isNotLoaded(it) && (it.kind !== 'atom' || it.name !== 'nil'),
    )
    if (given.length > 0 && (await holdsCustomType(introspection, module, name))) deviations.push({ [name]: given })
  }
  for (const name of virtual) deviations.push({ [name]: join(valuesOf(data, name), valuesOf(changes, name)) })
  for (const name of await names('associations')) {
    const isGiven = Object.hasOwn(changes, name) || (isInsert && data[name]?.some((it) => !isNotLoaded(it)))
    if (isGiven && !(await fillsKeys(module, name, introspection))) deviations.push({ [name]: UNKNOWN })
  }

  const possible = Object.entries(mergeFields(...deviations)).filter(([, value]) => value.length > 0)
  return structOf(module, {}, Object.fromEntries(possible))
}
