// A spec that says `Order.t()` promises nothing about the fields that `@type t` leaves as `term()`. The schema's type
// gives these fields the types of a loaded row, so it is widened where the code returns another kind of struct.
import { mapChildren, type Shape } from '../shape.ts'
import { substitute } from '../type-reader.ts'
import { changedFields, possibleValues } from './field-types.ts'
import { mergeFields } from './records.ts'
import { structFields, type ValueTypes } from './value-types.ts'
import {
  ANY_FIELD,
  type InferredFields,
  join,
  listOf,
  NIL_VALUE,
  only,
  type Path,
  structOf,
  tupleOf,
  type Value,
} from './values.ts'

/** How many named types are searched inside each other. */
const MAX_EXPANSIONS = 3

/** For each schema, what its undeclared fields may hold besides the values of their types. */
export type Deviations = ReadonlyMap<string, InferredFields>

/** Collects the deviations of the schemas' structs in an inferred result. */
export async function deviationsIn(result: Value, path: Path, types: ValueTypes): Promise<Deviations> {
  const found = new Map<string, InferredFields>()
  const visit = async (value: Value): Promise<void> => {
    for (const variant of path.resolve(value)) {
      if (variant.kind === 'list') await visit(variant.item)
      if (variant.kind === 'tuple') for (const item of variant.items) await visit(item)
      if (variant.kind === 'unknown' && variant.role === 'partial')
        await visit(structOf(variant.schema, {}, { [ANY_FIELD]: NIL_VALUE }))
      if (variant.kind !== 'map' || variant.module?.startsWith('Elixir.Ecto.')) continue

      const { module, fields, deviations = {} } = variant
      const schema = module === undefined ? undefined : await types.reader.schema(module)
      if (module === undefined || schema === undefined) {
        for (const item of Object.values(fields)) await visit(item)
        continue
      }
      // If every field is unknown, so is the struct's origin, and that is no evidence against the spec.
      const known = only('unknown', deviations[ANY_FIELD])
        ? { ...variant, deviations: { ...deviations, [ANY_FIELD]: [] } }
        : variant
      const open = structFields(schema).filter((it) => !it.isDeclared)
      const values = open
        .map(({ name }) => [name, possibleValues(known, name)] as const)
        .filter(([, it]) => it.length > 0)
      found.set(module, mergeFields(found.get(module), Object.fromEntries(values)))
    }
  }
  await visit(result)
  return found
}

/** A spec's result as a caller sees it. */
export function amendValue(specified: Value, deviations: Deviations, path: Path): Value {
  const amend = (value: Value): Value => amendValue(value, deviations, path)
  if (deviations.size === 0) return specified
  return join(
    ...specified.map((it): Value => {
      if (it.kind === 'list') return listOf(amend(it.item))
      if (it.kind === 'tuple') return tupleOf(...it.items.map(amend))
      if (it.kind === 'leaf') return [{ ...it, shape: amendShape(it.shape, deviations, path) }]
      const added = it.kind === 'map' ? deviations.get(it.module ?? '') : undefined
      return it.kind === 'map' && added ? structOf(it.module, it.fields, mergeFields(it.deviations, added)) : [it]
    }),
  )
}

/** A spec's result as the client declares it. The conversions stay the same. */
export function amendShape(specified: Shape, deviations: Deviations, path: Path): Shape {
  let amendments = 0
  const amend = (shape: Shape, expanding: readonly unknown[]): Shape => {
    if (shape.kind !== 'reference') return mapChildren(shape, (it) => amend(it, expanding))
    const { target, items } = shape
    if (target.isSchema) {
      const struct = {
        kind: 'map',
        module: target.module,
        fields: {},
        deviations: deviations.get(target.module) ?? {},
      } as const
      const changes = changedFields(struct, structFields(shape), (it) => path.resolve(it))
      amendments += changes.length
      return changes.length === 0 ? shape : { kind: 'amended', items: [shape], changes }
    }

    // A named type is spelled out only if it contains such a struct.
    if (target.shape === undefined || expanding.includes(target) || expanding.length > MAX_EXPANSIONS) return shape
    const before = amendments
    const body = amend(substitute(target.shape, target.variables, items), [...expanding, target])
    return amendments === before ? shape : body
  }
  return deviations.size === 0 ? specified : amend(specified, [])
}
