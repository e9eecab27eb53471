import {
  LAST_CHARACTER,
  RECORD_PREFIX,
  storageIdOf,
  storagePrefix,
  TRASH_PREFIX,
} from '../../store/engine/actor-keys.ts'
import type { Delete, KeyRange } from '../../store/engine/engine.ts'
import { rangeAfter } from '../api/key-order.ts'
import type { HostEnvironment } from '../runtime/environment.ts'

const ACTORS_PER_BATCH = 250
/** Limits on the keys in one write, in total and for one actor. */
const DELETES_PER_WRITE = 2000
const DELETES_PER_ACTOR = 200
/** After this time, a failed cleanup is retried, and other hosts take over from the responsible one. */
const RETRY_DELAY_MS = 10_000
/** How long the cleanup yields to further deletions. This bounds the backlog, and ends before other hosts take over. */
const MAX_YIELD_MS = RETRY_DELAY_MS / 2

interface MarkedStorage {
  readonly storageId: string
  readonly address: string
}

/** Deletes the keys of deleted actors, one batch at a time. A marker outlasts its keys, so any host can resume. */
export class StorageCleanup {
  readonly #environment: HostEnvironment
  readonly #isResponsible: (address: string) => boolean
  /** The storage IDs that have a marker. */
  readonly #marked = new Set<string>()
  /** By storage ID, oldest first. */
  readonly #backlog = new Map<string, MarkedStorage & { readonly queuedAt: number }>()
  #isDraining = false

  constructor(environment: HostEnvironment, isResponsible: (address: string) => boolean) {
    this.#environment = environment
    this.#isResponsible = isResponsible
  }

  /** Called when a marker has changed. `address` is undefined if it was deleted. */
  changed(storageId: string, address: unknown): void {
    if (typeof address !== 'string') return void this.#marked.delete(storageId)
    this.#marked.add(storageId)
    this.#schedule({ storageId, address }, this.#isResponsible(address) ? 0 : RETRY_DELAY_MS)
  }

  close(): void {
    this.#marked.clear()
  }

  #schedule(storage: MarkedStorage, delay: number): void {
    const { clock } = this.#environment
    clock.after(delay, () => {
      if (this.#backlog.has(storage.storageId)) return
      this.#backlog.set(storage.storageId, { ...storage, queuedAt: clock.now() })
      if (!this.#isDraining) void this.#drain()
    })
  }

  /**
   * Full batches would slow down a mass deletion, which callers wait for, and a pause would let steady deletions fill
   * the store. So the cleanup never pauses, but takes one actor at a time while more are arriving.
   */
  async #drain(): Promise<void> {
    this.#isDraining = true
    let hasGrown = false
    for (const oldest of this.#backlog.values()) {
      const isYielding = hasGrown && this.#environment.clock.now() - oldest.queuedAt < MAX_YIELD_MS
      const batch = this.#take(isYielding ? 1 : ACTORS_PER_BATCH)
      const remaining = this.#backlog.size
      await this.#cleanOrRetry(batch)
      hasGrown = this.#backlog.size > remaining
    }
    this.#isDraining = false
  }

  #take(count: number): MarkedStorage[] {
    const batch: MarkedStorage[] = []
    for (const storage of this.#backlog.values()) {
      this.#backlog.delete(storage.storageId)
      if (batch.push(storage) === count) break
    }
    return batch
  }

  /** One actor can fail a whole batch, as when another host has removed its marker, so a failed batch is bisected. */
  async #cleanOrRetry(batch: readonly MarkedStorage[]): Promise<void> {
    try {
      await this.#clean(batch.filter(({ storageId }) => this.#marked.has(storageId)))
    } catch {
      // The store reports why it cannot be written.
      if (batch.length === 1) return this.#schedule(batch[0] as MarkedStorage, RETRY_DELAY_MS)
      const half = batch.length >> 1
      await this.#cleanOrRetry(batch.slice(0, half))
      await this.#cleanOrRetry(batch.slice(half))
    }
  }

  async #clean(batch: readonly MarkedStorage[]): Promise<void> {
    const { read, submit } = this.#environment
    const markers = await Promise.all(batch.map(({ storageId }) => read(TRASH_PREFIX + storageId)))
    await this.#deleteKeys(batch.filter((_, i) => markers[i] !== undefined))

    // A merge may have brought more keys, and renewed a marker.
    const deletions = batch.flatMap(({ storageId }, i): Delete[] => {
      const marker = markers[i]
      return marker === undefined ? [] : [{ kind: 'delete', key: TRASH_PREFIX + storageId, expected: marker.version }]
    })
    if (deletions.length > 0) await submit(deletions)
  }

  /** Each round reads a page of every storage, which a server engine does in one query, and deletes them in one write. */
  async #deleteKeys(batch: readonly MarkedStorage[]): Promise<void> {
    const { range, read, submit } = this.#environment
    const unread = new Map<MarkedStorage, KeyRange>()
    for (const storage of batch) {
      const start = storagePrefix(storage.storageId)
      unread.set(storage, { start, end: start + LAST_CHARACTER, reverse: true, limit: DELETES_PER_ACTOR })
    }

    while (unread.size > 0) {
      const limit = Math.min(DELETES_PER_ACTOR, Math.floor(DELETES_PER_WRITE / unread.size))
      const pages = await Promise.all(
        Array.from(unread, async ([storage, rest]) => {
          const keys = (await range({ ...rest, limit })).map(([key]) => key)
          return { storage, rest, keys }
        }),
      )
      const found = pages.filter(({ keys }) => keys.length > 0)
      // After a partition, the record of a side that has not deleted the actor may have won.
      const records = await Promise.all(found.map(({ storage }) => read(RECORD_PREFIX + storage.address)))
      const unused = found.filter(({ storage }, i) => storageIdOf(records[i]) !== storage.storageId)

      unread.clear()
      for (const { storage, rest, keys } of unused) unread.set(storage, rangeAfter(rest, keys.at(-1) as string, 0))
      if (unused.length > 0) await submit(unused.flatMap(({ keys }) => keys.map((key) => ({ kind: 'delete', key }))))
    }
  }
}
