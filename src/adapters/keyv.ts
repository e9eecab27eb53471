import { EventEmitter } from 'node:events'
import { TsunagiError } from '../base/errors.ts'
import { checkPackage } from '../base/optional-package.ts'
import { MIN_TIMESTAMP_MS, rejectPositionalTtl, withDefaults } from '../base/options.ts'
import type { TsunagiNode } from '../index.ts'
import type { Store, Values } from '../store/index.ts'
import { lifetime, toApplicationTime } from './expiry.ts'
import { milliseconds, storeKey, text } from './input.ts'
import { openStore } from './open-store.ts'
import { type ConsistentStoreOptions, OrderedAccess } from './ordered-access.ts'

export type { ConsistentStoreOptions } from './ordered-access.ts'

checkPackage('keyv', 'tsunagi/keyv')

/** An entry passed to `setMany`. Keyv 6 sets the `expires` timestamp, and Keyv 5 sets the `ttl` duration. */
interface KeyvEntry {
  readonly key: string
  readonly value: unknown
  readonly expires?: number | undefined
  readonly ttl?: number | undefined
}

/** Term options that make values round-trip unchanged, regardless of the node's options. */
const JSON_TERMS = { binaries: 'string', maps: 'object', floats: 'number', keys: 'strings' } as const

const MAX_TIMESTAMP_AGE_MS = 86_400_000

/**
 * A storage adapter for Keyv 5 and 6 that all nodes share. By default, a read returns every write that was
 * acknowledged before it, on any process.
 *
 * When a read or a write fails, the adapter emits `error`, as Keyv expects: a read then finds no value, and a write
 * resolves to false. A Keyv 5 with `throwOnErrors` throws the error.
 *
 * @example
 * const cache = new Keyv({ store: new KeyvTsunagi(node) })
 */
export class KeyvTsunagi extends EventEmitter {
  readonly #open: ReturnType<typeof openStore>
  readonly #access: OrderedAccess
  /** The most recently used namespace. */
  #lastNamespace: { readonly name: unknown; readonly values: Values } | undefined
  #namespace: string | undefined
  /** What the last assignment to `namespace` has replaced, until `opts` is read. */
  #replaced: { readonly namespace: string | undefined } | undefined
  /** The number of Keyv instances that have been given this adapter. */
  #users = 0
  #isKeyv5 = false
  #isKeyv6 = false

  /**
   * @param node returned by `startNode`, with or without `await`
   * @param options `name` is `keyv` by default
   * @throws like `node.store`
   */
  constructor(node: TsunagiNode | Promise<TsunagiNode>, options: ConsistentStoreOptions = {}) {
    super()
    rejectPositionalTtl(options)
    const { consistent, ...storeOptions } = options
    this.#access = new OrderedAccess(options)
    this.#open = openStore(node, withDefaults(storeOptions, { name: 'keyv', ...JSON_TERMS }))
  }

  /**
   * Set by Keyv. Each namespace has its own keys.
   *
   * @throws TsunagiError `ERR_UNSUPPORTED` if Keyv instances that share the adapter would have different namespaces
   */
  get namespace(): string | undefined {
    return this.#namespace
  }

  set namespace(namespace: string | undefined) {
    this.#replaced = { namespace: this.#namespace }
    this.#useNamespace(namespace)
  }

  /**
   * Keyv 5 reads this property when it is given the adapter, and enables iteration only for known dialects. Keyv 6
   * never reads it, so the read also identifies the caller as version 5, which expects a single result from
   * `deleteMany` and expects some errors to be thrown.
   */
  get opts(): { readonly dialect: string } {
    this.#isKeyv5 = true
    // Keyv 5 has just set its namespace, and only this read shows that it is a new instance.
    if (this.#replaced !== undefined) {
      const wanted = this.#namespace
      this.#namespace = this.#replaced.namespace
      this.#replaced = undefined
      this.#users++
      this.#useNamespace(wanted)
    }
    return { dialect: 'redis' }
  }

  /**
   * Keyv 6 reads this property when it is given the adapter. Because `expires` is true, Keyv passes expiry timestamps to
   * `set`, sets `namespace` on the adapter and passes unprefixed keys.
   */
  get capabilities(): { readonly expires: boolean } {
    this.#isKeyv6 = true
    this.#users++
    return { expires: true }
  }

  /** @param options `raw` also returns the expiry time, which cache-manager needs when it uses the adapter directly */
  get(key: string, { raw = false }: { readonly raw?: boolean } = {}): Promise<unknown> {
    return this.#attempt('get', undefined, () =>
      this.#withKey('read', key, async (values, storedKey) => {
        if (!raw) return this.#forCaller(await values.get(storedKey))
        const entry = await values.getEntry(storedKey)
        if (entry === undefined) return undefined
        return { value: this.#forCaller(entry.value), expires: entry.expiresAt && toApplicationTime(entry.expiresAt) }
      }),
    )
  }

  getMany(keys: readonly string[]): Promise<unknown[]> {
    const none = keys.map(() => undefined)
    const read = (key: string) =>
      this.#withKey('read', key, async (values, storedKey) => this.#forCaller(await values.get(storedKey)))
    return this.#attempt('getMany', none, () => Promise.all(keys.map(read)))
  }

  async has(key: string): Promise<boolean> {
    return (await this.hasMany([key])).includes(true)
  }

  async hasMany(keys: readonly string[]): Promise<boolean[]> {
    return (await this.getMany(keys)).map((value) => value !== undefined)
  }

  /**
   * @param value `undefined` deletes the key
   * @param expiry a duration or a Unix timestamp, in milliseconds. The value never expires if this is 0 or omitted
   */
  set(key: string, value: unknown, expiry?: number): Promise<boolean> {
    return this.#attempt('write', false, () => {
      // Keyv passes a string unless serialization is disabled. Anything else is copied before the caller can edit it.
      const written = typeof value === 'string' || value === undefined ? value : JSON.parse(JSON.stringify(value))

      return this.#withKey('write', key, async (values, storedKey) => {
        const time = milliseconds(expiry, 'ttl')
        const ttl = time !== undefined && this.#isTimestamp(time) ? time - Date.now() : time
        if (written === undefined || (ttl !== undefined && ttl <= 0)) await values.delete(storedKey)
        else await values.put(storedKey, written, ttl === undefined ? {} : lifetime(ttl))
        return true
      })
    })
  }

  setMany(entries: readonly KeyvEntry[]): Promise<boolean[]> {
    return Promise.all(entries.map(({ key, value, expires, ttl }) => this.set(key, value, expires ?? ttl)))
  }

  delete(key: string): Promise<boolean> {
    return this.#attempt('write', false, () =>
      this.#withKey('write', key, (values, storedKey) => values.delete(storedKey)),
    )
  }

  async deleteMany(keys: readonly string[]): Promise<boolean[] | boolean> {
    const none = keys.map(() => false)
    const remove = (key: string) => this.#withKey('write', key, (values, storedKey) => values.delete(storedKey))
    const deleted = await this.#attempt('write', none, () => Promise.all(keys.map(remove)))
    return this.#isKeyv5 ? deleted.includes(true) : deleted
  }

  /** Deletes all keys in the current namespace or, if no namespace is set, the keys outside any namespace. */
  async clear(): Promise<void> {
    const namespace = this.#namespace
    await this.#attempt('write', undefined, async () => {
      const { store } = await this.#open()
      await this.#access.clear(store, this.#inNamespace(store, namespace))
    })
  }

  async *iterator(_namespace?: string): AsyncGenerator<[string, unknown], void> {
    const name = this.#namespace
    const values = await this.#attempt('getMany', undefined, async () => {
      const { store } = await this.#open()
      await this.#access.beforeScan(store)
      return this.#inNamespace(store, name)
    })
    if (values === undefined) return

    const entries = values.scan()
    for (;;) {
      const next = await this.#attempt('getMany', undefined, () => entries.next())
      if (next === undefined || next.done === true) return
      const [key, { value }] = next.value
      yield [key, this.#forCaller(value)]
    }
  }

  /** Does nothing: the store belongs to the node, and closes with it. */
  async disconnect(): Promise<void> {}

  /** A call does not say which Keyv has made it, so all instances that share the adapter must have one namespace. */
  #useNamespace(namespace: string | undefined): void {
    if (this.#users > 1 && namespace !== this.#namespace) {
      const problem = `Keyv instances with the namespaces ${this.#namespace} and ${namespace} cannot share one KeyvTsunagi`
      throw new TsunagiError('ERR_UNSUPPORTED', `${problem}. Give each its own adapter`)
    }
    this.#namespace = namespace
  }

  /**
   * Keyv 5 passes durations, and Keyv 6 passes timestamps. Other callers, such as cache-manager, cannot be identified.
   * From them, a time long past is a duration of decades.
   */
  #isTimestamp(time: number): boolean {
    if (time < MIN_TIMESTAMP_MS) return false
    return this.#isKeyv6 || (!this.#isKeyv5 && time > Date.now() - MAX_TIMESTAMP_AGE_MS)
  }

  /** A Keyv deserializes values itself. Other callers, such as cache-manager, expect the same from the adapter. */
  #forCaller(stored: unknown): unknown {
    return this.#users > 0 ? stored : deserialize(stored)
  }

  #inNamespace(store: Store, name: string | undefined): Values {
    if (this.#lastNamespace === undefined || this.#lastNamespace.name !== name) {
      this.#lastNamespace = { name, values: name ? store.namespace(text(name)) : store }
    }
    return this.#lastNamespace.values
  }

  /** Reads or writes a key once this node is ready. The namespace is resolved first, because Keyv can change it. */
  async #withKey<T>(
    kind: 'read' | 'write',
    key: unknown,
    work: (values: Values, key: string) => Promise<T>,
  ): Promise<T> {
    const name = this.#namespace
    const { store } = await this.#open()
    const values = this.#inNamespace(store, name)
    const storedKey = storeKey(key, name ? text(name) : '')
    const run = (): Promise<T> => work(values, storedKey)
    return await (kind === 'read' ? this.#access.read(store, storedKey, run) : this.#access.write(storedKey, run))
  }

  /**
   * @param kind Keyv 5 catches errors from writes and from `get`, and rethrows them if `throwOnErrors` is set. It emits
   * `error` only for writes, so the adapter emits it for reads
   */
  async #attempt<T>(kind: 'get' | 'getMany' | 'write', fallback: T, work: () => Promise<T>): Promise<T> {
    try {
      return await work()
    } catch (error) {
      const isCaught = this.#isKeyv5 && kind !== 'getMany'
      if (!isCaught || kind === 'get') this.emit('error', error)
      if (isCaught) throw error
      return fallback
    }
  }
}

/** Returns a mutable copy of a stored JSON value, in which the result of a Buffer's `toJSON` is a Buffer again. */
function deserialize(stored: unknown): unknown {
  if (Array.isArray(stored)) return stored.map(deserialize)
  if (typeof stored !== 'object' || stored === null || Object.getPrototypeOf(stored) !== Object.prototype) return stored

  const copy: Record<string, unknown> = { ...stored }
  const keys = Object.keys(copy)
  if (keys.length === 2 && copy.type === 'Buffer' && isByteList(copy.data)) return Buffer.from(copy.data)
  for (const key of keys) copy[key] = deserialize(copy[key])
  return copy
}

function isByteList(value: unknown): value is number[] {
  return Array.isArray(value) && value.every((item) => Number.isInteger(item) && item >= 0 && item <= 255)
}
