// The results of the Erlang functions that Elixir's operators and inlined functions expand to.
import { isScalar } from '../shape.ts'
import { BOOLEAN, integer, leaf, only, UNKNOWN, type Value } from './values.ts'

const results = (module: string, names: string, result: Value): [string, Value][] =>
  names.split(' ').map((name) => [`${module}:${name}`, result])

const RESULTS = new Map([
  ...results('erlang', 'error exit throw raise', []),
  ...results('erlang', '== /= =:= =/= < > =< >= not', BOOLEAN),
  ...results('erlang', 'byte_size ceil div floor length map_size rem round trunc binary_to_integer', leaf('integer')),
  ...results('erlang', '+ - * / abs', leaf('number')),
  ...results('erlang', 'atom_to_binary integer_to_binary', leaf('string')),
  ...results('erlang', 'iolist_to_binary term_to_binary', leaf('binary')),
  ...results('crypto', 'hash mac strong_rand_bytes', leaf('bytes')),
  ...results('lists', 'member', BOOLEAN),
  ...results('maps', 'is_key', BOOLEAN),
])

export function callErlang(module: string, name: string, args: readonly Value[]): Value {
  const [left, right] = args.map((arg) => only('leaf', arg)?.constant)
  // Ecto computes the positions of joins.
  if (name === '+' && left !== undefined && right !== undefined) return integer(left + right)
  return module === 'erlang' && name.startsWith('is_') ? BOOLEAN : (RESULTS.get(`${module}:${name}`) ?? UNKNOWN)
}

/** The result of `<>` or an interpolation. */
export function concatenate(parts: Value): Value {
  return leaf(parts.every((it) => it.kind === 'leaf' && isScalar(it.shape, 'string')) ? 'string' : 'binary')
}
