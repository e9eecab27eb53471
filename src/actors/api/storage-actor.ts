import { OptionError } from '../../base/errors.ts'
import {
  boolean,
  integer,
  rejectArgument,
  rejectSecondArgument,
  rejectUndefinedCondition,
  resolveOptions,
} from '../../base/options.ts'
import { encodeValue, restoreValue } from '../../calls/protocol/wire.ts'
import { LAST_CHARACTER } from '../../store/engine/actor-keys.ts'
import { Actor, contextOf, type StorageBackend } from './actor.ts'
import { compareKeys, selectRange } from './key-order.ts'

/** With its prefix, a key must fit into the 1,024 bytes by which servers order keys. */
const MAX_KEY_BYTES = 1000
const APPLICATION_SECTION = 'k'

const LIST_RULES = {
  prefix: [checkKey, ''],
  start: [checkKey, ''],
  end: [checkKey, LAST_CHARACTER],
  reverse: [boolean, false],
  limit: [integer(0, Number.MAX_SAFE_INTEGER), Number.POSITIVE_INFINITY],
} as const

/** Options of {@link ActorStorage.list}. A key must satisfy all of them. */
export interface StorageListOptions {
  /** Only keys that start with this string. An explicit `undefined` is refused. */
  readonly prefix?: string
  /** The lower bound, which is included. */
  readonly start?: string | undefined
  /** The upper bound, which is excluded. */
  readonly end?: string | undefined
  /** Whether to begin with the highest key. Default false. */
  readonly reverse?: boolean | undefined
  /** The maximum number of entries. Default: all. */
  readonly limit?: number | undefined
}

/**
 * An actor's values by key. A key is a string of at most 1,000 bytes, and a value is anything that can be sent. Values
 * are copied in both directions. Reads reject with the store's error if the store is unavailable.
 */
export interface ActorStorage {
  /** Resolves with undefined if the key has no value. */
  get<T = unknown>(key: string): Promise<T | undefined>
  /**
   * Sets a value. The write is buffered, and is committed with the state if the method succeeds.
   *
   * @throws OptionError; EncodeError; TsunagiError `ERR_LIMIT`, or `ERR_UNSUPPORTED` outside a method, a hook or
   *   `runExclusive`
   */
  put(key: string, value: unknown): void
  /** Deletes a value, under the same rules as {@link ActorStorage.put}. */
  delete(key: string): void
  /** Resolves with entries in the order of their keys' code points, so `'10'` precedes `'9'`. */
  list<T = unknown>(options?: StorageListOptions): Promise<Map<string, T>>
}

/**
 * An {@link Actor} that also stores values by key. Unlike the state, they are read on demand and written individually.
 *
 * @example
 * class Notes extends StorageActor {
 *   save(title: string, text: string) {
 *     this.storage.put(title, text)
 *   }
 *   read(title: string) {
 *     return this.storage.get<string>(title)
 *   }
 * }
 */
export abstract class StorageActor extends Actor {
  #storage: ActorStorage | undefined

  /** This actor's keys. `deleteSelf` deletes them too. An actor without a host keeps them in memory. */
  protected get storage(): ActorStorage {
    const context = contextOf(this)
    this.#storage ??= new StorageSection(context.storage ?? memoryBackend(), APPLICATION_SECTION)
    return this.#storage
  }
}

/** The keys that start with one letter, so that Tsunagi can keep its own keys apart from the application's. */
export class StorageSection implements ActorStorage {
  readonly #backend: StorageBackend
  readonly #letter: string

  constructor(backend: StorageBackend, letter: string) {
    this.#backend = backend
    this.#letter = letter
  }

  async get<T>(key: string, ...rest: unknown[]): Promise<T | undefined> {
    rejectSecondArgument(rest, 'storage.get()', 'For a default, use (await storage.get(key)) ?? fallback')
    const bytes = await this.#backend.read(this.#letter + checkKey(key))
    return bytes && (restoreValue(bytes, this.#backend.types) as T)
  }

  put(key: string, value: unknown, ignored?: unknown): void {
    rejectArgument(ignored, 'storage.put()', 'Values never expire, so schedule a task that deletes the key')
    this.#backend.write(this.#letter + checkKey(key), encodeValue(value, this.#backend.types).bytes)
  }

  delete(key: string, ...rest: unknown[]): void {
    rejectSecondArgument(rest, 'storage.delete()', 'Call it once for each key')
    this.#backend.write(this.#letter + checkKey(key), undefined)
  }

  async list<T>(options: StorageListOptions = {}): Promise<Map<string, T>> {
    const { prefix, reverse, limit, ...bounds } = resolveOptions(options, 'options such as { prefix }', LIST_RULES)
    rejectUndefinedCondition(options, 'prefix', 'match every key', "Pass '' if that is intended")
    const start = this.#letter + [prefix, bounds.start].sort(compareKeys)[1]
    const end = this.#letter + [prefix + LAST_CHARACTER, bounds.end].sort(compareKeys)[0]

    const entries = compareKeys(start, end) < 0 ? await this.#backend.list({ start, end, reverse, limit }) : []
    return new Map(entries.map(([key, bytes]) => [key.slice(1), restoreValue(bytes, this.#backend.types) as T]))
  }
}

function checkKey(key: unknown, option = 'key'): string {
  const isText = typeof key === 'string' && key.isWellFormed() && !key.includes(LAST_CHARACTER)
  if (isText && Buffer.byteLength(key) <= MAX_KEY_BYTES) return key
  throw new OptionError(option, key, `a well-formed string of at most ${MAX_KEY_BYTES} bytes without U+10FFFF`)
}

function memoryBackend(): StorageBackend {
  const values = new Map<string, Buffer | undefined>()
  return {
    read: async (key) => values.get(key),
    write: (key, bytes) => void values.set(key, bytes),
    list: async (range) => selectRange(values, range),
  }
}
