import { TsunagiError } from '../base/errors.ts'
import type { Defined } from '../base/options.ts'
import { wallClock } from '../base/timers.ts'
import { encodeTerm } from '../erlang/term/encode.ts'
import type { EncodedTerm } from '../erlang/term/encoder.ts'
import { type DecodeOptions, decode, type Term } from '../erlang/term/index.ts'
import type { TypeRegistry } from '../erlang/term/type-registry.ts'

/** Orders the retained values of a topic: by `time`, then by `node`. The greatest one is kept. */
export interface RetainedStamp {
  /** Unix time in milliseconds by the publisher's clock, raised above the stamps of all values it has stored. */
  readonly time: number
  /** The publisher. */
  readonly node: string
}

/**
 * Limits of the retained values that a node keeps. A limit that you set evicts the oldest values. At a default limit,
 * the broadcast throws `ERR_LIMIT` instead.
 */
export interface RetainOptions {
  /** The maximum number of topics with a retained value. Default 1000. */
  readonly topics?: number | undefined
  /** The maximum encoded size of all retained values, in bytes. Default 16 MiB. */
  readonly bytes?: number | undefined
}

/** A retained value. */
export interface Retained {
  readonly topic: string
  readonly stamp: RetainedStamp
  readonly encoded: EncodedTerm
}

/** How far a stamp may be ahead of this node's clock. A value from the far future could never be replaced. */
const MAX_CLOCK_SKEW_MS = 24 * 3600 * 1000
/** The size charged for each value in addition to its topic and its encoded form. */
const VALUE_OVERHEAD_BYTES = 256
/**
 * Values from other nodes cannot be refused, and several nodes can each fill the default limits, as in a partition. So
 * these values are only evicted at this multiple of the default size.
 */
const REMOTE_HEADROOM = 4
/** Cleared topics have their own allowance, so that live values never push them out. It fits about 10,000 topics. */
export const MAX_CLEARED_BYTES = 4 * 2 ** 20

const VERSION = Buffer.from([131])
/** The value of a topic that has been cleared. It is kept so that an older value cannot return. */
const CLEARED = encodeTerm(undefined, { forTsunagi: true }).bytes

/**
 * The last retained value of each topic. Values are kept encoded, so a publisher that changes its object later does not
 * change them. The value with the greatest {@link RetainedStamp} wins, so all nodes end up with the same one.
 */
export class RetainedValues {
  readonly #limits: Defined<RetainOptions>
  readonly #wall: () => number
  readonly #chosen: RetainOptions
  readonly #onLost: ((topic: string) => void) | undefined
  /** In the order they were stored. */
  readonly #values = new Map<string, Retained>()
  /** The topics in `#values` that have been cleared, with their total size. They do not count toward the limits. */
  readonly #cleared = new Set<string>()
  #clearedBytes = 0
  #bytes = 0
  #latest = 0

  /**
   * @param wall returns milliseconds since 1970
   * @param chosen the limits that the application has set
   * @param onLost called when a default limit costs a topic its value
   */
  constructor(
    limits: Defined<RetainOptions>,
    wall: () => number = wallClock,
    chosen: RetainOptions = limits,
    onLost?: (topic: string) => void,
  ) {
    this.#chosen = chosen
    this.#onLost = onLost
    this.#limits = limits
    this.#wall = wall
  }

  get maxBytes(): number {
    return this.#chosen.bytes ?? REMOTE_HEADROOM * this.#limits.bytes
  }

  get topics(): number {
    return this.#values.size
  }

  get bytes(): number {
    return this.#bytes
  }

  /** Returns a stamp for a value published here. It is greater than all known stamps, even if clocks differ. */
  stamp(node: string): RetainedStamp {
    this.#latest = Math.max(this.#wall(), this.#latest + 1)
    return { time: this.#latest, node }
  }

  /**
   * Encodes a value that this node is about to publish. The result can be passed to `put`.
   *
   * @throws TsunagiError `ERR_LIMIT` if the value would exceed a default limit; EncodeError
   */
  admit(topic: string, message: Term, stringKeys: boolean, types: TypeRegistry | undefined): EncodedTerm {
    const encoded = encodeValue(message, stringKeys, types)
    if (encoded.bytes.equals(CLEARED)) return encoded

    const replaced = this.#cleared.has(topic) ? undefined : this.#values.get(topic)
    const growth = {
      topics: replaced === undefined ? 1 : 0,
      bytes: storedBytes(topic, encoded) - (replaced === undefined ? 0 : storedBytes(topic, replaced.encoded)),
    }
    const used = this.#live
    for (const limit of ['topics', 'bytes'] as const) {
      const max = this.#limits[limit]
      if (this.#chosen[limit] !== undefined || growth[limit] <= 0 || used[limit] + growth[limit] <= max) continue
      const advice = `Clear old topics, or set the retain.${limit} option on every node, above which the oldest are evicted`
      throw new TsunagiError('ERR_LIMIT', `the retained values would exceed ${max} ${limit}. ${advice}`)
    }
    return encoded
  }

  /**
   * Stores a value. A value that is larger than the byte limit is not stored, but still removes the previous value.
   *
   * @returns false if the known value is newer
   * @throws EncodeError
   */
  put(topic: string, stamp: RetainedStamp, message: Term, stringKeys = false, types?: TypeRegistry): boolean {
    if (!this.isNews(topic, stamp)) return false
    const encoded = encodeValue(message, stringKeys, types)
    const weight = storedBytes(topic, encoded)
    this.#latest = Math.max(this.#latest, stamp.time)
    this.#delete(topic)
    if (weight > this.maxBytes) {
      if (this.#chosen.bytes === undefined) this.#onLost?.(topic)
      return true
    }

    encoded.detach()
    this.#values.set(topic, { topic, stamp, encoded })
    this.#bytes += weight
    if (encoded.bytes.equals(CLEARED)) {
      this.#cleared.add(topic)
      this.#clearedBytes += weight
    }
    this.#evict()
    return true
  }

  /** The number and size of the values that have not been cleared. */
  get #live(): Defined<RetainOptions> {
    return { topics: this.#values.size - this.#cleared.size, bytes: this.#bytes - this.#clearedBytes }
  }

  #evict(): void {
    for (const topic of this.#cleared) {
      if (this.#clearedBytes <= MAX_CLEARED_BYTES) break
      this.#delete(topic)
    }

    for (const topic of this.#values.keys()) {
      const { topics, bytes } = this.#live
      const hasTooMany = topics > (this.#chosen.topics ?? Number.POSITIVE_INFINITY)
      if (!hasTooMany && bytes <= this.maxBytes) return
      if (this.#cleared.has(topic)) continue
      this.#delete(topic)
      if (!hasTooMany && this.#chosen.bytes === undefined) this.#onLost?.(topic)
    }
  }

  /** Whether a stamp's time is too far ahead of this node's clock to be accepted. */
  isTooFarAhead(time: number): boolean {
    return time > this.#wall() + MAX_CLOCK_SKEW_MS
  }

  /** Whether a value with this stamp would replace the known one. */
  isNews(topic: string, stamp: RetainedStamp): boolean {
    if (this.isTooFarAhead(stamp.time)) return false
    const known = this.#values.get(topic)
    return known === undefined || isLater(stamp, known.stamp)
  }

  /** Returns values newer than the `known` stamps, until they exceed `maxBytes`. `more` is true if some remain. */
  laterThan(
    known: ReadonlyMap<string, RetainedStamp>,
    maxBytes: number,
  ): { readonly values: readonly Retained[]; readonly more: boolean } {
    const values: Retained[] = []
    let bytes = 0
    for (const value of this.#values.values()) {
      const stamp = known.get(value.topic)
      if (stamp !== undefined && !isLater(value.stamp, stamp)) continue
      if (bytes >= maxBytes) return { values, more: true }
      values.push(value)
      bytes += storedBytes(value.topic, value.encoded)
    }
    return { values, more: false }
  }

  get(topic: string): Retained | undefined {
    return this.#values.get(topic)
  }

  all(): IterableIterator<Retained> {
    return this.#values.values()
  }

  #delete(topic: string): void {
    const known = this.#values.get(topic)
    if (known === undefined) return
    this.#values.delete(topic)
    const weight = storedBytes(topic, known.encoded)
    this.#bytes -= weight
    if (this.#cleared.delete(topic)) this.#clearedBytes -= weight
  }
}

function encodeValue(message: Term, stringKeys: boolean, types: TypeRegistry | undefined): EncodedTerm {
  return encodeTerm(message, { keys: stringKeys ? 'strings' : 'atoms', forTsunagi: true }, types)
}

export function decodeRetained({ encoded }: Pick<Retained, 'encoded'>, terms: DecodeOptions): Term {
  return decode(Buffer.concat([VERSION, encoded.bytes]), terms)
}

export function isLater(a: RetainedStamp, b: RetainedStamp): boolean {
  return a.time > b.time || (a.time === b.time && a.node > b.node)
}

function storedBytes(topic: string, { bytes }: EncodedTerm): number {
  return VALUE_OVERHEAD_BYTES + 2 * topic.length + bytes.length
}
