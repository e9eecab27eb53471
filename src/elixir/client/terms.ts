// Reads and builds the raw terms behind Elixir's maps and structs.
import { atom, atomName, isAtom } from '../../erlang/term/atom.ts'
import { UnmarkedMaps } from '../../erlang/term/js-values.ts'
import { entries, isList, isMapLike, isTuple, type MapLike, type Term, type Tuple } from '../../erlang/term/term.ts'
import { isMap, isTermObject } from '../../erlang/term/type-guards.ts'

const STRUCT = atom('__struct__')

/** The decoder returns the atom `undefined` as `undefined`, which the conversions use for "no term". */
export function present(term: Term): Term {
  return term === undefined ? atom('undefined') : term
}

/** The value under an atom key, or undefined if the term is not a map or lacks the key. */
export function field(map: Term, name: string): Term {
  if (!isMapLike(map)) return undefined
  if (!isMap(map)) return Object.hasOwn(map, name) ? present(map[name]) : undefined
  const key = atom(name).value
  return map.has(key) ? present(map.get(key)) : undefined
}

/** A map's values by the text of their keys, or undefined unless every key is an atom. */
export function atomFields(map: Term): Map<string, Term> | undefined {
  if (!isMapLike(map)) return undefined
  const fields = new Map<string, Term>()
  for (const [key, value] of entries(map)) {
    const name = atomName(key)
    if (name === undefined) return undefined
    fields.set(name, present(value))
  }
  return fields
}

/** These select a struct's module and its table, so `{ ...user, ...request.body }` must not reach them. */
export const HIDDEN_FIELDS: readonly string[] = ['__struct__', '__meta__', '__exception__']

/** The fields of a struct that JavaScript can see and change. */
export function dataFields(term: Term): Map<string, Term> {
  const fields = atomFields(term) ?? new Map<string, Term>()
  for (const key of HIDDEN_FIELDS) fields.delete(key)
  return fields
}

/** Whether a value is already a term: an atom, a tuple, a `Float`, a pid, or a struct with an atom as its module. */
export function isRawTerm(value: unknown): boolean {
  if (typeof value !== 'object' || value === null) return false
  return isTermObject(value) || isAtom(field(value as Term, '__struct__'))
}

/** The module of a struct as atom text, such as `Elixir.Date`. Undefined for other terms. */
export function structModule(term: Term): string | undefined {
  const module = field(term, STRUCT.name)
  return module === undefined ? undefined : atomName(module)
}

/** Whether a term is the placeholder for an association that is not loaded. */
export function isNotLoaded(term: Term): boolean {
  return structModule(term) === 'Elixir.Ecto.Association.NotLoaded'
}

/** Whether a term is a map but not a struct. */
export function isBareMap(term: Term): term is MapLike {
  return isMapLike(term) && structModule(term) === undefined
}

/** Builds a map with atom keys. It is a `Map`, so that the node's `keys` option does not apply to it. */
export function atomMap(fields: Iterable<readonly [string, Term]>): Map<Term, Term> {
  const map = new Map(Array.from(fields, ([name, value]) => [atom(name).value, value]))
  UnmarkedMaps.add(map)
  return map
}

/** Builds a struct. `module` is atom text. */
export function structTerm(module: string, fields: Readonly<Record<string, Term>>): Map<Term, Term> {
  return atomMap([[STRUCT.name, atom(module)], ...Object.entries(fields)])
}

/** The tuples in a list, such as the pairs of a keyword list. */
export function tuplesIn(term: Term): Tuple[] {
  return isList(term) ? term.flatMap((item) => (isTuple(item) ? [item] : [])) : []
}

/** Like `Keyword.get/2`. */
export function keywordGet(list: Term, key: string): Term {
  return tuplesIn(list).find(([name]) => atomName(name) === key)?.[1]
}

export function isInteger(value: unknown): value is number | bigint {
  return typeof value === 'bigint' || Number.isSafeInteger(value)
}
