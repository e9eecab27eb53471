// Decides which clauses of a spec describe a call that leaves out default arguments.
import { moduleAtomText } from '../client/names.ts'
import { toValue } from './inference/value-types.ts'
import { atoms, leaf, listOf, mayOverlap, structOf, UNKNOWN, type Value } from './inference/values.ts'
import { type ClauseShapes, type Shape, TERM, unionMembers } from './shape.ts'

/** Only literals are recognized. */
function readDefault(source: string): Value {
  if (/^(nil|true|false|:\w+|[A-Z]\w*(\.[A-Z]\w*)*)$/.test(source)) return atoms(moduleAtomText(source))
  if (source === '__MODULE__') return leaf('atom')
  if (source === '%{}') return structOf(undefined)
  if (/^\[[^\]]*\]$/.test(source)) return listOf(UNKNOWN)
  if (/^"[^"]*"$/.test(source)) return leaf('string')
  return /^-?[\d_.]+$/.test(source) ? leaf('number') : UNKNOWN
}

function allows(shape: Shape, [given]: Value): boolean {
  if (given === undefined || given.kind === 'unknown') return true
  return unionMembers(shape).some((member) => {
    if (member.kind === 'opaque') return false
    if (['params', 'map', 'object', 'struct'].includes(member.kind)) return given.kind === 'map'
    return toValue(member).some((it) => mayOverlap(it, given))
  })
}

/**
 * The positions of the arguments in each call that a clause describes, from the shortest call to the full one. Elixir
 * fills in defaults from the right.
 *
 * @param defaults the source of each parameter's default
 */
export function callsOf(
  clause: ClauseShapes,
  clauses: readonly ClauseShapes[],
  defaults: readonly (string | undefined)[],
): number[][] {
  const positions = [...defaults.keys()]
  const optional = positions.filter((i) => defaults[i] !== undefined)
  return [...optional.keys(), optional.length].flatMap((given) => {
    const omitted = optional.slice(given)
    const fits = ({ shapes }: ClauseShapes) =>
      omitted.every((i) => allows(shapes[i] ?? TERM, readDefault(defaults[i] ?? '')))
    // Specs often forget a default such as `nil`, and the call must remain possible.
    return fits(clause) || !clauses.some(fits) ? [positions.filter((i) => !omitted.includes(i))] : []
  })
}
