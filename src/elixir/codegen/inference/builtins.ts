// The results of the Erlang functions that Elixir's operators and inlined functions expand to, and
// corrections to the specs of Elixir's own functions.
import { isScalar, type ScalarName } from '../shape.ts'
import { BOOLEAN, integer, join, leaf, listOf, literalList, only, UNKNOWN, type Value, type Variant } from './values.ts'

const results = (module: string, names: string, result: Value): [string, Value][] =>
  names.split(' ').map((name) => [`${module}:${name}`, result])

/** The arity matters: `exit/1` never returns, whereas `exit/2` sends a signal and returns `true`. */
const RESULTS = new Map([
  ...results('erlang', 'error/1 error/2 error/3 exit/1 throw/1 raise/3', []),
  ...results('erlang', '==/2 /=/2 =:=/2 =/=/2 </2 >/2 =</2 >=/2 not/1', BOOLEAN),
  ...results('erlang', 'byte_size/1 ceil/1 div/2 floor/1 length/1 map_size/1 rem/2 round/1 trunc/1', leaf('integer')),
  ...results('erlang', 'binary_to_integer/1 binary_to_integer/2', leaf('integer')),
  ...results('erlang', '+/1 +/2 -/1 -/2 */2 //2 abs/1', leaf('number')),
  ...results('erlang', 'atom_to_binary/1 atom_to_binary/2 integer_to_binary/1 integer_to_binary/2', leaf('string')),
  ...results('erlang', 'iolist_to_binary/1 term_to_binary/1 term_to_binary/2', leaf('binary')),
  ...results('crypto', 'hash/2 mac/3 mac/4 strong_rand_bytes/1', leaf('bytes')),
  ...results('lists', 'member/2', BOOLEAN),
  ...results('maps', 'is_key/2', BOOLEAN),
])

const isLeaf = (variant: Variant, name: ScalarName): boolean => variant.kind === 'leaf' && isScalar(variant.shape, name)

function append([first, second]: readonly Value[]): Value {
  const [left, right] = [only('list', first), only('list', second)]
  if (left === undefined || right === undefined) return UNKNOWN
  return left.items && right.items ? literalList([...left.items, ...right.items]) : listOf(join(left.item, right.item))
}

export function callErlang(module: string, name: string, args: readonly Value[]): Value {
  const [left, right] = args.map((arg) => only('leaf', arg)?.constant)
  const id = `${module}:${name}/${args.length}`
  // Ecto computes the positions of joins.
  if (id === 'erlang:+/2' && left !== undefined && right !== undefined) return integer(left + right)
  if (id === 'erlang:++/2') return append(args)
  if (module === 'erlang' && name.startsWith('is_')) return BOOLEAN

  const result = RESULTS.get(id) ?? UNKNOWN
  const isArithmetic = result.some((it) => isLeaf(it, 'integer') || isLeaf(it, 'number'))
  return isArithmetic && args.flat().some((it) => isLeaf(it, 'bigInteger')) ? UNKNOWN : result
}

/** The functions whose last argument is a time unit. Without it, the clocks in `System` count nanoseconds. */
const COUNTS_TIME =
  /^Elixir\.(System\.((monotonic|os|system)_time\/[01]|convert_time_unit\/3)|DateTime\.to_unix\/2|(Naive)?DateTime\.diff\/3)$/
const COARSE_UNITS = new Set(['day', 'hour', 'minute', 'second', 'millisecond', 'microsecond'])

/** The modules whose functions copy bytes from their arguments into what their specs call a string. */
const COPIES_BYTES = new Set(['Elixir.Enum', 'Elixir.String'])

/** The functions whose results can exceed 2^53 although their arguments are small. */
const GROWS = /^Elixir\.(Integer\.(pow|undigits)|Enum\.product(_by)?|Tuple\.product|Kernel\.\*\*)\//

/** The functions whose results are as large as their arguments. */
const KEEPS_SIZE = /^Elixir\.((Enum|Tuple)\.sum(_by)?|Integer\.(floor_div|gcd|mod))\//

function holds(value: Value, name: ScalarName): boolean {
  return value.some((it) => {
    if (it.kind === 'list') return holds(it.item, name)
    return it.kind === 'tuple' ? holds(it.items.flat(), name) : isLeaf(it, name)
  })
}

/** Whether `to_string/1` gives valid UTF-8. It returns a binary unchanged. */
function isPrintable(variant: Variant): boolean {
  if (variant.kind !== 'leaf') return variant.kind === 'atom' || variant.kind === 'map'
  return !(['binary', 'bytes', 'iodata'] as const).some((name) => isLeaf(variant, name))
}

/** Widens a result where the function's spec promises more than JavaScript gets. */
export function correctSpecified(module: string, id: string, args: readonly Value[], result: Value): Value {
  if (COUNTS_TIME.test(`${module}.${id}`))
    return args.at(-1)?.every((it) => it.kind === 'atom' && COARSE_UNITS.has(it.name)) ? result : leaf('bigInteger')
  if (GROWS.test(`${module}.${id}`) || (KEEPS_SIZE.test(`${module}.${id}`) && holds(args.flat(), 'bigInteger')))
    return join(result, leaf('bigInteger'))
  if (module === 'Elixir.String.Chars' && id === 'to_string/1')
    return args[0]?.every(isPrintable) ? result : leaf('binary')
  if (!COPIES_BYTES.has(module) || !holds(args.flat(), 'bytes')) return result
  const widen = (it: Variant): Value =>
    it.kind === 'list' ? listOf(join(...it.item.map(widen))) : isLeaf(it, 'string') ? leaf('binary') : [it]
  return join(...result.map(widen))
}

/** The result of `<>` or an interpolation. */
export function concatenate(parts: Value): Value {
  return leaf(parts.every((it) => isLeaf(it, 'string')) ? 'string' : 'binary')
}
