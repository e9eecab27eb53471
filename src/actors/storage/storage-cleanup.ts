import {
  LAST_CHARACTER,
  RECORD_PREFIX,
  storageIdOf,
  storagePrefix,
  TRASH_PREFIX,
} from '../../store/engine/actor-keys.ts'
import type { KeyRange } from '../../store/engine/engine.ts'
import { rangeAfter } from '../api/key-order.ts'
import type { HostEnvironment } from '../runtime/environment.ts'

const DELETES_PER_BATCH = 200
/** After this time, a failed cleanup is retried, and other hosts take over from the responsible one. */
const RETRY_DELAY_MS = 10_000

/** Deletes the keys of deleted actors, one batch at a time. A marker outlasts its keys, so any host can resume. */
export class StorageCleanup {
  readonly #environment: HostEnvironment
  readonly #isResponsible: (address: string) => boolean
  /** The storage IDs that have a marker. */
  readonly #marked = new Set<string>()
  #queue = Promise.resolve()

  constructor(environment: HostEnvironment, isResponsible: (address: string) => boolean) {
    this.#environment = environment
    this.#isResponsible = isResponsible
  }

  /** Called when a marker has changed. `address` is undefined if it was deleted. */
  changed(storageId: string, address: unknown): void {
    if (typeof address !== 'string') return void this.#marked.delete(storageId)
    this.#marked.add(storageId)
    this.#schedule(storageId, address, this.#isResponsible(address) ? 0 : RETRY_DELAY_MS)
  }

  close(): void {
    this.#marked.clear()
  }

  #schedule(storageId: string, address: string, delay: number): void {
    this.#environment.clock.after(delay, () => {
      this.#queue = this.#queue
        .then(() => this.#clean(storageId, address))
        // The store reports why it cannot be written.
        .catch(() => this.#schedule(storageId, address, RETRY_DELAY_MS))
    })
  }

  async #clean(storageId: string, address: string): Promise<void> {
    const { range, read, submit } = this.#environment
    const marker = this.#marked.has(storageId) ? await read(TRASH_PREFIX + storageId) : undefined
    if (marker === undefined) return

    // After a partition, the record of a side that has not deleted the actor may have won.
    const isInUse = async () => storageIdOf(await read(RECORD_PREFIX + address)) === storageId
    const start = storagePrefix(storageId)
    let rest: KeyRange = { start, end: start + LAST_CHARACTER, reverse: true, limit: DELETES_PER_BATCH }
    while (!(await isInUse())) {
      const keys = (await range(rest)).map(([key]) => key)
      if (keys.length === 0) break
      await submit(keys.map((key) => ({ kind: 'delete', key })))
      rest = rangeAfter(rest, keys.at(-1) as string, 0)
    }
    // A merge may have brought more keys, and renewed the marker.
    await submit([{ kind: 'delete', key: TRASH_PREFIX + storageId, expected: marker.version }])
  }
}
