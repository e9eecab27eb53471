import { setProperty } from '../../erlang/term/decoder.ts'
import { recordMeta } from '../../erlang/term/ecto-records.ts'
import type { Term, TermOptions } from '../../erlang/term/index.ts'
import { encodeValue, FrozenValues } from '../engine/stored-entry.ts'

/** A value as readers of the store see it. */
export interface NormalizedValue {
  readonly value: Term
  /** The value is deeply frozen, so its parts can be reused. */
  readonly shared: boolean
}

type Properties = Readonly<Record<string, Term>>

/** Changes below this depth are normalized as a whole, which also ends the recursion for cyclic values. */
const MAX_PATCH_DEPTH = 8

/** The changed parts do not convert independently of the rest of the value. */
const NOT_PATCHABLE = Symbol('not patchable')

/**
 * Converts the result of an update into the value that readers would see: encoded, decoded and frozen.
 *
 * In a burst of updates, each result is usually the previous one with a small change, such as `[...lines, line]`.
 * Converting each of them in full would be quadratic, so only the parts that differ from the previous result make the
 * round trip.
 */
export class ValueNormalizer {
  /** The encoded size of all that has been converted so far. */
  convertedBytes = 0
  readonly #terms: TermOptions
  readonly #reader: FrozenValues

  constructor(terms: TermOptions) {
    this.#terms = terms
    this.#reader = new FrozenValues(terms)
  }

  /**
   * @param previous the value that `given` was derived from
   * @param key the key that is being updated
   * @throws EncodeError
   */
  normalize(given: Term, previous?: NormalizedValue, key?: string): NormalizedValue {
    // Fast path: most updates are counters, and integers survive the round trip unchanged.
    if (Number.isSafeInteger(given) && !Object.is(given, -0)) return { value: given, shared: true }

    const patched = previous?.shared ? this.#patch(given, previous.value, 0) : NOT_PATCHABLE
    return patched === NOT_PATCHABLE ? this.#roundTrip(given, key) : { value: patched, shared: true }
  }

  #roundTrip(value: Term, key?: string): NormalizedValue {
    const bytes = encodeValue(value, this.#terms, false)
    this.convertedBytes += bytes.length
    return this.#reader.read(bytes, key)
  }

  #patch(given: Term, previous: Term, depth: number): Term | typeof NOT_PATCHABLE {
    if (depth > MAX_PATCH_DEPTH) return NOT_PATCHABLE
    if (isExactly(given, Array) && isExactly(previous, Array)) {
      return this.#patchArray(given as readonly Term[], previous as readonly Term[], depth)
    }
    if (isExactly(given, Object) && isExactly(previous, Object)) {
      return this.#patchObject(given as Properties, previous as Properties, depth)
    }
    return NOT_PATCHABLE
  }

  #patchArray(given: readonly Term[], previous: readonly Term[], depth: number): Term | typeof NOT_PATCHABLE {
    const result = [...given]
    const changed: number[] = []
    let moved: Set<Term> | undefined
    for (let i = 0; i < result.length; i++) {
      const item = result[i]
      // Undefined may be a hole, which cannot be encoded.
      if (item === undefined && !(i in given)) return NOT_PATCHABLE
      if (i < previous.length) {
        if (Object.is(item, previous[i])) continue
        moved ??= new Set(previous)
      }
      // A Set does not distinguish 0 from -0.
      if (item !== 0 && moved?.has(item)) continue

      const patched = this.#patch(item, previous[i], depth + 1)
      if (patched === NOT_PATCHABLE) changed.push(i)
      else result[i] = patched
    }

    const converted = this.#convert(changed.map((i) => result[i]))
    if (!Array.isArray(converted)) return NOT_PATCHABLE
    for (const [position, i] of changed.entries()) result[i] = converted[position]
    return Object.freeze(result)
  }

  #patchObject(given: Properties, previous: Properties, depth: number): Term | typeof NOT_PATCHABLE {
    const result: Record<string, Term> = {}
    const changed: Record<string, Term> = {}
    for (const key of Object.keys(given)) {
      const item = given[key]
      let patched: Term | typeof NOT_PATCHABLE = NOT_PATCHABLE
      if (Object.hasOwn(previous, key)) {
        patched = Object.is(item, previous[key]) ? item : this.#patch(item, previous[key], depth + 1)
      }
      if (patched === NOT_PATCHABLE) setProperty(changed, key, item)
      setProperty(result, key, patched === NOT_PATCHABLE ? item : patched)
    }

    const converted = this.#convert(changed)
    if (!isExactly(converted, Object)) return NOT_PATCHABLE
    for (const key of Object.keys(changed)) {
      if (!Object.hasOwn(converted as Properties, key)) return NOT_PATCHABLE
      setProperty(result, key, (converted as Properties)[key])
    }
    return Object.freeze(result)
  }

  /** Returns undefined if the parts are not all frozen or fail to encode. The whole value then reports the path. */
  #convert(parts: Term): Term {
    try {
      const { value, shared } = this.#roundTrip(parts)
      return shared ? value : undefined
    } catch {
      return undefined
    }
  }
}

/** Excludes subclasses such as tuples, Ecto records, and objects that `toJSON` would replace. */
function isExactly(value: unknown, type: ArrayConstructor | ObjectConstructor): boolean {
  if (typeof value !== 'object' || value === null) return false
  return Object.getPrototypeOf(value) === type.prototype && !('toJSON' in value) && recordMeta(value) === undefined
}

/**
 * Copies a value that is encoded later, because its owner may have changed it by then. This costs far less than a round
 * trip, because the strings are shared. The value must not be cyclic.
 */
export function copyContainers(value: unknown): unknown {
  if (typeof value !== 'object' || value === null) return value
  if (isExactly(value, Array)) return (value as unknown[]).map(copyContainers)
  if (isExactly(value, Object)) {
    const copy: Record<string, unknown> = { ...value }
    for (const key of Object.keys(copy)) copy[key] = copyContainers(copy[key])
    return copy
  }
  if (value.constructor === Map) return new Map(copyContainers([...value]) as [unknown, unknown][])
  if (value.constructor === Set) return new Set(copyContainers([...value]) as unknown[])
  if (value.constructor === Date) return structuredClone(value)
  return value instanceof Uint8Array ? Uint8Array.prototype.slice.call(value) : value
}
