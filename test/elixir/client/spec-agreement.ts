// Checks inference against functions that have a spec.

import { inferClauses } from '../../../src/elixir/codegen/inference/infer.ts'
import { toValue, ValueTypes } from '../../../src/elixir/codegen/inference/value-types.ts'
import { join, mapInOrder, mayOverlap, type Value, type Variant } from '../../../src/elixir/codegen/inference/values.ts'
import { Introspection, type RemoteCall } from '../../../src/elixir/codegen/introspection.ts'
import { isScalar, TERM } from '../../../src/elixir/codegen/shape.ts'
import { guardScope, keepVariables, TypeReader } from '../../../src/elixir/codegen/type-reader.ts'

function agree(inferred: Variant, specified: Variant): boolean {
  if (!mayOverlap(inferred, specified)) return false
  if (inferred.kind === 'list' && specified.kind === 'list') return covers(inferred.item, specified.item)
  if (inferred.kind !== 'tuple' || specified.kind !== 'tuple') return true
  return inferred.items.every((item, i) => specified.items[i]?.some((it) => covers(item, [it])))
}

/** Whether the inferred type allows for each alternative in the spec. It may be wider, or more exact than `term()`. */
function covers(inferred: Value, specified: Value): boolean {
  return specified.every((alternative) => inferred.some((it) => agree(it, alternative)))
}

/** Infers each function as if it had no spec. `typed` counts those for which anything was inferred. */
export async function compareWithSpecs(call: RemoteCall, modules: readonly string[]) {
  const introspection = new Introspection(call)
  const types = new ValueTypes(introspection, new TypeReader(introspection))
  const found = { typed: 0, contradictions: [] as string[] }

  for (const module of modules) {
    for (const [id, clauses] of (await introspection.specs(module)) ?? []) {
      const defaults = clauses[0]?.parameters.map(() => undefined) ?? []
      const { shapes = [], result = TERM } =
        (await inferClauses(types, module, id.replace(/\/\d+$/, ''), defaults)).at(-1) ?? {}
      const inferred = [...shapes, result]
      if (inferred.some((shape) => !isScalar(shape, 'term'))) found.typed++

      for (const [i, shape] of inferred.entries()) {
        const specified = await mapInOrder(clauses, async (it) =>
          toValue(keepVariables(await types.reader.read(it.parameters[i] ?? it.result, guardScope(it.guards)), [])),
        )
        if (!covers(toValue(shape), join(...specified)))
          found.contradictions.push(`${module}.${id} ${i < shapes.length ? `argument ${i + 1}` : 'result'}`)
      }
    }
  }
  return found
}
