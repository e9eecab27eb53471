// Converts between the generator's shapes and the values that inference works with.
import type { DocEntry, Introspection } from '../introspection.ts'
import { isLiteral, isScalar, NIL, type Shape, scalar, TERM, union } from '../shape.ts'
import { guardScope, keepVariables, substitute, type TypeReader } from '../type-reader.ts'
import {
  atoms,
  BOOLEAN,
  type InferredFields,
  join,
  listOf,
  mapInOrder,
  mayOverlap,
  NIL_VALUE,
  only,
  type Path,
  structOf,
  tupleOf,
  UNKNOWN,
  type Value,
  type Variant,
} from './values.ts'

export const CHANGESET = 'Elixir.Ecto.Changeset'

/** How many aliases are expanded inside each other. Types can be recursive. */
const MAX_ALIAS_DEPTH = 2

export function toValue(shape: Shape, depth = 0): Value {
  const inner = (): Value[] => ('items' in shape ? shape.items.map((item) => toValue(item, depth)) : [])
  switch (shape.kind) {
    case 'scalar': {
      const values = { boolean: BOOLEAN, changeset: structOf(CHANGESET), never: [], term: UNKNOWN }
      return (values as InferredFields)[shape.name] ?? [{ kind: 'leaf', shape }]
    }
    case 'literal':
      return atoms(shape.atom)
    case 'union':
      return join(...inner())
    case 'list':
      return listOf(join(...inner()))
    case 'tuple':
      return shape.items.length === 0 ? UNKNOWN : tupleOf(...inner())
    case 'ok':
    case 'error':
      return shape.items.length === 0 ? atoms(shape.kind) : tupleOf(atoms(shape.kind), ...inner())
    // A `map()` can be a struct or a `Map` in JavaScript, as can a map type that is open to other keys.
    case 'params':
    case 'map':
    case 'object':
      return shape.kind === 'object' && shape.rest === undefined ? [{ kind: 'leaf', shape }] : UNKNOWN
    case 'reference': {
      const { shape: body = TERM, variables } = shape.target
      if (body.kind === 'struct') return structOf(body.module)
      return depth < MAX_ALIAS_DEPTH ? toValue(substitute(body, variables, shape.items), depth + 1) : UNKNOWN
    }
    default:
      return [{ kind: 'leaf', shape }]
  }
}

export class ValueTypes {
  readonly introspection: Introspection
  readonly reader: TypeReader

  constructor(introspection: Introspection, reader: TypeReader) {
    this.introspection = introspection
    this.reader = reader
  }

  /** The result of a function according to its spec, if it has one. */
  async specified(module: string, id: string): Promise<Value | undefined> {
    const specs = await this.introspection.specs(module)
    const clauses = specs?.get(id) ?? (specs?.size ? specs.get(await this.#withDefaults(module, id)) : undefined)
    if (clauses === undefined) return undefined
    const shapes = await mapInOrder(clauses, ({ result, guards }) => this.reader.read(result, guardScope(guards)))
    return join(...shapes.map((shape) => toValue(keepVariables(shape, []))))
  }

  /** The full function, if `id` leaves out default arguments. */
  async #withDefaults(module: string, id: string): Promise<string> {
    const { functions } = await this.introspection.docs(module)
    const [name, arity] = id.split(/\/(?=\d+$)/)
    const extendsIt = ([full, { defaults }]: [string, DocEntry]): boolean =>
      Array.from({ length: defaults }, (_, i) => `${name}/${Number(arity) + i + 1}`).includes(full)
    return functions.has(id) ? id : ([...functions].find(extendsIt)?.[0] ?? id)
  }

  /** The type of a field of an Ecto schema. Undefined for an association, which may not be loaded. */
  async column(module: string | undefined, name: string | undefined): Promise<Value | undefined> {
    const schema = module === undefined ? undefined : await this.reader.schema(module)
    const struct = schema?.kind === 'reference' ? schema.target.shape : undefined
    const field = struct?.kind === 'struct' ? struct.fields.find((it) => it.name === name) : undefined
    return field && (!field.isOptional || field.isRedacted) ? toValue(field.shape) : undefined
  }

  /** Any column can be nil here, because the struct may not have been inserted yet. */
  async field(variant: Variant, name: string): Promise<Value> {
    if (variant.kind !== 'map') return UNKNOWN
    if (Object.hasOwn(variant.fields, name)) return variant.fields[name] as Value
    return join((await this.column(variant.module, name)) ?? UNKNOWN, NIL_VALUE)
  }

  async toShape(value: Value, path: Path): Promise<Shape> {
    const variants = path.resolve(value)
    // A converter recognizes a list by its first item, so a union must have only one list.
    const items = variants.flatMap((it) => (it.kind === 'list' ? [it.item] : []))
    const merged = [...variants.filter((it) => it.kind !== 'list'), ...(items.length > 0 ? listOf(join(...items)) : [])]
    const shapes = await mapInOrder(merged, (variant) => this.#variantShape(variant, path))

    const has = (name: string): boolean => shapes.some((it) => it.kind === name || isLiteral(it, name))
    return union(
      shapes.map((shape): Shape => {
        if (isScalar(shape, 'atom')) return union([shape, scalar('boolean'), NIL])
        if (shape.kind !== 'literal') return shape
        const { atom } = shape
        if ((atom === 'true' || atom === 'false') && has('true') && has('false')) return scalar('boolean')
        // As in a spec, a bare `:ok` or `:error` is part of a result if the opposite outcome is possible.
        return (atom === 'ok' || atom === 'error') && has('ok') && has('error') ? { kind: atom, items: [] } : shape
      }),
    )
  }

  async #variantShape(variant: Variant, path: Path): Promise<Shape> {
    switch (variant.kind) {
      case 'atom':
        return { kind: 'literal', atom: variant.name }
      case 'leaf':
        return variant.shape
      case 'list':
        return { kind: 'list', items: [await this.toShape(variant.item, path)] }
      case 'tuple': {
        const items = await mapInOrder(variant.items, (item) => this.toShape(item, path))
        const tag = items.length > 1 ? only('atom', variant.items[0])?.name : undefined
        return tag === 'ok' || tag === 'error' ? { kind: tag, items: items.slice(1) } : { kind: 'tuple', items }
      }
      case 'map':
        return await this.#mapShape(variant.module, Object.entries(variant.fields), path)
      default:
        return TERM
    }
  }

  async #mapShape(module: string | undefined, fields: [string, Value][], path: Path): Promise<Shape> {
    if (module === undefined) {
      const toField = async ([name, value]: [string, Value]) => ({
        name,
        shape: await this.toShape(value, path),
        isOptional: false,
      })
      return { kind: 'object', fields: await mapInOrder(fields, toField) }
    }

    // Code can put anything into a field, such as a formatted price.
    for (const [name, value] of fields) {
      const declared = join((await this.column(module, name)) ?? UNKNOWN, NIL_VALUE)
      if (!path.resolve(value).every((given) => declared.some((it) => mayOverlap(it, given)))) return TERM
    }
    return await this.reader.struct(module)
  }
}
