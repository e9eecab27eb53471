// Infers the types of a function that has no spec. A wrong type is worse than `unknown`, so a result covers every
// branch, and a parameter gets a type only if the function raises for all other values.
import { type ClauseShapes, identify, isScalar, type Shape, scalar, TERM, unionMembers } from '../shape.ts'
import { Evaluator } from './evaluator.ts'
import type { ValueTypes } from './value-types.ts'
import { mapInOrder, only, Path, structOf, UNKNOWN, type Value } from './values.ts'

/**
 * Returns the function's clauses. The last one holds for every call. It may be preceded by a more precise one for the
 * struct that a parameter usually is: `User.changeset(user, attrs)` suggests a `%User{}`, but does not prove it.
 *
 * @param hasDefault one entry for each parameter
 */
export async function inferClauses(
  types: ValueTypes,
  module: string,
  name: string,
  hasDefault: readonly boolean[],
): Promise<ClauseShapes[]> {
  const general = await evaluate(
    types,
    module,
    name,
    hasDefault.map(() => UNKNOWN),
  )
  const likely = general.args.map((arg, i) => (hasDefault[i] ? UNKNOWN : likelyStruct(arg)))
  if (likely.every((arg) => arg === UNKNOWN)) return [general.clause]

  const { clause } = await evaluate(types, module, name, likely)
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

async function evaluate(
  types: ValueTypes,
  module: string,
  name: string,
  assumed: readonly Value[],
): Promise<{ clause: ClauseShapes; args: readonly Value[] }> {
  const [evaluator, path] = [new Evaluator(types), new Path(assumed)]
  const args = assumed.map((_, index): Value => [{ kind: 'argument', index }])
  const value = await evaluator.enter(module, `${name}/${args.length}`, args, path)
  // A function that always raises is usually a stub that a NIF replaces.
  if (!value?.length) return { clause: { shapes: args.map(() => TERM), result: TERM }, args: [] }

  const shapes = await mapInOrder(path.args, async (arg, i): Promise<Shape> => {
    const { role, schema } = only('unknown', arg) ?? {}
    if (role !== 'params') return parameterShape(await types.toShape(arg, path))
    // Code that reads `attrs.email` or adds a key may depend on atom keys.
    if (evaluator.matcher.inspected.has(i)) return TERM
    const target = schema === undefined ? undefined : await types.reader.schema(schema)
    const fields = Array.from(evaluator.extraParams, (key) => ({ name: key, shape: scalar('term'), isOptional: true }))
    const extra: Shape[] = fields.length === 0 ? [] : [{ kind: 'object', fields }]
    return { kind: 'params', items: target === undefined ? [] : [target, ...extra] }
  })
  return { clause: { shapes, result: await types.toShape(value, path) }, args: path.args }
}

/**
 * A parameter's type also decides how the argument is converted, so it is dropped if a JavaScript value could stand
 * for several terms: a string for an atom or a binary, and an array or an object for a list.
 */
function parameterShape(shape: Shape): Shape {
  const members = unionMembers(shape)
  if (members.some(({ kind }) => ['list', 'tuple', 'ok', 'error'].includes(kind))) return TERM
  const meanings = members.flatMap((it) => {
    if (it.kind === 'literal') return ['nil', 'true', 'false'].includes(it.atom) ? [] : ['atom']
    const name = it.kind === 'scalar' ? it.name : it.kind
    if (name === 'string') return ['binary']
    return ['atom', 'binary', 'date', 'decimal', 'naiveDateTime', 'time', 'uri'].includes(name) ? [name] : []
  })
  return new Set(meanings).size > 1 ? TERM : shape
}
