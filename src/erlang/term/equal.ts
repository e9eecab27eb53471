import { isUtf8 } from 'node:buffer'
import { TsunagiError } from '../../base/errors.ts'
import { asBuffer } from '../../base/layout.ts'
import { defaultLimits } from '../../base/limits.ts'
import { atomName, isAtom } from './atom.ts'
import { Pid, Port, Reference } from './identifiers.ts'
import { beamTerm } from './js-values.ts'
import {
  Bitstring,
  ExternalFun,
  entries,
  Float,
  Fun,
  ImproperList,
  isMapLike,
  type MapLike,
  NativeRecord,
  type Term,
  Tuple,
} from './term.ts'
import { isBytes, isMap } from './type-guards.ts'

/**
 * Whether two values represent the same Erlang term. Compares like `=:=` since OTP 27, where 0.0 and −0.0 differ.
 *
 * The JavaScript form doesn't matter. These are equal: `1` and `1n`, a string and its UTF-8 bytes, a plain object and a
 * `Map` with the same atoms as keys, `true` and `atom('true')`. The integer `1` and `new Float(1)` are not equal.
 *
 * @throws TsunagiError `ERR_LIMIT` for terms that are nested deeper than 2000 levels or contain themselves.
 */
export function equal(a: Term, b: Term): boolean {
  const pairs = new PairStack()
  pairs.push(a, b, 0)
  return pairs.allSame()
}

/**
 * Returns the value for a key in a decoded map, whether it is a plain object or a `Map`. Returns undefined if there is
 * no such key. Unlike `Map.prototype.get`, it finds any {@link equal} key, such as a tuple, list or pid. For these, it
 * compares the keys one by one.
 *
 * @example
 * mapGet(decoded, tuple(atom('connection_id'), atom('a@host')))
 */
export function mapGet(map: MapLike, key: Term): Term | undefined {
  if (!isMap(map)) {
    const name = atomName(key)
    return name !== undefined && Object.hasOwn(map, name) ? (map as Record<string, Term>)[name] : undefined
  }
  const found = findKey(map, key)
  return found === undefined ? undefined : map.get(found.key)
}

/** Whether a map contains a key. Compares keys like {@link mapGet}. */
export function mapHas(map: MapLike, key: Term): boolean {
  if (isMap(map)) return findKey(map, key) !== undefined
  const name = atomName(key)
  return name !== undefined && Object.hasOwn(map, name)
}

/** Finds the object that the map uses as this key. */
function findKey(map: ReadonlyMap<Term, Term>, key: Term): { readonly key: Term } | undefined {
  // A `Map` treats −0 and 0 as the same key, but they are a float and an integer.
  if (map.has(key) && !Object.is(key, -0)) return { key }
  for (const candidate of map.keys()) if (equal(candidate, key)) return { key: candidate }
  return undefined
}

/**
 * A stack of term pairs still to be compared, with their depths. It replaces recursion, because terms can be deeply
 * nested.
 */
class PairStack {
  readonly #terms: Term[] = []
  readonly #depths: number[] = []

  push(a: Term, b: Term, depth: number): void {
    checkDepth(depth)
    this.#terms.push(a, b)
    this.#depths.push(depth)
  }

  /** Whether all pairs are equal, including their contents. */
  allSame(): boolean {
    for (let depth = this.#depths.pop(); depth !== undefined; depth = this.#depths.pop()) {
      const b = this.#terms.pop()
      const a = this.#terms.pop()
      if (!Object.is(a, b) && !shallowEqual(beamTerm(a), beamTerm(b), depth, this)) return false
    }
    return true
  }
}

/** Compares two terms shallowly, and pushes their children onto `pairs` to be compared later. */
function shallowEqual(a: Term, b: Term, depth: number, pairs: PairStack): boolean {
  if (typeof a === 'string') return typeof b === 'string' ? sameText(a, b) : isBytes(b) && sameBytes(b, a)
  if (isSimple(a)) return isSimple(b) && termKey(a) === termKey(b)
  if (isBytes(a)) return sameBytes(a, b)

  const elements = (as: readonly Term[], bs: readonly Term[]) => addAll(as, bs, depth + 1, pairs)
  if (a instanceof Tuple) return b instanceof Tuple && elements(a, b)
  if (Array.isArray(a)) return Array.isArray(b) && !(b instanceof Tuple) && elements(a, b)
  if (a instanceof ImproperList) {
    return b instanceof ImproperList && elements([...a.elements, a.tail], [...b.elements, b.tail])
  }

  if (a instanceof Pid || a instanceof Port || a instanceof Reference) return a.equals(b)
  if (a instanceof Bitstring) return b instanceof Bitstring && a.bits === b.bits && sameBytes(a.bytes, b.bytes)
  if (a instanceof ExternalFun) return b instanceof ExternalFun && termKey(a) === termKey(b)
  if (a instanceof Fun) return b instanceof Fun && elements(funParts(a), funParts(b))
  if (a instanceof NativeRecord) return b instanceof NativeRecord && elements(recordParts(a), recordParts(b))
  return isMapLike(a) && isMapLike(b) && addMaps(a, b, depth + 1, pairs)
}

/** Whether {@link termKey} is fast for a term. */
function isSimple(term: Term): boolean {
  return typeof term !== 'object' || term instanceof Float || atomName(term) !== undefined
}

function addAll(a: readonly Term[], b: readonly Term[], depth: number, pairs: PairStack): boolean {
  if (a.length !== b.length) return false
  // In reverse, so that the first elements are compared first.
  for (let i = a.length - 1; i >= 0; i--) pairs.push(a[i], b[i], depth)
  return true
}

function sameBytes(a: Uint8Array, b: Term): boolean {
  if (isBytes(b)) return a.length === b.length && asBuffer(a).equals(b)
  return typeof b === 'string' && a.length >= b.length && asBuffer(a).equals(Buffer.from(b))
}

/** Whether two different strings encode to the same bytes because they contain lone surrogates. */
function sameText(a: string, b: string): boolean {
  return a.length === b.length && a.toWellFormed() === b.toWellFormed()
}

/**
 * Compares maps in linear time. Finds keys by name or identity if possible, otherwise with an index by {@link termKey}.
 */
function addMaps(a: MapLike, b: MapLike, depth: number, pairs: PairStack): boolean {
  if (!isMap(a)) return addProperties(a as Record<string, Term>, b, depth, pairs)
  if (!isMap(b)) return addProperties(b as Record<string, Term>, a, depth, pairs)
  if (a.size !== b.size) return false

  let index: Map<unknown, Term> | undefined
  for (const [key, value] of a as ReadonlyMap<Term, Term>) {
    let other = key
    if (!b.has(key)) {
      index ??= new Map(Array.from(b.keys(), (candidate: Term) => [termKey(candidate), candidate]))
      const wanted = termKey(key)
      if (!index.has(wanted)) return false
      other = index.get(wanted)
    }
    pairs.push(value, b.get(other), depth)
  }
  return true
}

function addProperties(a: Readonly<Record<string, Term>>, b: MapLike, depth: number, pairs: PairStack): boolean {
  const others = isMap(b) ? Array.from(b as ReadonlyMap<Term, Term>) : Object.entries(b)
  if (Object.keys(a).length !== others.length) return false
  for (const [key, value] of others) {
    const name = isMap(b) ? atomName(key) : (key as string)
    if (name === undefined || !Object.hasOwn(a, name)) return false
    pairs.push(a[name], value, depth)
  }
  return true
}

/**
 * The value of a number that is encoded as a float: a `Float`, or a number with a fraction, −0, or beyond the safe
 * integers.
 */
export function floatValue(value: unknown): number | undefined {
  if (value instanceof Float) return value.value
  if (typeof value !== 'number') return undefined
  return Number.isSafeInteger(value) && !Object.is(value, -0) ? undefined : value
}

/**
 * Returns a primitive value that is the same for two terms if and only if they are equal in Erlang (`=:=`). Use it as a
 * key in a `Map` or `Set`.
 *
 * @throws TsunagiError `ERR_LIMIT` for a term that is nested deeper than 2000 levels or contains itself.
 */
export function termKey(term: Term): unknown {
  return computeKey(term, STRICT)
}

/**
 * Like {@link termKey}, but also the same for terms that some OTP release treats as one map key: 0.0 and −0.0 (until
 * OTP 26), and references that differ only in trailing zeros.
 *
 * @param maxDepth deeper parts are ignored, so equal results then prove nothing
 * @param convert replaces each part before it is compared
 */
export function beamKey(term: Term, maxDepth: number, convert: (part: Term) => Term): unknown {
  return computeKey(term, { loose: true, maxDepth, convert })
}

interface KeyRules {
  readonly loose: boolean
  readonly maxDepth: number
  readonly convert: (part: Term) => Term
}

const STRICT: KeyRules = { loose: false, maxDepth: Number.POSITIVE_INFINITY, convert: (part) => part }

function computeKey(value: Term, rules: KeyRules): unknown {
  const term = beamTerm(rules.convert(value))
  if (typeof term === 'number' && floatValue(term) === undefined) return term
  if (typeof term === 'bigint') return Number.isSafeInteger(Number(term)) ? Number(term) : term
  const name = atomName(term)
  if (name !== undefined) return isAtom(term) ? term.value : term
  try {
    return keyText(term, 0, rules)
  } catch (error) {
    // The stack was almost full before this call.
    if (error instanceof RangeError) checkDepth(Number.POSITIVE_INFINITY)
    throw error
  }
}

/** @throws TsunagiError `ERR_LIMIT` */
export function checkDepth(depth: number): void {
  if (depth <= defaultLimits.termDepth) return
  throw new TsunagiError(
    'ERR_LIMIT',
    `a term is nested deeper than ${defaultLimits.termDepth} levels, or contains itself`,
  )
}

/** Serializes a term to a string that is unique to it. Each part is length-prefixed, so the result is unambiguous. */
function keyText(value: Term, depth: number, rules: KeyRules): string {
  if (depth > rules.maxDepth) return ''
  checkDepth(depth)

  const term = beamTerm(rules.convert(value))
  const name = atomName(term)
  if (name !== undefined) return stringKey('a', name)
  const float = floatValue(term)
  if (float !== undefined) return `f${Object.is(float, -0) && !rules.loose ? '-0' : float};`
  if (typeof term === 'number' || typeof term === 'bigint') return `i${term};`
  if (typeof term === 'string') return stringKey('s', term.toWellFormed())
  if (isBytes(term)) return bytesKey(term)

  if (term instanceof Tuple) return sequenceKey('t', term, depth, rules)
  if (Array.isArray(term)) return sequenceKey('l', term, depth, rules)
  if (term instanceof ImproperList) return sequenceKey('h', [...term.elements, term.tail], depth, rules)

  if (term instanceof Pid) return stringKey('p', term.key)
  if (term instanceof Port) return stringKey('o', term.key)
  if (term instanceof Reference) return stringKey('r', rules.loose ? trimTrailingZeros(term).key : term.key)
  if (term instanceof Bitstring) return stringKey(`x${term.bits}.`, latin1(term.bytes))
  if (term instanceof ExternalFun) return sequenceKey('e', [term.module, term.function, term.arity], depth, rules)
  if (term instanceof Fun) return sequenceKey('u', funParts(term), depth, rules)
  if (term instanceof NativeRecord) return sequenceKey('n', recordParts(term), depth, rules)

  const pairs = Array.from(entries(term as MapLike), (pair) => sequenceKey('k', pair, depth, rules))
  return `m${pairs.length}:${pairs.sort().join('')}`
}

function sequenceKey(kind: string, terms: readonly Term[], depth: number, rules: KeyRules): string {
  let result = `${kind}${terms.length}:`
  for (const term of terms) result += keyText(term, depth + 1, rules)
  return result
}

function trimTrailingZeros({ nodeAtom, words, creation }: Reference): Reference {
  const last = words.findLastIndex((word) => word !== 0)
  return new Reference(nodeAtom, words.slice(0, Math.max(last, 0) + 1), creation)
}

function stringKey(kind: string, value: string): string {
  return `${kind}${value.length}:${value}`
}

/** Bytes that are valid UTF-8 are the same binary as the corresponding text. */
function bytesKey(value: Uint8Array): string {
  return isUtf8(value) ? stringKey('s', asBuffer(value).toString('utf8')) : stringKey('b', latin1(value))
}

function latin1(value: Uint8Array): string {
  return asBuffer(value).toString('latin1')
}

/** The parts that identify a local function in Erlang. The pid of its creator is not one of them. */
export function funParts({ fields }: Fun): Term[] {
  const { module, arity, index, uniq, oldIndex, oldUniq, free } = fields
  return [module, arity, index, uniq, oldIndex, oldUniq, ...free]
}

/** The parts that identify a native record, including the order of its fields and whether it is exported. */
export function recordParts({ module, name, flags, fields }: NativeRecord): Term[] {
  return [module, name, flags, ...fields.keys(), ...fields.values()]
}
