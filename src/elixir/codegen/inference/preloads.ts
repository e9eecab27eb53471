// Works out what preloads put into a struct's associations. A name loads the association's own records, whereas a query
// can select anything, and a function can return anything. Preloads that the code does not spell out, such as an
// argument, are nearly always names, so they keep the association's type. `distrustComputed` covers the exception.
import { field } from '../../client/terms.ts'
import { text } from '../forms.ts'
import type { Introspection } from '../introspection.ts'
import { isScalar } from '../shape.ts'
import { mergeFields } from './records.ts'
import { type InferredFields, leaf, listOf, mapInOrder, only, structOf, UNKNOWN, type Value } from './values.ts'

/** The records that a query or a join supplies to the association of a schema. Undefined for nested preloads. */
type ReadSource = (source: Value) => Promise<Value | undefined>

/** What the associations of `module` may hold after `preloads`, besides the values of their types. */
export async function preloaded(
  module: string,
  preloads: Value,
  introspection: Introspection,
  readSource: ReadSource,
): Promise<InferredFields> {
  if (!(await introspection.isSchema(module))) return {}
  const anything = async (): Promise<InferredFields> =>
    Object.fromEntries((await preloadable(module, introspection)).map((name) => [name, UNKNOWN]))

  const found = await mapInOrder(preloads, async (variant): Promise<InferredFields> => {
    if (loadsOwnRecords([variant])) return {}
    if (variant.kind === 'list') return await preloaded(module, variant.item, introspection, readSource)
    const [key, source = UNKNOWN] = only('tuple', [variant])?.items ?? []
    const name = only('atom', key)?.name
    if (name === undefined) return await anything()

    // An embed has no association, and a `:through` association also fills the associations that it goes through.
    const association = await introspection.schema(module, 'association', name)
    const related = field(association, 'related')
    if (related === undefined) return { ...(await anything()), [name]: UNKNOWN }

    const nested = async () =>
      structOf(text(related), {}, await preloaded(text(related), source, introspection, readSource))
    const record = (await readSource(source)) ?? (await nested())
    return { [name]: text(field(association, 'cardinality')) === 'many' ? listOf(record) : record }
  })
  return mergeFields(...found)
}

/** A schema's associations, and the embeds through which a preload can reach further ones. */
async function preloadable(
  module: string,
  introspection: Introspection,
  outer: readonly string[] = [],
): Promise<string[]> {
  if (outer.includes(module)) return []
  const names = await introspection.schemaNames(module, 'associations')
  for (const embed of await introspection.schemaNames(module, 'embeds')) {
    const related = text(field(await introspection.schema(module, 'embed', embed), 'related'))
    if ((await preloadable(related, introspection, [...outer, module])).length > 0) names.push(embed)
  }
  return names
}

/** Whether preloads show no function, no join and no query with a `select`, as in `[:maker, items: [:notes]]`. */
function loadsOwnRecords(preloads: Value = []): boolean {
  return preloads.every((it) => {
    if (it.kind === 'list') return loadsOwnRecords(it.item)
    if (it.kind === 'tuple') return it.items.every((item) => loadsOwnRecords(item))
    // A join is identified by its position.
    if (it.kind === 'leaf') return it.constant === undefined && !isScalar(it.shape, 'fun')
    if (it.kind !== 'map') return true
    const { select = [], preloads: nested, assocs } = it.fields
    return select.every(({ kind }) => kind !== 'map') && loadsOwnRecords(nested) && loadsOwnRecords(assocs)
  })
}

/**
 * The arguments of a repo's function, with each computed preload replaced by a function, which can load anything. This
 * is for code that has built a custom source of records, which may have ended up in those preloads.
 */
export function distrustComputed(name: string, args: readonly Value[]): Value[] {
  const inQueries = (value: Value): Value =>
    value.map((it) => {
      if (it.kind !== 'map' || it.module !== 'Elixir.Ecto.Query') return it
      return { ...it, fields: { ...it.fields, preloads: inPreloads(it.fields.preloads ?? UNKNOWN) } }
    })
  const inPreloads = (value: Value): Value =>
    inQueries(value).flatMap((it): Value => {
      if (it.kind === 'list') return listOf(inPreloads(it.item))
      if (it.kind === 'tuple') return [{ ...it, items: it.items.map(inPreloads) }]
      return it.kind === 'unknown' ? leaf('fun') : [it]
    })
  return args.map((arg, i) => (name === 'preload' && i === 1 ? inPreloads(arg) : inQueries(arg)))
}
