import { getOrAdd } from '../base/maps.ts'
import type { Store, StoreOptions, Values } from '../store/index.ts'

/** Options of the session store and the Keyv adapter: the options of `node.store`, plus `consistent`. */
export interface ConsistentStoreOptions extends StoreOptions {
  /**
   * Whether a read returns every write that was acknowledged on any process before it started, which costs a round trip
   * to the loader. If the loader does not reply, the read fails with `ERR_TIMEOUT`. If false, reads use this process's
   * copy, which can be stale. `'strict'` means the same as `true`. Default: true, unless `lag` is set.
   */
  readonly consistent?: boolean | 'strict' | undefined
}

type Mode = 'shared' | 'exclusive'

/** The lock that a clear holds, and that later operations pass through. No stored key is empty. */
const ALL_KEYS = ''

/** A fair readers-writer lock. */
interface Lock {
  mode: Mode
  holders: number
  readonly waiting: { readonly mode: Mode; readonly grant: () => void }[]
}

/**
 * Gives an adapter the ordering of a Redis connection: a read sees all earlier writes, and none that this process
 * started after it.
 *
 * `store.catchUp()` provides the first guarantee. Because catching up takes time, a later write could overtake the
 * read, and `Promise.all([get(key), delete(key)])` would find nothing. A write therefore waits for pending reads of the
 * same key.
 */
export class OrderedAccess {
  readonly #isConsistent: boolean
  readonly #locks = new Map<string, Lock>()

  constructor({ consistent, lag }: ConsistentStoreOptions) {
    this.#isConsistent = Boolean(consistent ?? !lag)
  }

  /** Calls `read` when the local copy of the key is up to date. */
  async read<T>(store: Store, key: string, read: () => Promise<T>): Promise<T> {
    if (!this.#isConsistent) return read()

    return this.#afterClears(() => this.#hold(key, 'shared', () => store.catchUp().then(read)))
  }

  /** Calls `write` after earlier operations on the key. Later operations do not wait for its acknowledgment. */
  async write<T>(key: string, write: () => Promise<T>): Promise<T> {
    return this.#afterClears(() => this.#start(key, 'exclusive', write))
  }

  /** Like {@link write}, for a write that may take several attempts. Later operations wait until it has settled. */
  writeExclusively(key: string, write: () => Promise<void>): Promise<void> {
    return this.#afterClears(() => this.#hold(key, 'exclusive', write))
  }

  /** Like {@link read} followed by {@link write}, with no other operation on the key in between. */
  async update<R>(store: Store, key: string, read: () => Promise<R>, write: (found: R) => Promise<void>) {
    return this.#afterClears(async () => {
      if (!this.#isConsistent) return write(await read())

      await this.#acquire(key, 'exclusive')
      try {
        await store.catchUp()
        return write(await read())
      } finally {
        this.#release(key)
      }
    })
  }

  /** Clears `values` after all earlier operations. Later writes and consistent reads wait until it has settled. */
  clear(store: Store, values: Values): Promise<void> {
    return this.#hold(ALL_KEYS, 'exclusive', async () => {
      await this.#catchUpOnAll(store)
      await values.clear()
    })
  }

  /** Resolves when the local copy of all keys is up to date. */
  async beforeScan(store: Store): Promise<void> {
    if (this.#isConsistent) await this.#afterClears(() => this.#catchUpOnAll(store))
  }

  async #catchUpOnAll(store: Store): Promise<void> {
    const keys = [...this.#locks.keys()].filter((key) => key !== ALL_KEYS)
    await Promise.all(keys.map((key) => this.#start(key, 'exclusive', async () => {})))
    if (this.#isConsistent) await store.catchUp()
  }

  #afterClears<T>(work: () => Promise<T>): Promise<T> {
    return this.#start(ALL_KEYS, 'shared', work)
  }

  /** Starts `work` in its turn, and releases the lock without waiting for the result. */
  #start<T>(key: string, mode: Mode, work: () => Promise<T>): Promise<T> {
    if (!this.#locks.has(key)) return work()

    return Promise.resolve(this.#acquire(key, mode)).then(() => {
      try {
        return work()
      } finally {
        this.#release(key)
      }
    })
  }

  /** Starts `work` in its turn, and holds the lock until it has settled. */
  async #hold<T>(key: string, mode: Mode, work: () => Promise<T>): Promise<T> {
    const waiting = this.#acquire(key, mode)
    try {
      if (waiting !== undefined) await waiting
      return await work()
    } finally {
      this.#release(key)
    }
  }

  #acquire(key: string, mode: Mode): Promise<void> | undefined {
    const lock = getOrAdd(this.#locks, key, (): Lock => ({ mode, holders: 0, waiting: [] }))
    if (admits(lock, mode) && lock.waiting.length === 0) {
      lock.holders++
      return undefined
    }
    return new Promise((grant) => lock.waiting.push({ mode, grant }))
  }

  #release(key: string): void {
    const lock = this.#locks.get(key) as Lock
    lock.holders--

    for (let next = lock.waiting[0]; next !== undefined && admits(lock, next.mode); next = lock.waiting[0]) {
      lock.waiting.shift()
      lock.mode = next.mode
      lock.holders++
      next.grant()
    }
    if (lock.holders === 0) this.#locks.delete(key)
  }
}

function admits(lock: Lock, mode: Mode): boolean {
  return lock.holders === 0 || (lock.mode === 'shared' && mode === 'shared')
}
