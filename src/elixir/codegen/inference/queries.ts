// Works out the rows of an Ecto query. The query macros expand to `%Ecto.Query{}` literals and to calls of
// `Ecto.Query.Builder`, so a query is an ordinary struct value, of which only a few fields matter.
import { field } from '../../client/terms.ts'
import { text } from '../forms.ts'
import { preloaded } from './preloads.ts'
import { mergeFields } from './records.ts'
import type { ValueTypes } from './value-types.ts'
import {
  ANY_FIELD,
  atoms,
  type InferredFields,
  integer,
  join,
  leaf,
  listOf,
  literalList,
  mapInOrder,
  NIL_VALUE,
  only,
  structOf,
  tupleOf,
  UNKNOWN,
  type Value,
  type Variant,
} from './values.ts'

const QUERY = 'Elixir.Ecto.Query'

/** The builders that do not affect the type of a row. */
const NEUTRAL_BUILDER =
  /^(Queryable\.to_query|Query\.(first|last)|Query\.Builder\.(Distinct|Filter|From|GroupBy|LimitOffset|Lock|OrderBy)\.(apply|distinct!|group_by!|order_by!))$/

const fieldOf = (value: Value | undefined, name: string): Value | undefined => only('map', value)?.fields[name]
const itemsOf = (value: Value | undefined): readonly Value[] =>
  (only('tuple', value) ?? only('list', value))?.items ?? []
const nameOf = (value: Value | undefined): string | undefined => only('atom', value)?.name

/** Not a field of Ecto's: whether any column of a row may be nil, whatever its schema says. */
const PADDED = '__padded__'

function hasFragment(value: Value = []): boolean {
  return value.some((it) => {
    if (it.kind === 'map') return hasFragment(it.fields.expr)
    if (it.kind === 'tuple' || it.kind === 'list') return it.items?.some((item) => hasFragment(item)) ?? true
    return it.kind === 'atom' && it.name === 'fragment'
  })
}

/** A union or a CTE can supply any rows, and grouping by a fragment such as `ROLLUP` adds rows with nulls. */
function isPadded({ combinations, group_bys, with_ctes }: InferredFields): boolean {
  return only('list', combinations)?.items?.length !== 0 || nameOf(with_ctes) !== 'nil' || hasFragment(group_bys)
}

function queryFields(queryable: Variant): InferredFields | undefined {
  if (queryable.kind === 'map' && queryable.module === QUERY) {
    // The builders change the other fields without being followed.
    const { from = UNKNOWN, joins = UNKNOWN, select = UNKNOWN, preloads = UNKNOWN, assocs = UNKNOWN } = queryable.fields
    const padded = queryable.fields[PADDED] ?? atoms(String(isPadded(queryable.fields)))
    return { from, joins, select, preloads, assocs, [PADDED]: padded }
  }
  if (queryable.kind !== 'atom') return undefined
  const from = structOf(`${QUERY}.FromExpr`, { source: tupleOf(UNKNOWN, [queryable]) })
  const none = literalList([])
  return { from, joins: none, preloads: none, assocs: none, select: NIL_VALUE, [PADDED]: atoms('false') }
}

/** The result of a function that builds a query, or undefined for other functions. */
export function buildQuery(module: string, name: string, args: readonly Value[]): Value | undefined {
  const id = `${module}.${name}`.replace(/^Elixir\.Ecto\./, '')
  const [first = UNKNOWN, second = UNKNOWN, third = UNKNOWN] = args
  const update = (queryable: Value, change: (query: InferredFields, joins?: readonly Value[]) => Value): Value =>
    join(...queryable.map(queryFields).map((it) => (it ? change(it, only('list', it.joins)?.items) : UNKNOWN)))

  // The fields that `group_by!` gets at run time can be dynamic expressions.
  const groupsByFields = only('list', second)?.item.every((it) => it.kind === 'atom') || nameOf(second) !== undefined
  if (
    id === 'Query.Builder.GroupBy.apply'
      ? hasFragment(second)
      : id === 'Query.Builder.GroupBy.group_by!' && !groupsByFields
  )
    return update(first, (query) => structOf(QUERY, { ...query, [PADDED]: atoms('true') }))

  if (NEUTRAL_BUILDER.test(id)) return update(first, (query) => structOf(QUERY, query))
  switch (id) {
    case 'Query.Builder.Filter.filter!':
      return args.length === 7 ? update(third, (query) => structOf(QUERY, query)) : UNKNOWN
    case 'Query.Builder.Select.apply':
      return update(first, (query) => structOf(QUERY, { ...query, select: second }))
    case 'Query.Builder.Preload.apply':
    case 'Query.Builder.Preload.preload!':
      return update(first, ({ preloads = UNKNOWN, assocs = UNKNOWN, ...query }) =>
        structOf(QUERY, {
          ...query,
          preloads: listOf(join(preloads, second)),
          assocs: args.length === 3 ? listOf(join(assocs, third)) : assocs,
        }),
      )
    case 'Query.Builder.Join.apply':
      return update(first, (query, joins) =>
        joins ? structOf(QUERY, { ...query, joins: literalList([...joins, second]) }) : UNKNOWN,
      )
    case 'Query.Builder.count_binds':
      return update(first, (_, joins) => (joins ? integer(joins.length + 1) : UNKNOWN))
    default:
      return module.startsWith(`${QUERY}.Builder`) ? UNKNOWN : undefined
  }
}

/** The schema that a query reads from, if there is only one. */
export function sourceSchema(queryable: Value): string | undefined {
  return nameOf(join(...queryable.map((it) => itemsOf(fieldOf(queryFields(it)?.from, 'source'))[1] ?? UNKNOWN)))
}

interface Source {
  readonly schema: string | undefined
  /** `nil` after a left join, and otherwise empty. */
  readonly missing: Value
  /** Whether any column may be nil, even in a record that is not missing. */
  readonly isPadded?: boolean
  /** What preloads put into its associations. */
  readonly loaded?: InferredFields
}

/** What `Repo.preload/2`, or the `preload` of a query, puts into the associations of a schema. */
export function preloadedFields(module: string, preloads: Value, types: ValueTypes): Promise<InferredFields> {
  return preloaded(module, preloads, types.introspection, async (source) => {
    if (source.every((it) => it.kind === 'list')) return undefined
    return source.every((it) => it.kind === 'map') ? await rowOf(source, types) : UNKNOWN
  })
}

/** Each join that is preloaded is `{name, {position, nested}}`, and need not have the association's schema. */
function joinedFields(
  module: string,
  assocs: Value,
  sources: readonly Source[],
  types: ValueTypes,
): Promise<InferredFields> {
  return preloaded(module, assocs, types.introspection, async (joined) => {
    const [position, nested = UNKNOWN] = itemsOf(joined)
    const source = sourceAt(position, sources)
    if (source?.schema === undefined) return []
    const loaded = await joinedFields(source.schema, nested, sources, types)
    return await recordOf({ ...source, missing: [], loaded }, types)
  })
}

export async function rowOf(queryable: Value, types: ValueTypes): Promise<Value> {
  const rows = await mapInOrder(queryable, async (variant): Promise<Value> => {
    const { joins, select, preloads = UNKNOWN, assocs = UNKNOWN, [PADDED]: padded } = queryFields(variant) ?? {}
    const found = await readSources(sourceSchema([variant]), only('list', joins)?.items, types)
    // Ecto loads a joined record whose columns are all null as nil.
    const pad = (source: Source, i: number): Source => ({ ...source, isPadded: true, missing: i > 0 ? NIL_VALUE : [] })
    const sources = nameOf(padded) === 'true' ? found.map(pad) : found
    const [main] = sources
    if (main?.schema !== undefined) {
      const joined = await joinedFields(main.schema, assocs, sources, types)
      sources[0] = { ...main, loaded: mergeFields(joined, await preloadedFields(main.schema, preloads, types)) }
    }
    if (nameOf(select) === 'nil') return await recordOf(sources[0], types)
    // `take` lists the fields of `map(p, [:id])` and of partly loaded structs.
    const take = only('map', fieldOf(select, 'take'))
    if (take && Object.keys(take.fields).length === 0) return await selected(fieldOf(select, 'expr'), sources, types)
    return select === undefined || only('unknown', select)
      ? UNKNOWN
      : [{ kind: 'unknown', role: 'partial', schema: main?.schema }]
  })
  return join(...rows)
}

async function readSources(
  from: string | undefined,
  joins: readonly Value[] | undefined,
  types: ValueTypes,
): Promise<Source[]> {
  if (joins === undefined) return []
  const sources: Source[] = [{ schema: from, missing: [] }]
  for (const joined of joins) {
    const qualifier = nameOf(fieldOf(joined, 'qual'))
    if (qualifier !== 'inner' && qualifier !== 'left') return []

    const [position, key] = itemsOf(fieldOf(joined, 'assoc'))
    const [owner, name] = [sourceAt(position, sources)?.schema, nameOf(key)]
    const related = owner && name && field(await types.introspection.schema(owner, 'association', name), 'related')
    const schema = related ? text(related) : nameOf(itemsOf(fieldOf(joined, 'source'))[1])
    sources.push({ schema, missing: qualifier === 'left' ? NIL_VALUE : [] })
  }
  return sources
}

function sourceAt(position: Value | undefined, sources: readonly Source[]): Source | undefined {
  return sources[only('leaf', position)?.constant ?? -1]
}

async function recordOf(source: Source | undefined, types: ValueTypes): Promise<Value> {
  if (source?.schema === undefined || !(await types.introspection.isSchema(source.schema))) return UNKNOWN
  const deviations = { ...source.loaded, ...(source.isPadded && { [ANY_FIELD]: NIL_VALUE }) }
  return join(structOf(source.schema, {}, deviations), source.missing)
}

/** A select expression is quoted: `{:&, [], [0]}` is the first source, and `{{:., [], [source, :id]}, [], []}` its field. */
async function selected(quoted: Value | undefined, sources: readonly Source[], types: ValueTypes): Promise<Value> {
  const [head, , rest] = only('tuple', quoted)?.items ?? []
  const args = itemsOf(rest)
  switch (nameOf(head)) {
    case '&':
      return await recordOf(sourceAt(args[0], sources), types)
    case 'count':
      return join(leaf('integer'), sources[0]?.isPadded ? NIL_VALUE : [])
    case '{}':
      return tupleOf(...(await mapInOrder(args, (arg) => selected(arg, sources, types))))
    case '%{}':
      return await selectedMap(args, sources, types)
  }

  const [binding, column] = nameOf(itemsOf(head)[0]) === '.' ? itemsOf(itemsOf(head)[2]) : []
  const [tag, , position] = itemsOf(binding)
  const source = nameOf(tag) === '&' ? sourceAt(itemsOf(position)[0], sources) : undefined
  return join(
    (await types.column(source?.schema, nameOf(column))) ?? UNKNOWN,
    source?.isPadded ? NIL_VALUE : (source?.missing ?? []),
  )
}

/** `%{key: value}` or `%{source | key: value}`. */
async function selectedMap(args: readonly Value[], sources: readonly Source[], types: ValueTypes): Promise<Value> {
  const [updated, changes] = itemsOf(itemsOf(args[0])[2])
  const base = only('map', updated ? await selected(updated, sources, types) : structOf(undefined))
  const pairs = (updated ? itemsOf(changes) : args).map(itemsOf)
  if (base === undefined || pairs.some(([key]) => nameOf(key) === undefined)) return UNKNOWN

  const fields = await mapInOrder(pairs, async ([key, value]) => [nameOf(key), await selected(value, sources, types)])
  return structOf(base.module, { ...base.fields, ...Object.fromEntries(fields) }, base.deviations)
}
