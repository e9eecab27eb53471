import { OptionError, TsunagiError } from '../../base/errors.ts'
import { rejectArgument, rejectSecondArgument } from '../../base/options.ts'
import type { EncodedTerm } from '../../erlang/term/encoder.ts'
import { decode, encode, type Sendable, type Term, type TermOptions } from '../../erlang/term/index.ts'
import { isInternal } from '../engine/service-keys.ts'
import { encodeValue } from '../engine/stored-entry.ts'
import { snapshotSize, takeSnapshot } from '../engine/value-snapshot.ts'
import { type Key, keyText, MAX_KEY_BYTES } from '../values/keys.ts'
import type { Draft } from './draft.ts'
import { LentValues } from './lent-values.ts'
import type { Transaction } from './transaction.ts'

/** On a full store, a value may still grow to this size, so that counters keep working. */
const SMALL_VALUE_BYTES = 16
const FILTER_ADVICE = 'It lists every key, so filter the keys with key.startsWith(prefix)'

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
 * A handler can edit the objects that it has read, and they are stored when it succeeds. Code outside a call, such as a
 * timer, can do so until its next `await`. After that, or while a long poll is waiting, it has to `set` what it edits,
 * or the calls that are running fail. `set` stores a copy of any other object. Editing that object without setting it
 * again fails the call or, outside a call, the instance.
 */
export interface ServiceState {
  /** Returns a key's value, or undefined if there is none. @throws OptionError for an invalid key */
  get<T extends Sendable = Term>(key: Key): T | undefined

  /** Whether the key has a value. */
  has(key: Key): boolean

  /**
   * Sets a key to a copy of a value.
   *
   * @param key at most 4,086 bytes, minus the length of the service's name
   * @param value the new value, or undefined to delete the key
   * @throws EncodeError if the value is not a term; OptionError for an invalid key; TsunagiError `ERR_LIMIT` if the
   *   changes of one call exceed 63 MiB, or if the store is full and the value is new or larger. The state is then unchanged
   */
  set(key: Key, value: Sendable): this

  /** Deletes a key and returns whether it had a value. */
  delete(key: Key): boolean

  /** All entries, in no particular order. None is copied in advance, so a large state can be read over several turns. */
  entries<T extends Sendable = Term>(): Generator<[key: string, value: T], void, undefined>

  /** Iterates over all keys. */
  keys(): Generator<string, void, undefined>

  [Symbol.iterator](): Generator<[key: string, value: Term], void, undefined>
}

export class ServiceStateImpl implements ServiceState {
  readonly #draft: Draft
  readonly #terms: TermOptions
  readonly #changed: () => void
  readonly #limits: StateLimits | undefined
  /** Whether strings survive encoding and decoding unchanged. */
  readonly #keepsText: boolean
  readonly #maxKeyBytes: number
  /** The call that owns this view's changes. Undefined for the shared state. */
  #call: Transaction | undefined

  static {
    // An assignment reaches this trap only if the class has no such property. `Object.preventExtensions` would not do,
    // because it ignores the assignment outside strict mode.
    const set = (_target: object, name: string | symbol): never => {
      const key = String(name)
      throw new TypeError(`a service cannot store state.${key}: call state.set('${key}', value) instead`)
    }
    // The state resembles a `Map`, so `size` must not be undefined.
    const size = (): never => {
      throw new TypeError("a service's state has no size: count the keys with [...state.keys()].length")
    }
    const base = Object.defineProperty({}, 'size', { get: size })
    Object.setPrototypeOf(ServiceStateImpl.prototype, new Proxy(base, { set }))
  }

  constructor(draft: Draft, terms: TermOptions, changed: () => void, limits?: StateLimits, shared?: ServiceStateImpl) {
    this.#draft = draft
    this.#terms = terms
    this.#changed = changed
    this.#limits = limits
    this.#keepsText = shared ? shared.#keepsText : decode(encode('a'), terms) === 'a'
    this.#maxKeyBytes = MAX_KEY_BYTES - Buffer.byteLength(limits?.prefix ?? '')
  }

  /** Returns a view whose reads and changes belong to one call. */
  viewFor(call: Transaction): ServiceStateImpl {
    const view = new ServiceStateImpl(this.#draft, this.#terms, this.#changed, this.#limits, this)
    view.#call = call
    return view
  }

  get<T extends Sendable = Term>(key: Key, ...rest: unknown[]): T | undefined {
    rejectSecondArgument(rest, 'state.get()', 'For a default value, write state.get(key) ?? fallback')
    const text = keyText('', key)
    const reader = this.#reader
    this.#draft.publishEdits(text, reader)
    this.#noteRead(text)
    return (reader.lent?.get(text) ?? this.#lend(text, this.#draft.read(text))) as T | undefined
  }

  has(key: Key, ...rest: unknown[]): boolean {
    rejectSecondArgument(rest, 'state.has()', 'Call it once for each key')
    const text = keyText('', key)
    this.#noteRead(text)
    return this.#draft.has(text)
  }

  set(key: Key, value: Sendable, ignored?: unknown): this {
    rejectArgument(ignored, 'state.set()', "A service's state cannot expire, and its writes take no options")

    const text = keyText('', key)
    // A character takes at most three bytes, and counting them is slow.
    if (text.length * 3 > this.#maxKeyBytes && Buffer.byteLength(text) > this.#maxKeyBytes) {
      throw new OptionError('key', key, `a key of at most ${this.#maxKeyBytes} bytes in this service`)
    }

    const full = value === undefined ? undefined : this.#limits?.full(this.#call)
    if (full !== undefined && this.#grows(text, value)) throw new TsunagiError('ERR_LIMIT', full)

    let encoded: Uint8Array | undefined
    if (value === undefined) this.#draft.set(text, undefined, 0, this.#call)
    else if (this.#keepsText && typeof value === 'string' && value.isWellFormed()) {
      this.#draft.set(text, value, Buffer.byteLength(value), this.#call)
    } else {
      const snapshot = takeSnapshot(value as Term, this.#terms)
      this.#draft.set(text, snapshot, snapshotSize(snapshot), this.#call)
      if (typeof value === 'object' && value !== null) encoded = (snapshot as unknown as EncodedTerm).bytes
    }

    const reader = this.#reader
    if (encoded === undefined) reader.lent?.forget(text)
    else this.#lentTo(reader)?.replaced(text, value as Term, encoded)
    this.#changed()
    return this
  }

  /** The running call that the current code belongs to, or else {@link Draft.outside}. */
  get #reader(): Transaction {
    const call = this.#call ?? this.#draft.transaction
    return call?.isRunning ? call : this.#draft.outside
  }

  #noteRead(key: string): void {
    if (!this.#reader.isRunning) this.#draft.readOutside(key)
  }

  /** Remembers an object that has been read, so that its edits can be stored or reported. */
  #lend(key: string, value: Term): Term {
    if (typeof value !== 'object' || value === null) return value
    const reader = this.#reader
    if (reader.isRunning) this.#draft.strays.checkKey(key)
    else this.#draft.strays.add(key, value, this.#terms)
    this.#lentTo(reader)?.add(key, value)
    return value
  }

  #lentTo(reader: Transaction): LentValues | undefined {
    // The view of a failed call must change nothing.
    if (!reader.isRunning && (this.#call?.outcome === 'rolled-back' || this.#draft.isOutsideAmbiguous)) return undefined
    const store = (edited: string, result: Term): unknown => this.viewFor(reader).set(edited, result)
    return reader.lent ?? this.#draft.lendTo(reader, new LentValues(this.#terms, store))
  }

  #grows(key: string, value: Sendable): boolean {
    const sizeOf = (it: Sendable): number => encodeValue(it as Term, this.#terms, false).length
    return !this.has(key) || sizeOf(value) > Math.max(SMALL_VALUE_BYTES, sizeOf(this.#draft.read(key)))
  }

  delete(key: Key, ...rest: unknown[]): boolean {
    rejectSecondArgument(rest, 'state.delete()', 'Call it once for each key')
    const existed = this.has(key)
    if (existed) this.set(key, undefined)
    return existed
  }

  *entries<T extends Sendable = Term>(ignored?: unknown): Generator<[key: string, value: T], void, undefined> {
    rejectArgument(ignored, 'state.entries()', FILTER_ADVICE)
    for (const [key, listed] of this.#entries()) {
      const value = this.#draft.publishEdits(key, this.#reader) ? this.#draft.read(key) : listed
      this.#noteRead(key)
      yield [key, (this.#reader.lent?.get(key) ?? this.#lend(key, value)) as T]
    }
  }

  *keys(ignored?: unknown): Generator<string, void, undefined> {
    rejectArgument(ignored, 'state.keys()', FILTER_ADVICE)
    for (const [key] of this.#entries()) yield key
  }

  *#entries(): Generator<readonly [key: string, value: Term], void, undefined> {
    for (const entry of this.#draft.entries()) {
      if (isInternal(entry[0])) continue
      this.#noteRead(entry[0])
      if (entry[1] !== undefined) yield entry
    }
  }

  [Symbol.iterator](): Generator<[key: string, value: Term], void, undefined> {
    return this.entries()
  }
}
