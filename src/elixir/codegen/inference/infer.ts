// Infers the types of a function that has no spec. A wrong type is worse than `unknown`, so a result covers every
// branch, and a parameter gets a type only if the function raises for all other values.
import { type ClauseShapes, descendants, identify, isScalar, type Shape, scalar, TERM } from '../shape.ts'
import { Evaluator } from './evaluator.ts'
import { argumentShape } from './parameters.ts'
import { amendShape, deviationsIn } from './specified-structs.ts'
import { MAX_OPTIONS } from './uses.ts'
import type { ValueTypes } from './value-types.ts'
import { mapInOrder, only, Path, structOf, UNKNOWN, type Value } from './values.ts'

/**
 * Returns the function's clauses. The last one holds for every call. It may be preceded by a more precise one for the
 * struct that a parameter usually is: `User.changeset(user, attrs)` suggests a `%User{}`, but does not prove it.
 *
 * @param defaults the source of each parameter's default
 * @param untypedCallees receives the called functions whose results are unknown
 */
export async function inferClauses(
  types: ValueTypes,
  module: string,
  name: string,
  defaults: readonly (string | undefined)[],
  untypedCallees = new Set<string>(),
): Promise<ClauseShapes[]> {
  const evaluate = async (assumed: readonly Value[]) => {
    const outcome = await run(types, module, name, assumed)
    for (const callee of outcome.evaluator.untypedCallees) untypedCallees.add(callee)
    return await toClause(types, outcome, defaults)
  }
  const general = await evaluate(defaults.map(() => UNKNOWN))
  const likely = general.args.map((arg, i) => (defaults[i] === undefined ? likelyStruct(arg) : UNKNOWN))
  if (likely.every((arg) => arg === UNKNOWN)) return [general.clause]

  const { clause } = await evaluate(likely)
  const gains = ({ shapes, result }: ClauseShapes): string =>
    identify([result, shapes.filter((_, i) => likely[i] === UNKNOWN)])
  const isUseful = gains(clause) !== gains(general.clause) && !isScalar(clause.result, 'term')
  // At run time, the first clause that fits converts the result, even if the compiler chose the other one. A bare
  // `:ok` or `:error` is the one term that the two could convert differently.
  const isAmbiguous = /"atom":"(ok|error)"|"(ok|error)","items":\[\]/.test(identify(clause.result))
  return isUseful && !isAmbiguous ? [clause, general.clause] : [general.clause]
}

function likelyStruct(arg: Value): Value {
  const unknown = only('unknown', arg)
  if (unknown?.role === 'data') return structOf(unknown.schema)
  const others = arg.filter((it) => it.kind !== 'atom' || it.name !== 'nil')
  return others.length < arg.length && only('map', others) ? others : UNKNOWN
}

interface Run {
  readonly evaluator: Evaluator
  readonly path: Path
  /** Undefined if the function's code is not available. */
  readonly value: Value | undefined
}

async function run(types: ValueTypes, module: string, name: string, assumed: readonly Value[]): Promise<Run> {
  const evaluator = new Evaluator(types, assumed.length)
  const path = new Path([...assumed, ...new Array<Value>(MAX_OPTIONS).fill(UNKNOWN)])
  const args = assumed.map((_, index): Value => [{ kind: 'argument', index }])
  return { evaluator, path, value: await evaluator.enter(module, `${name}/${args.length}`, args, path) }
}

/** Widens the structs in a spec's result where the function's code does not return loaded rows. */
export async function amendResult(
  types: ValueTypes,
  module: string,
  name: string,
  arity: number,
  result: Shape,
): Promise<Shape> {
  const isNamed = descendants(result).some(({ kind }) => kind === 'reference')
  if (!isNamed || !(await types.introspection.definitions(module)).has(`${name}/${arity}`)) return result
  const { path, value } = await run(types, module, name, (await types.parameters(module, `${name}/${arity}`)) ?? [])
  return amendShape(result, await deviationsIn(value ?? [], path, types), path)
}

async function toClause(
  types: ValueTypes,
  { evaluator, path, value }: Run,
  defaults: readonly (string | undefined)[],
): Promise<{ clause: ClauseShapes; args: readonly Value[] }> {
  const args = path.args.slice(0, defaults.length)
  // A function that always raises is usually a stub that a NIF replaces.
  if (!value?.length) return { clause: { shapes: args.map(() => TERM), result: TERM }, args: [] }

  const shapes = await mapInOrder(args, async (arg, i): Promise<Shape> => {
    const { role, schema } = only('unknown', arg) ?? {}
    if (role !== 'params') return await argumentShape(i, defaults[i], path, evaluator.uses, types)
    // Code that reads `attrs.email` or adds a key may depend on atom keys.
    if (evaluator.uses.inspected.has(i)) return TERM
    const target = schema === undefined ? undefined : await types.reader.schema(schema)
    const fields = Array.from(evaluator.extraParams, (key) => ({ name: key, shape: scalar('term'), isOptional: true }))
    const extra: Shape[] = fields.length === 0 ? [] : [{ kind: 'object', fields }]
    return { kind: 'params', items: target === undefined ? [] : [target, ...extra] }
  })
  return { clause: { shapes, result: await types.toShape(value, path) }, args }
}
