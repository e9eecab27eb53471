import { getOrAdd } from '../../base/maps.ts'
import type { Conflict, Put } from '../engine/engine.ts'
import { HEAD, isInternal, SERVICE_PREFIX, splitStateKey } from '../engine/service-keys.ts'
import { changeSetEntries, type StateChange, sealKey, TERM_HEADER_BYTES } from '../engine/set-aside.ts'
import type { Version } from '../engine/version.ts'
import type { StoreCore } from '../values/store-core.ts'

const BATCH_KEYS = 5000
const BATCH_BYTES = 1024 * 1024

/**
 * Sets aside the service changes that a leader running version 0.3.0 discarded during a merge. The node that held them
 * reports one conflict per change, followed by a conflict for the head key.
 */
export class DiscardedChanges {
  readonly #core: StoreCore
  readonly #failed: (service: string, error: unknown) => void
  readonly #changes = new Map<string, StateChange[]>()

  constructor(core: StoreCore, failed: (service: string, error: unknown) => void) {
    this.#core = core
    this.#failed = failed
  }

  /** Handles a conflict on a key that belongs to a service. */
  add({ key: storeKey, discarded }: Conflict): void {
    if (!storeKey.startsWith(SERVICE_PREFIX)) return
    const [service, key] = splitStateKey(storeKey)
    if (!isInternal(key)) getOrAdd(this.#changes, service, () => []).push({ key, bytes: discarded?.bytes })
    if (key !== HEAD || discarded === undefined) return

    const changes = this.#changes.get(service) ?? []
    this.#changes.delete(service)
    this.#store(service, discarded.version, changes).catch((error) => this.#failed(service, error))
  }

  async #store(service: string, head: Version, changes: readonly StateChange[]): Promise<void> {
    // An engine observer must not submit commands synchronously.
    await Promise.resolve()

    const seal = sealKey(service, head)
    let [writes, size]: [Put[], number] = [[], 0]
    for (const { key, bytes } of changeSetEntries(seal, changes)) {
      // A `Buffer` would be stored with a longer header than a change has.
      writes.push({ kind: 'put', key, value: new Uint8Array(bytes.subarray(TERM_HEADER_BYTES)) })
      size += bytes.length
      if (key !== seal && writes.length < BATCH_KEYS && size < BATCH_BYTES) continue

      await this.#core.engine.submit({ kind: 'batch', writes }, { timeout: Number.POSITIVE_INFINITY })
      writes = []
      size = 0
    }
  }
}
