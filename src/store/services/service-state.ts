import { OptionError, TsunagiError } from '../../base/errors.ts'
import { encodeMarked } from '../../erlang/term/encode.ts'
import { encode, type Sendable, type Term, type TermOptions } from '../../erlang/term/index.ts'
import { toOutgoingTerm } from '../../erlang/term/json-values.ts'
import { isFrozenContainer, warnAboutFrozenWrite, wasRecentlyRead } from '../engine/frozen-writes.ts'
import { isInternal } from '../engine/service-keys.ts'
import { FrozenValues } from '../engine/stored-entry.ts'
import { type Key, keyText, MAX_KEY_BYTES } from '../values/keys.ts'
import type { Draft } from './draft.ts'
import type { Transaction } from './transaction.ts'

/** On a full store, a value may still grow to this size, so that counters keep working. */
const SMALL_VALUE_BYTES = 16

/** What the store imposes on a {@link ServiceState}. */
interface StateLimits {
  /** Precedes each key in the store, and counts toward its length. */
  readonly prefix: string
  /** Returns the reason if the store is too full to add a key. */
  full(call: Transaction | undefined): string | undefined
}

/**
 * A service's key-value state, which only its instance modifies. A change is readable immediately, and is committed
 * before any reply that could depend on it is sent.
 *
 * Values are stored as frozen copies. To change a value, pass an edited copy to `set`.
 */
export class ServiceState {
  readonly #draft: Draft
  readonly #terms: TermOptions
  readonly #changed: () => void
  readonly #limits: StateLimits | undefined
  readonly #values: FrozenValues
  /** Whether strings survive encoding and decoding unchanged. */
  readonly #keepsText: boolean
  readonly #maxKeyBytes: number
  /** The encoding of each uncommitted value that cannot be frozen, such as a `Map`. */
  readonly #unfrozen: WeakMap<object, Uint8Array>
  /** The call that owns this view's changes. Undefined for the shared state. */
  #call: Transaction | undefined

  /** Use `store.service`. */
  constructor(draft: Draft, terms: TermOptions, changed: () => void, limits?: StateLimits, shared?: ServiceState) {
    this.#draft = draft
    this.#terms = terms
    this.#changed = changed
    this.#limits = limits
    this.#values = shared ? shared.#values : new FrozenValues(terms)
    this.#unfrozen = shared ? shared.#unfrozen : new WeakMap()
    this.#keepsText = shared ? shared.#keepsText : this.#values.read(encode('a')).value === 'a'
    this.#maxKeyBytes = MAX_KEY_BYTES - Buffer.byteLength(limits?.prefix ?? '')
  }

  /** @internal Returns a view whose reads and changes belong to one call. */
  viewFor(call: Transaction): ServiceState {
    const view = new ServiceState(this.#draft, this.#terms, this.#changed, this.#limits, this)
    view.#call = call
    return view
  }

  /** Returns a key's value, or undefined if there is none. @throws OptionError for an invalid key */
  get<T extends Sendable = Term>(key: Key): T | undefined {
    const text = keyText('', key)
    return this.#forReader(text, this.#draft.read(text, this.#call)) as T | undefined
  }

  /** Whether the key has a value. */
  has(key: Key): boolean {
    return this.get(key) !== undefined
  }

  /**
   * Sets a key's value.
   *
   * @param key at most 4,086 bytes, minus the length of the service's name
   * @param value the new value, or undefined to delete the key
   * @throws EncodeError if the value is not a term; OptionError for an invalid key; TsunagiError `ERR_LIMIT` if the
   *   changes of one call exceed 63 MiB, or if the store is full and the value is new or larger. The state is then unchanged
   */
  set(key: Key, value: Sendable): this
  set(key: Key, value: Sendable, lifetime?: number | { readonly ttl?: unknown }): this {
    const ttl = typeof lifetime === 'number' ? lifetime : lifetime?.ttl
    if (ttl !== undefined) throw new OptionError('ttl', ttl, "no TTL, because a service's state cannot expire")

    const text = keyText('', key)
    // A character takes at most three bytes, and counting them is slow.
    if (text.length * 3 > this.#maxKeyBytes && Buffer.byteLength(text) > this.#maxKeyBytes) {
      throw new OptionError('key', key, `a key of at most ${this.#maxKeyBytes} bytes in this service`)
    }

    const full = value === undefined ? undefined : this.#limits?.full(this.#call)
    if (full !== undefined && this.#grows(text, value)) throw new TsunagiError('ERR_LIMIT', full)

    if (value === undefined) this.#draft.set(text, undefined, 0, this.#call)
    else if (this.#keepsText && typeof value === 'string' && value.isWellFormed()) {
      this.#draft.set(text, value, Buffer.byteLength(value), this.#call)
    } else {
      const storeKey = this.#storeKey(text)
      if (isFrozenContainer(value) && wasRecentlyRead(value, this.#terms, storeKey)) warnAboutFrozenWrite('set')

      // Round-trip the value, so that it reads the same before and after it is committed.
      const bytes = encodeMarked(toOutgoingTerm(value, this.#terms))
      const stored = this.#values.read(bytes, storeKey)
      if (!stored.shared) this.#unfrozen.set(stored.value as object, bytes)
      this.#draft.set(text, stored.value, bytes.length, this.#call)
    }
    this.#changed()
    return this
  }

  /** Copies a value that its reader could change in place, because no rollback would undo that. */
  #forReader(key: string, value: Term): Term {
    const bytes = this.#unfrozen.get(value as object)
    return bytes === undefined ? value : this.#values.read(bytes, this.#storeKey(key)).value
  }

  #storeKey(key: string): string {
    return (this.#limits?.prefix ?? '') + key
  }

  #grows(key: string, value: Sendable): boolean {
    const sizeOf = (it: Sendable): number => encodeMarked(toOutgoingTerm(it, this.#terms)).length
    return !this.has(key) || sizeOf(value) > Math.max(SMALL_VALUE_BYTES, sizeOf(this.get(key)))
  }

  /** Deletes a key and returns whether it had a value. */
  delete(key: Key): boolean {
    const existed = this.has(key)
    if (existed) this.set(key, undefined)
    return existed
  }

  /** All entries, in no particular order. None is copied in advance, so a large state can be read over several turns. */
  *entries<T extends Sendable = Term>(): Generator<[key: string, value: T], void, undefined> {
    for (const [key, value] of this.#draft.entries(this.#call))
      if (value !== undefined && !isInternal(key)) yield [key, this.#forReader(key, value) as T]
  }

  /** Iterates over all keys. */
  *keys(): Generator<string, void, undefined> {
    for (const [key] of this.entries()) yield key
  }

  [Symbol.iterator](): Generator<[key: string, value: Term], void, undefined> {
    return this.entries()
  }
}
