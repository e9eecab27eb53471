// Rules for `Ecto.Changeset` and repos, whose specs do not say which schema a result has.
import { text } from '../forms.ts'
import { preloadedFields, rowOf, sourceSchema } from './queries.ts'
import { applied, changed, changesetOf, type Draft, draftsIn, pairsIn, written } from './records.ts'
import type { ValueTypes } from './value-types.ts'
import {
  atoms,
  BOOLEAN,
  join,
  leaf,
  listOf,
  mapInOrder,
  NIL_VALUE,
  only,
  type Path,
  tupleOf,
  UNKNOWN,
  type Value,
} from './values.ts'

const KEEPS_DATA =
  /^(cast|change|add_error|optimistic_lock|(cast|put)_(assoc|embed)|(unsafe_)?validate_\w+|(delete|force|put|update)_change|\w+_constraint)$/

/** The options of a write that do not affect the type of its result. */
const NEUTRAL_OPTIONS = new Set<string | undefined>([
  ...'conflict_target force log mode prefix returning stale_error_field stale_error_message'.split(' '),
  ...'telemetry_event telemetry_options timeout'.split(' '),
])

/** The fewest arguments that each of Ecto's repo functions takes. Options may follow. Other functions are the user's. */
const REPO_ARITIES = new Map([
  ...'all one one! exists? delete_all'.split(' ').map((name) => [name, 1] as const),
  ...'delete insert insert_or_update update'
    .split(' ')
    .flatMap((name) => [[name, 1] as const, [`${name}!`, 1] as const]),
  ...'all_by get get! get_by get_by! insert_all update_all preload'.split(' ').map((name) => [name, 2] as const),
])

export function isRepoFunction(name: string, arity: number): boolean {
  if (name === 'aggregate') return arity >= 2 && arity <= 4
  const required = REPO_ARITIES.get(name)
  return required !== undefined && (arity === required || arity === required + 1)
}

function writeResult(record: Value, drafts: readonly Draft[] | undefined): Value {
  return join(tupleOf(atoms('ok'), record), tupleOf(atoms('error'), changesetOf(drafts)))
}

/** The result of a function of `Ecto.Changeset`, or undefined if its spec is good enough. */
export function callChangeset(name: string, args: readonly Value[], path: Path): Value | undefined {
  const drafts = draftsIn(args[0], path)
  if (KEEPS_DATA.test(name)) return changesetOf(drafts?.map((it) => changed(it, name, args, path)))
  if (name === 'apply_action') return writeResult(applied(drafts), drafts)
  return name === 'apply_action!' || name === 'apply_changes' ? applied(drafts) : undefined
}

/** Whether a write may succeed without a row, as with `on_conflict`, `allow_stale` or an option that we do not know. */
function maySkip(options: Value | undefined): boolean {
  if (options === undefined) return false
  return pairsIn(options).some(([key, value]) => {
    const name = only('atom', key)?.name
    return name === 'on_conflict' ? only('atom', value)?.name !== 'raise' : !NEUTRAL_OPTIONS.has(name)
  })
}

/**
 * Records what `cast/4`, called in `module`, requires of its arguments. Returns the schema that it casts to.
 *
 * @param mayBeBuilt whether the data may come from `build_assoc` on an owner of unknown type. The schema is then the one
 * that casts its own columns.
 */
export async function demandCast(
  module: string,
  [data, params, permitted]: readonly Value[],
  path: Path,
  types: ValueTypes,
  mayBeBuilt: boolean,
): Promise<string | undefined> {
  const names = only('list', permitted)?.item ?? UNKNOWN
  const columns = await mapInOrder(names, (name) => types.column(module, only('atom', [name])?.name))
  const areOwnColumns = columns.length > 0 && !columns.includes(undefined)
  if (areOwnColumns) path.demand(data, [{ kind: 'unknown', role: 'data', schema: module }])

  const schema =
    only('map', applied(draftsIn(data, path)))?.module ?? (mayBeBuilt && areOwnColumns ? module : undefined)
  path.demand(params, [{ kind: 'unknown', role: 'params', schema }])
  return schema
}

/** The result of a repo's function, or undefined if there is no rule for it. */
export async function callRepo(
  name: string,
  args: readonly Value[],
  path: Path,
  types: ValueTypes,
): Promise<Value | undefined> {
  if (!isRepoFunction(name, args.length)) return undefined
  const [first = UNKNOWN, second] = args
  const isBang = name.endsWith('!')
  const base = isBang ? name.slice(0, -1) : name
  switch (base) {
    case 'all':
    case 'all_by':
    case 'get':
    case 'get_by':
    case 'one': {
      await demandKeys(base, sourceSchema(first), second, path, types)
      const row = await rowOf(first, types)
      return base.startsWith('all') ? listOf(row) : join(row, isBang ? [] : NIL_VALUE)
    }
    case 'delete':
    case 'insert':
    case 'insert_or_update':
    case 'update': {
      const drafts = draftsIn(first, path)
      const write = (draft: Draft) => written(draft, base, maySkip(second), types.introspection)
      const record = drafts === undefined ? UNKNOWN : join(...(await mapInOrder(drafts, write)))
      return isBang ? record : writeResult(record, drafts)
    }
    case 'delete_all':
    case 'insert_all':
    case 'update_all':
      return tupleOf(leaf('integer'), join(listOf(UNKNOWN), NIL_VALUE))
    case 'aggregate':
      return only('atom', second)?.name === 'count' ? leaf('integer') : UNKNOWN
    case 'exists?':
      return BOOLEAN
    case 'preload':
      return await preload(path.resolve(first), second ?? UNKNOWN, path, types)
    default:
      return undefined
  }
}

/** `Repo.preload/2` takes a struct, a list of them, or nil. */
async function preload(records: Value, preloads: Value, path: Path, types: ValueTypes): Promise<Value> {
  const results = await mapInOrder(records, async (variant): Promise<Value> => {
    if (variant.kind === 'atom') return [variant]
    if (variant.kind === 'list') return listOf(await preload(path.resolve(variant.item), preloads, path, types))
    const [draft] = draftsIn([variant], path) ?? []
    return applied(draft && [{ ...draft, changes: await preloadedFields(draft.module, preloads, types) }])
  })
  return join(...results)
}

/** Ecto casts the values that it looks up, so `"7"` is a valid integer id. A custom type may accept anything. */
async function demandKeys(
  name: string,
  schema: string | undefined,
  keys: Value | undefined,
  path: Path,
  types: ValueTypes,
): Promise<void> {
  if (schema === undefined || name === 'all' || name === 'one') return
  const { introspection } = types
  const pairs =
    name === 'get'
      ? (await introspection.schemaNames(schema, 'primary_key')).map((key) => [atoms(key), keys])
      : (only('list', keys)?.items ?? []).map((pair) => only('tuple', pair)?.items ?? [])

  for (const [key, value] of pairs) {
    const column = only('atom', key)?.name
    const type = column && text(await introspection.schema(schema, 'type', column))
    if (type === 'id' || type === 'integer') path.demand(value, join(leaf('bigInteger'), leaf('string')))
    if (type === 'string' || type === 'binary_id') path.demand(value, leaf('string'))
  }
}

export function hasTag(value: Value, ...tags: string[]): boolean {
  return value.some((it) => it.kind === 'tuple' && tags.includes(only('atom', it.items[0])?.name ?? ''))
}

/**
 * The result of `transaction/2` or `transact/2`. A transaction that ignores a failed write ends in
 * `{:error, :rollback}`.
 *
 * @param rollbacks the reasons with which the function may roll back
 */
export function transactionResult(name: string, returned: Value, rollbacks: Value): Value {
  const result = name === 'transact' ? returned : tupleOf(atoms('ok'), returned)
  if (!result.every((it) => hasTag([it], 'ok', 'error'))) return UNKNOWN
  return join(result, tupleOf(atoms('error'), join(rollbacks, hasTag(result, 'error') ? [] : atoms('rollback'))))
}
