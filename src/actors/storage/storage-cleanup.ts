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
const KEYS_PER_PAGE = 200
/** Pages share a write until it reaches either limit. A server's work to delete a value grows with the value's size. */
const KEYS_PER_WRITE = 200
const BYTES_PER_WRITE = 1024 * 1024
/** After this time, a failed cleanup is retried, and other hosts take over from the responsible one. */
const RETRY_DELAY_MS = 10_000

interface MarkedStorage {
  readonly storageId: string
  readonly address: string
}

interface Page extends MarkedStorage {
  readonly keys: readonly string[]
}

/** Deletes the keys of deleted actors, one batch at a time. A marker outlasts its keys, so any host can resume. */
export class StorageCleanup {
  readonly #environment: HostEnvironment
  readonly #isResponsible: (address: string) => boolean
  /** The storage IDs that have a marker. */
  readonly #marked = new Set<string>()
  #queue = Promise.resolve()
  /** The last batch in the queue, until it starts. */
  #openBatch: Map<string, MarkedStorage> | undefined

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
    this.#environment.clock.after(delay, () => {
      if (this.#openBatch === undefined || this.#openBatch.size >= ACTORS_PER_BATCH) this.#openBatch = this.#addBatch()
      this.#openBatch.set(storage.storageId, storage)
    })
  }

  #addBatch(): Map<string, MarkedStorage> {
    const batch = new Map<string, MarkedStorage>()
    this.#queue = this.#queue.then(() => {
      if (this.#openBatch === batch) this.#openBatch = undefined
      return this.#cleanOrRetry([...batch.values()])
    })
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

    const deletions = batch.flatMap(({ storageId }, i): Delete[] => {
      const marker = markers[i]
      return marker === undefined ? [] : [{ kind: 'delete', key: TRASH_PREFIX + storageId, expected: marker.version }]
    })
    if (deletions.length > 0) await submit(deletions)
  }

  /** Pages and records can be large, so they are read in turn. Concurrent reads would hold up the actors' requests. */
  async #deleteKeys(batch: readonly MarkedStorage[]): Promise<void> {
    const { range } = this.#environment
    const pages: Page[] = []
    let size = { keys: 0, bytes: 0 }

    for (const storage of batch) {
      const start = storagePrefix(storage.storageId)
      let rest: KeyRange = { start, end: start + LAST_CHARACTER, reverse: true, limit: KEYS_PER_PAGE }
      for (let entries = await range(rest); entries.length > 0; entries = await range(rest)) {
        const keys = entries.map(([key]) => key)
        pages.push({ ...storage, keys })
        rest = rangeAfter(rest, keys.at(-1) as string, 0)

        size.keys += keys.length
        for (const [, { bytes }] of entries) size.bytes += bytes.length
        if (size.keys < KEYS_PER_WRITE && size.bytes < BYTES_PER_WRITE) continue

        const deleted = await this.#deleteUnused(pages.splice(0))
        size = { keys: 0, bytes: 0 }
        const isInUse = deleted.at(-1)?.storageId !== storage.storageId
        if (isInUse) break
      }
    }
    await this.#deleteUnused(pages)
  }

  /** Returns the pages that it has deleted. */
  async #deleteUnused(pages: readonly Page[]): Promise<Page[]> {
    const { read, submit } = this.#environment
    const unused: Page[] = []
    for (const page of pages) {
      // A merge of 1.x, or an import, can have restored a record whose storage is marked.
      if (storageIdOf(await read(RECORD_PREFIX + page.address)) !== page.storageId) unused.push(page)
    }
    if (unused.length > 0) await submit(unused.flatMap(({ keys }) => keys.map((key) => ({ kind: 'delete', key }))))
    return unused
  }
}
