// Works out the types of parameters from what a function demands of them, and from how it uses them.
import { isScalar, type Shape, scalar, TERM, union, unionMembers } from '../shape.ts'
import type { ArgumentUses } from './uses.ts'
import type { ValueTypes } from './value-types.ts'
import { join, mapInOrder, NIL_VALUE, only, type Path, UNKNOWN, type Value, type Variant } from './values.ts'

const KEYWORD: Value = [{ kind: 'leaf', shape: { kind: 'keyword', fields: [], rest: TERM } }]

/** The types that are taken from a callee's spec. `atom` is missing, because user input must not become one. */
const DEMANDED_TYPES = new Set(
  'binary date dateTime decimal float integer keyword naiveDateTime number pid string time'.split(' '),
)

function isDemanded(variant: Variant): boolean {
  if (variant.kind === 'map') return variant.module !== undefined
  if (variant.kind !== 'leaf') return false
  return DEMANDED_TYPES.has(variant.shape.kind === 'scalar' ? variant.shape.name : variant.shape.kind)
}

/** Gives each argument that is passed straight to a function the type in that function's spec, if that is simple. */
export function demandSpecified(args: readonly Value[], parameters: readonly Value[] | undefined, path: Path): void {
  for (const [i, type] of parameters?.entries() ?? []) {
    const isSimple = type.length === 1 ? type.every(isDemanded) : type.every((it) => it.kind === 'atom')
    if (isSimple && type.length > 0) path.demand(args[i], type)
  }
}

/** The result of `Keyword.get(opts, :key)` or `opts[:key]` if `opts` is an argument, and otherwise undefined. */
export function readOption(
  module: string,
  name: string,
  args: readonly Value[],
  path: Path,
  uses: ArgumentUses,
): Value | undefined {
  const [list, second, fallback = NIL_VALUE] = args
  const key = only('atom', second)?.name
  if (key === undefined || (module !== 'Elixir.Keyword' && (module !== 'Elixir.Access' || name !== 'get')))
    return undefined
  const value = uses.option(list, key)
  if (value === undefined) return undefined
  // `Access` also takes maps and nil.
  if (module === 'Elixir.Keyword') path.demand(list, KEYWORD)

  uses.read(list ?? UNKNOWN)
  if (name === 'get') return join(value, fallback)
  if (name === 'fetch!') return value
  // The other functions hand the value out in ways that are not followed.
  if (name !== 'has_key?') uses.read(value)
  return undefined
}

/**
 * The type of an argument that is not cast as params.
 *
 * @param fallback the source of the parameter's default
 */
export async function argumentShape(
  index: number,
  fallback: string | undefined,
  path: Path,
  uses: ArgumentUses,
  types: ValueTypes,
): Promise<Shape> {
  const known = await types.toShape(path.args[index] ?? UNKNOWN, path)
  const shape = parameterShape(known)

  const options = uses.options.get(index)
  const isList = known.kind === 'keyword' || known.kind === 'list' || (isScalar(known, 'term') && fallback === '[]')
  if (options !== undefined && isList) {
    const fields = await mapInOrder([...options], async ([name, option]) => ({
      name,
      shape: await argumentShape(option, undefined, path, uses, types),
      isOptional: true,
    }))
    return { kind: 'keyword', fields, rest: TERM }
  }

  const atoms = isScalar(shape, 'term') ? uses.atomsOf(index) : []
  return atoms.length === 0
    ? shape
    : union([...atoms.map((atom): Shape => ({ kind: 'literal', atom })), scalar('other')])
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
