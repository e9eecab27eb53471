// Converts between the generator's shapes and the values that inference works with.
import type { AbstractForm, ClauseForm } from '../forms.ts'
import { defaultOf, splitHead } from '../heads.ts'
import type { DocEntry, Introspection } from '../introspection.ts'
import { type Field, identify, isLiteral, isScalar, NIL, type Shape, scalar, TERM, union } from '../shape.ts'
import { guardScope, keepVariables, substitute, type TypeReader } from '../type-reader.ts'
import { changedFields, fits, possibleValues } from './field-types.ts'
import { CHANGESET } from './records.ts'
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

/** How many aliases are expanded inside each other. Types can be recursive. */
const MAX_ALIAS_DEPTH = 2

export function toValue(shape: Shape, depth = 0): Value {
  const inner = (): Value[] => ('items' in shape ? shape.items.map((item) => toValue(item, depth)) : [])
  switch (shape.kind) {
    case 'scalar': {
      const values = { boolean: BOOLEAN, changeset: structOf(CHANGESET), other: UNKNOWN, never: [], term: UNKNOWN }
      return (values as InferredFields)[shape.name] ?? [{ kind: 'leaf', shape }]
    }
    case 'literal':
      return atoms(shape.atom)
    case 'union':
    case 'amended':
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

export function structFields(shape: Shape | undefined): readonly Field[] {
  const struct = shape?.kind === 'reference' ? shape.target.shape : undefined
  return struct?.kind === 'struct' ? struct.fields : []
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
    const clauses = await this.#clauses(module, id)
    return clauses && (await this.#read(clauses, ({ result }) => result))
  }

  /** The parameters of a function according to its spec. Undefined if it has none, or if their positions are unclear. */
  async parameters(module: string, id: string): Promise<Value[] | undefined> {
    const clauses = await this.#clauses(module, id)
    const [count, arity] = [clauses?.[0]?.parameters.length ?? 0, Number(id.split('/').at(-1))]
    if (clauses === undefined) return undefined
    if (count > arity) {
      // A default argument in front would shift the others.
      const { head = '' } = (await this.introspection.docs(module)).functions.get(id.replace(/\d+$/, `${count}`)) ?? {}
      const hasDefault = splitHead(head).map((parameter) => defaultOf(parameter) !== undefined)
      if (hasDefault.length !== count || hasDefault.slice(arity).includes(false)) return undefined
    }
    const positions = Array.from({ length: arity }, (_, i) => i)
    return await mapInOrder(positions, (i) => this.#read(clauses, ({ parameters }) => parameters[i] as AbstractForm))
  }

  async #clauses(module: string, id: string): Promise<ClauseForm[] | undefined> {
    const specs = await this.introspection.specs(module)
    return specs?.get(id) ?? (specs?.size ? specs.get(await this.#withDefaults(module, id)) : undefined)
  }

  async #read(clauses: readonly ClauseForm[], pick: (clause: ClauseForm) => AbstractForm): Promise<Value> {
    const shapes = await mapInOrder(clauses, (clause) => this.reader.read(pick(clause), guardScope(clause.guards)))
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
    const shape = await this.#columnShape(module, name)
    return shape && toValue(shape)
  }

  async #columnShape(module: string | undefined, name: string | undefined): Promise<Shape | undefined> {
    const field = structFields(module === undefined ? undefined : await this.reader.schema(module)).find(
      (it) => it.name === name,
    )
    return field && (!field.isOptional || field.isRedacted) ? field.shape : undefined
  }

  /** Any column can be nil here, because the struct may not have been inserted yet. */
  async field(variant: Variant, name: string): Promise<Value> {
    if (variant.kind !== 'map') return UNKNOWN
    if (Object.hasOwn(variant.fields, name)) return variant.fields[name] as Value
    const shape = union([(await this.#columnShape(variant.module, name)) ?? TERM, NIL])
    return fits(possibleValues(variant, name), shape, (it) => it) ? toValue(shape) : UNKNOWN
  }

  async toShape(value: Value, path: Path): Promise<Shape> {
    const variants = path.resolve(value)
    // A converter recognizes a list by its first item, so a union must have only one list.
    const items = variants.flatMap((it) => (it.kind === 'list' ? [it.item] : []))
    const merged = [...variants.filter((it) => it.kind !== 'list'), ...(items.length > 0 ? listOf(join(...items)) : [])]
    const all = await mapInOrder(merged, (variant) => this.#variantShape(variant, path))
    // An amended struct includes the plain one.
    const amended = new Set(all.flatMap((it) => (it.kind === 'amended' ? it.items.map(identify) : [])))
    const shapes = all.filter((it) => it.kind !== 'reference' || !amended.has(identify(it)))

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
        return await this.#mapShape(variant, path)
      default:
        return TERM
    }
  }

  async #mapShape(variant: Extract<Variant, { kind: 'map' }>, path: Path): Promise<Shape> {
    const [module, fields] = [variant.module, Object.entries(variant.fields)]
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
    const struct = await this.reader.struct(module)
    const changes = changedFields(variant, structFields(struct), (it) => path.resolve(it))
    return changes.length === 0 ? struct : { kind: 'amended', items: [struct], changes }
  }
}
