// Elixir's `Inspect` hides the redacted fields of a struct, but a raw term has them all. Terms are masked before they
// become part of an error message or a log line.
import { sharedAcrossCopies } from '../../base/package-copies.ts'
import { atom, atomName } from '../term/atom.ts'
import { ImproperList, isTuple, type Term, Tuple } from '../term/term.ts'
import { isMap, isPlainObject } from '../term/type-guards.ts'

/**
 * The redacted fields of each module, which `tsunagi/elixir` registers. They are global, because a struct can also
 * arrive where no type was declared, such as in the result of a function without a spec, or inside an exception.
 */
export const redactedFields: Map<string, Set<string>> = sharedAcrossCopies('redacted.1', () => new Map())

const MASK = atom('**redacted**')

/** Bounds the recursion. The text of a reason is cut off before it reaches this depth. */
const MAX_DEPTH = 500

type Pair = readonly [key: Term, value: Term]

/** Depending on the node's options, an atom may have been decoded as a string, and a key converted to camelCase. */
const nameOf = (term: Term): string => (typeof term === 'string' ? term : (atomName(term) ?? ''))
const spelling = (key: Term): string => nameOf(key).replaceAll('_', '').toLowerCase()

function pairsOf(term: Term): Pair[] {
  if (isMap(term)) return [...term] as Pair[]
  return isPlainObject(term) ? (Object.entries(term) as Pair[]) : []
}

const valueIn = (pairs: readonly Pair[], name: string): Term => pairs.find(([key]) => nameOf(key) === name)?.[1]

function withPairs(map: Term, pairs: readonly Pair[]): Term {
  return isMap(map) ? new Map(pairs) : Object.fromEntries(pairs)
}

/** Masks the pairs whose keys are redacted fields of `struct`. */
function maskFields(pairs: readonly Pair[], struct: readonly Pair[]): readonly Pair[] {
  const fields = redactedFields.get(nameOf(valueIn(struct, '__struct__')))
  if (fields === undefined) return pairs
  const hidden = new Set(Array.from(fields, spelling))
  return pairs.map(([key, value]) => [key, hidden.has(spelling(key)) ? MASK : value])
}

/** As in Ecto's own output, a changeset shows no params, and no changes to redacted fields. */
function maskChangeset(pairs: readonly Pair[]): readonly Pair[] {
  const data = pairsOf(valueIn(pairs, 'data'))
  return pairs.map(([key, value]) => {
    if (nameOf(key) === 'params') return [key, MASK]
    return [key, nameOf(key) === 'changes' ? withPairs(value, maskFields(pairsOf(value), data)) : value]
  })
}

/** A term in which redacted values are replaced by `'**redacted**'`. Parts without any are not copied. */
export function maskRedacted(root: Term): Term {
  // A local process can exit with a value that contains itself.
  const visited = new Map<Term, Term>()

  const mask = (term: Term, depth: number): Term => {
    if (typeof term !== 'object' || term === null || depth > MAX_DEPTH) return term
    if (!visited.has(term)) visited.set(term, term).set(term, maskParts(term, depth + 1))
    return visited.get(term)
  }

  const maskParts = (term: Term, depth: number): Term => {
    if (Array.isArray(term)) {
      const items = Array.from(term, (item) => mask(item, depth))
      if (items.every((item, i) => Object.is(item, term[i]))) return term
      return isTuple(term) ? Tuple.from(items) : items
    }
    if (term instanceof ImproperList) {
      const [elements, tail] = [mask(term.elements, depth) as Term[], mask(term.tail, depth)]
      return elements === term.elements && tail === term.tail ? term : new ImproperList(elements, tail)
    }

    const pairs = pairsOf(term)
    const isChangeset = nameOf(valueIn(pairs, '__struct__')) === 'Elixir.Ecto.Changeset'
    const own = isChangeset ? maskChangeset(pairs) : maskFields(pairs, pairs)
    const masked = own.map(([key, value]): Pair => [mask(key, depth), mask(value, depth)])
    const isSame = masked.every(([key, value], i) => Object.is(key, pairs[i]?.[0]) && Object.is(value, pairs[i]?.[1]))
    return isSame ? term : withPairs(term, masked)
  }

  return mask(root, 0)
}
