// The results of the Erlang functions that Elixir's operators and inlined functions expand to.
import { isScalar } from '../shape.ts'
import { BOOLEAN, integer, leaf, only, UNKNOWN, type Value } from './values.ts'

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

export function callErlang(module: string, name: string, args: readonly Value[]): Value {
  const [left, right] = args.map((arg) => only('leaf', arg)?.constant)
  const id = `${module}:${name}/${args.length}`
  // Ecto computes the positions of joins.
  if (id === 'erlang:+/2' && left !== undefined && right !== undefined) return integer(left + right)
  return module === 'erlang' && name.startsWith('is_') ? BOOLEAN : (RESULTS.get(id) ?? UNKNOWN)
}

/** The result of `<>` or an interpolation. */
export function concatenate(parts: Value): Value {
  return leaf(parts.every((it) => it.kind === 'leaf' && isScalar(it.shape, 'string')) ? 'string' : 'binary')
}
