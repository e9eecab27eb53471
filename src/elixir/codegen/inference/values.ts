// What inference knows about a value. It always includes every term that the value can be.
import { getOrAdd } from '../../../base/maps.ts'
import { identify, type ScalarName, type Shape, scalar } from '../shape.ts'

export type InferredFields = Readonly<Record<string, Value>>

/** The key of a deviation that applies to every field. */
export const ANY_FIELD = '*'

export type Variant =
  /**
   * `role` records that `cast/4` has taken the value as its params, or as the data for a schema's fields. `partial`
   * means that the value may be a row of which a query selected only some fields.
   */
  | { readonly kind: 'unknown'; readonly role?: 'params' | 'data' | 'partial'; readonly schema?: string | undefined }
  /** An argument of the function that is being inferred. What is known about it depends on the {@link Path}. */
  | { readonly kind: 'argument'; readonly index: number }
  | { readonly kind: 'atom'; readonly name: string }
  | { readonly kind: 'tuple'; readonly items: readonly Value[] }
  /** `items` is known for a literal. */
  | { readonly kind: 'list'; readonly item: Value; readonly items?: readonly Value[] }
  /**
   * A map has exactly these fields. A struct has others too, which hold values of their declared types or their
   * `deviations`, such as nil for the id of a record that is not saved. A changeset's deviations are its changes.
   */
  | {
      readonly kind: 'map'
      readonly module: string | undefined
      readonly fields: InferredFields
      readonly deviations?: InferredFields
    }
  /** A type that inference does not look into. Queries refer to their sources by `constant` integers. */
  | { readonly kind: 'leaf'; readonly shape: Shape; readonly constant?: number }

/** A union. It is empty for an expression that never returns. */
export type Value = readonly Variant[]

/** Bounds the cost of matching. */
const MAX_VARIANTS = 64

export const UNKNOWN: Value = [{ kind: 'unknown' }]
export const atoms = (...names: string[]): Value => names.map((name) => ({ kind: 'atom', name }))
export const NIL_VALUE = atoms('nil')
export const BOOLEAN = atoms('true', 'false')
export const leaf = (name: ScalarName): Value => [{ kind: 'leaf', shape: scalar(name) }]
export const integer = (constant: number): Value => [{ kind: 'leaf', shape: scalar('integer'), constant }]
export const listOf = (item: Value): Value => [{ kind: 'list', item }]
export const literalList = (items: readonly Value[]): Value => [{ kind: 'list', item: join(...items), items }]
export const structOf = (
  module: string | undefined,
  fields: InferredFields = {},
  deviations: InferredFields = {},
): Value => [{ kind: 'map', module, fields, ...(Object.keys(deviations).length > 0 && { deviations }) }]
export const tupleOf = (...items: Value[]): Value =>
  items.some((it) => it.length === 0) ? [] : [{ kind: 'tuple', items }]

const identities = new WeakMap<Variant, string>()

/** One unknown variant makes the whole union unknown. */
export function join(...values: Value[]): Value {
  if (values[0]?.length === 1 && values.every((it) => it === values[0])) return values[0]
  const all = [...new Set(values.flat())]
  const variants =
    all.length < 2 ? all : [...new Map(all.map((it) => [getOrAdd(identities, it, () => identify(it)), it])).values()]
  if (variants.length < 2) return variants
  const partial = variants.find((it) => it.kind === 'unknown' && it.role === 'partial')
  if (partial !== undefined) return [partial]
  return variants.length > MAX_VARIANTS || variants.some((it) => it.kind === 'unknown') ? UNKNOWN : variants
}

/** Maps sequentially, so that the generated file does not depend on the order of the node's replies. */
export async function mapInOrder<Item, Result>(
  items: readonly Item[],
  change: (item: Item, index: number) => Result | Promise<Result>,
): Promise<Result[]> {
  const results: Result[] = []
  for (const [i, item] of items.entries()) results.push(await change(item, i))
  return results
}

/** The value's variant, if it has only one and that is of this kind. */
export function only<Kind extends Variant['kind']>(
  kind: Kind,
  value: Value | undefined,
): Extract<Variant, { kind: Kind }> | undefined {
  return value?.length === 1 && value[0]?.kind === kind ? (value[0] as Extract<Variant, { kind: Kind }>) : undefined
}

export const isNotLoaded = (variant: Variant): boolean =>
  variant.kind === 'map' && variant.module === 'Elixir.Ecto.Association.NotLoaded'

const CATEGORIES = new Map(
  Object.entries({
    atom: 'atom',
    binary: 'binary bytes string',
    fun: 'fun',
    list: 'charlist keyword',
    map: 'date dateTime decimal exception naiveDateTime range record set time uri',
    number: 'bigInteger float integer number',
    pid: 'pid',
  }).flatMap(([category, names]) => names.split(' ').map((name) => [name, category])),
)

function categoryOf(variant: Variant): string | undefined {
  if (variant.kind === 'unknown' || variant.kind === 'argument') return undefined
  if (variant.kind !== 'leaf') return variant.kind
  return CATEGORIES.get(variant.shape.kind === 'scalar' ? variant.shape.name : variant.shape.kind)
}

/** False only if no term can be both. The contents of collections are not compared. */
export function mayOverlap(a: Variant, b: Variant): boolean {
  if (a.kind === 'atom' && b.kind === 'atom') return a.name === b.name
  if (a.kind === 'tuple' && b.kind === 'tuple') return a.items.length === b.items.length
  if (a.kind === 'map' && b.kind === 'map') return a.module === b.module
  const [first, second] = [categoryOf(a), categoryOf(b)]
  return first === undefined || second === undefined || first === second
}

/** What holds at one point in a function, on every way of getting there without raising. */
export class Path {
  variables: Map<string, Value>
  args: Value[]

  constructor(args: readonly Value[], variables?: ReadonlyMap<string, Value>) {
    this.args = [...args]
    this.variables = new Map(variables)
  }

  fork(): Path {
    return new Path(this.args, this.variables)
  }

  /** Continues after alternative paths, and keeps only what all of them support. */
  merge(paths: readonly Path[]): void {
    if (paths[0] === undefined) return
    if (paths.length === 1) return void Object.assign(this, paths[0])
    const names = [...paths[0].variables.keys()]
    this.variables = new Map(names.map((name) => [name, join(...paths.map((path) => path.get(name)))]))
    this.args = this.args.map((_, i) => join(...paths.map((path) => path.args[i] ?? UNKNOWN)))
  }

  get(variable: string): Value {
    return this.variables.get(variable) ?? UNKNOWN
  }

  /** Replaces arguments with what is known about them. */
  resolve(value: Value = UNKNOWN): Value {
    return join(...value.map((it) => (it.kind === 'argument' ? (this.args[it.index] ?? UNKNOWN) : [it])))
  }

  /** Records that execution only continues if `value` is of a type. This matters only for an unknown argument. */
  demand(value: Value | undefined, type: Value): void {
    const index = only('argument', value)?.index
    if (index !== undefined && only('unknown', this.args[index])) this.args[index] = type
  }
}
