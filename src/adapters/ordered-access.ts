import { getOrAdd } from '../base/maps.ts'
import type { Store, StoreOptions } from '../store/index.ts'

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

    await this.#acquire(key, 'shared')
    try {
      await store.catchUp()
      return await read()
    } finally {
      this.#release(key)
    }
  }

  /** Calls `write` after earlier operations on the key. Later operations do not wait for its acknowledgment. */
  async write<T>(key: string, write: () => Promise<T>): Promise<T> {
    if (!this.#locks.has(key)) return write()

    await this.#acquire(key, 'exclusive')
    try {
      return write()
    } finally {
      this.#release(key)
    }
  }

  /** Like {@link write}, for a write that may take several attempts. Later operations wait until it has settled. */
  async writeExclusively(key: string, write: () => Promise<void>): Promise<void> {
    const waiting = this.#acquire(key, 'exclusive')
    try {
      if (waiting !== undefined) await waiting
      await write()
    } finally {
      this.#release(key)
    }
  }

  /** Like {@link read} followed by {@link write}, with no other operation on the key in between. */
  async update<R>(store: Store, key: string, read: () => Promise<R>, write: (found: R) => Promise<void>) {
    if (!this.#isConsistent) return write(await read())

    await this.#acquire(key, 'exclusive')
    try {
      await store.catchUp()
      return write(await read())
    } finally {
      this.#release(key)
    }
  }

  /** Resolves when the local copy of all keys is up to date. */
  async beforeScan(store: Store): Promise<void> {
    if (!this.#isConsistent) return

    await Promise.all(Array.from(this.#locks.keys(), (key) => this.write(key, async () => {})))
    await store.catchUp()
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
