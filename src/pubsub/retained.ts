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

/** Limits of the retained values that a node keeps. The first eviction by a limit that you have not set logs a warning. */
export interface RetainOptions {
  /** The maximum number of topics with a retained value. Beyond that, the oldest value is evicted. Default 1000. */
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
  readonly #onEvicted: ((topic: string, limit: keyof RetainOptions) => void) | undefined
  /** In the order they were stored. */
  readonly #values = new Map<string, Retained>()
  #bytes = 0
  #latest = 0

  /**
   * @param wall returns milliseconds since 1970
   * @param onEvicted called when a limit costs a topic its value
   */
  constructor(
    limits: Defined<RetainOptions>,
    wall: () => number = wallClock,
    onEvicted?: (topic: string, limit: keyof RetainOptions) => void,
  ) {
    this.#onEvicted = onEvicted
    this.#limits = limits
    this.#wall = wall
  }

  get maxBytes(): number {
    return this.#limits.bytes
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
   * Stores a value. A value that is larger than the byte limit is not stored, but still removes the previous value.
   *
   * @returns false if the known value is newer
   * @throws EncodeError
   */
  put(topic: string, stamp: RetainedStamp, message: Term, stringKeys = false, types?: TypeRegistry): boolean {
    if (!this.isNews(topic, stamp)) return false
    const encoded = encodeTerm(message, { keys: stringKeys ? 'strings' : 'atoms', forTsunagi: true }, types)
    const weight = storedBytes(topic, encoded)
    this.#latest = Math.max(this.#latest, stamp.time)
    this.#delete(topic)
    if (weight > this.#limits.bytes) {
      this.#onEvicted?.(topic, 'bytes')
      return true
    }

    encoded.detach()
    this.#values.set(topic, { topic, stamp, encoded })
    this.#bytes += weight
    while (this.#values.size > this.#limits.topics || this.#bytes > this.#limits.bytes) {
      const limit = this.#values.size > this.#limits.topics ? 'topics' : 'bytes'
      const oldest = this.#values.values().next().value as Retained
      this.#delete(oldest.topic)
      if (!oldest.encoded.bytes.equals(CLEARED)) this.#onEvicted?.(oldest.topic, limit)
    }

    return true
  }

  /** @internal Whether a stamp's time is too far ahead of this node's clock to be accepted. Optional for fakes. */
  isTooFarAhead?(time: number): boolean {
    return time > this.#wall() + MAX_CLOCK_SKEW_MS
  }

  /** Whether a value with this stamp would replace the known one. */
  isNews(topic: string, stamp: RetainedStamp): boolean {
    if (this.isTooFarAhead?.(stamp.time)) return false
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
    this.#bytes -= storedBytes(topic, known.encoded)
  }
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
