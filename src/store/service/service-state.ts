import { OptionError, TsunagiError } from '../../base/errors.ts'
import { encode, type Sendable, type Term, type TermOptions } from '../../term/index.ts'
import { sent } from '../../term/json-values.ts'
import { type Key, keyText, MAX_KEY_BYTES } from '../keys.ts'
import { isInternal } from '../replication/kept-together.ts'
import { FrozenValues } from '../stored-entry.ts'
import type { Draft } from './draft.ts'

/** What a {@link ServiceState} needs. */
interface StateHost {
  /** Precedes each key in the store, and counts toward its length. */
  readonly prefix: string
  /** How the store converts values. */
  readonly terms: TermOptions
  /** Called for each change. */
  changed(): void
  /** Why no key may be added at the moment. */
  full(): string | undefined
}

/**
 * The state of a service: values by key, which only its one instance changes. A change can be read immediately,
 * and is stored before any reply that could depend on it is sent.
 *
 * It keeps copies, and they are frozen. To change a value, set another in its place.
 */
export class ServiceState {
  readonly #draft: Draft
  readonly #host: StateHost
  readonly #values: FrozenValues
  /** Whether strings are read as they are written. */
  readonly #keepsText: boolean
  readonly #maxKeyBytes: number

  /** Use `store.service`. */
  constructor(draft: Draft, host: StateHost) {
    this.#draft = draft
    this.#host = host
    this.#values = new FrozenValues(host.terms)
    this.#keepsText = this.#values.read(encode('a')).value === 'a'
    this.#maxKeyBytes = MAX_KEY_BYTES - Buffer.byteLength(host.prefix)
  }

  /** @throws OptionError for an invalid key */
  get<T extends Sendable = Term>(key: Key): T | undefined {
    return this.#draft.read(keyText('', key)) as T | undefined
  }

  has(key: Key): boolean {
    return this.get(key) !== undefined
  }

  /**
   * @param key at most 4,086 bytes, less the length of the service's name
   * @param value undefined deletes the key
   * @throws EncodeError if the value is not a term; OptionError for an invalid key; TsunagiError `ERR_LIMIT` if the
   *   changes of one call exceed 63 MiB, or if the key is new and the store is full. The state is then unchanged
   */
  set(key: Key, value: Sendable): this {
    const text = keyText('', key)
    // A character takes at most three bytes, and counting them is slow.
    if (text.length * 3 > this.#maxKeyBytes && Buffer.byteLength(text) > this.#maxKeyBytes) {
      throw new OptionError('key', key, `a key of at most ${this.#maxKeyBytes} bytes in this service`)
    }

    const full = value === undefined ? undefined : this.#host.full()
    if (full !== undefined && !this.has(text)) throw new TsunagiError('ERR_LIMIT', full)

    if (value === undefined) this.#draft.set(text, undefined)
    else if (this.#keepsText && typeof value === 'string' && value.isWellFormed()) {
      this.#draft.set(text, value, Buffer.byteLength(value))
    } else {
      // As it is read when it is stored, so that it makes no difference when that happens.
      const bytes = encode(sent(value, this.#host.terms))
      this.#draft.set(text, this.#values.read(bytes).value, bytes.length)
    }
    this.#host.changed()
    return this
  }

  /** Returns whether there was a value. */
  delete(key: Key): boolean {
    const was = this.has(key)
    if (was) this.set(key, undefined)
    return was
  }

  /** All keys with their values. Nothing is copied in advance, so a large state can be read over several turns. */
  *entries<T extends Sendable = Term>(): Generator<[key: string, value: T], void, undefined> {
    for (const [key, value] of this.#draft.entries())
      if (value !== undefined && !isInternal(key)) yield [key, value as T]
  }

  *keys(): Generator<string, void, undefined> {
    for (const [key] of this.entries()) yield key
  }

  [Symbol.iterator](): Generator<[key: string, value: Term], void, undefined> {
    return this.entries()
  }
}
