// Finishes what 1.x has left undone. When its merge discarded an actor's record, it left a marker for that record's
// storage. The hosts move those keys into the surviving actor's storage, where they never replace a key.
//
// Every host does this, so that no single failure prevents it. Each step is a compare-and-set on the record, which makes
// the hosts' attempts idempotent and fences any live instance. A marker lasts until the last key has moved, so any host
// can resume, and no host starts the actor in the meantime.
import { hasCode } from '../../base/errors.ts'
import { pause } from '../../base/wait.ts'
import {
  LAST_CHARACTER,
  MERGE_PREFIX,
  RECORD_PREFIX,
  storagePrefix,
  TRASH_PREFIX,
} from '../../store/engine/actor-keys.ts'
import type { Delete, Put } from '../../store/engine/engine.ts'
import { verbatim } from '../../store/engine/value-snapshot.ts'
import { hasData, newStorageId, parseRecord, recordWrite, valueBytes } from '../records/record-format.ts'
import type { HostEnvironment } from '../runtime/environment.ts'
import type { ActorProblems } from '../runtime/problems.ts'

const MOVES_PER_BATCH = 200
const MAX_BATCH_BYTES = 1024 * 1024
/** After a lost compare-and-set, this host's copy needs a moment to show the winner's write. */
const RACE_DELAY_MS = 20
const RETRY_DELAY_MS = 1000

interface MovingHost {
  readonly environment: Pick<HostEnvironment, 'clock' | 'range' | 'read' | 'submit'>
  readonly problems: Pick<ActorProblems, 'failed'>
  evict(address: string): void
  /** Keeps the actor from starting until `repair` has resolved. */
  holdBack(address: string, repair: Promise<void>): void
}

/** Moves the keys of marked storage. */
export class StorageMoves {
  readonly #host: MovingHost
  readonly #closing: AbortSignal
  /** The storage IDs whose keys this host is moving. */
  readonly #moving = new Set<string>()

  constructor(host: MovingHost, closing: AbortSignal) {
    this.#host = host
    this.#closing = closing
  }

  /** Called when a marker has changed. `address` is undefined if it was deleted. */
  changed(storageId: string, address: unknown): void {
    if (typeof address !== 'string' || this.#moving.has(storageId)) return
    this.#moving.add(storageId)
    this.#host.holdBack(address, this.#move(address, storageId))
    // The store's listeners must not run an actor's code.
    void Promise.resolve().then(() => this.#host.evict(address))
  }

  async #move(address: string, source: string): Promise<void> {
    const { clock } = this.#host.environment
    while (!this.#closing.aborted) {
      try {
        if (!(await this.#moveBatch(address, source))) break
      } catch (error) {
        const isRace = hasCode(error, 'ERR_VERSION')
        if (!isRace && !this.#closing.aborted) this.#host.problems.failed(address, 'merging its storage', error)
        await pause(isRace ? RACE_DELAY_MS : RETRY_DELAY_MS, clock, this.#closing).catch(() => {})
      }
    }
    this.#moving.delete(source)
  }

  /** Returns whether there may be more keys. */
  async #moveBatch(address: string, source: string): Promise<boolean> {
    const { range, read, submit } = this.#host.environment
    // The marker is read first, so that its version vouches for all later reads.
    const marker = await read(MERGE_PREFIX + source)
    if (marker === undefined) return false

    const entry = await read(RECORD_PREFIX + address)
    const record = parseRecord(address, entry)
    const start = storagePrefix(source)
    // Without data, the actor was deleted on a host that did not know of the marker.
    const isDeleted = !hasData(record)
    const page =
      isDeleted || record.storageId === source
        ? []
        : await range({ start, end: start + LAST_CHARACTER, reverse: false, limit: MOVES_PER_BATCH })
    if (page.length === 0) {
      const trash: Put[] = isDeleted ? [{ kind: 'put', key: TRASH_PREFIX + source, value: address }] : []
      await submit([{ kind: 'delete', key: MERGE_PREFIX + source, expected: marker.version }, ...trash])
      return true
    }

    const storageId = record.storageId ?? newStorageId()
    const moved = { ...record, owner: null, storageId }
    const writes: (Put | Delete)[] = [recordWrite(address, moved, record.replies, entry?.version)]
    let bytes = 0
    for (const [sourceKey, stored] of page) {
      const key = storagePrefix(storageId) + sourceKey.slice(start.length)
      if ((await read(key)) === undefined) writes.push({ kind: 'put', key, value: verbatim(valueBytes(stored)) })
      writes.push({ kind: 'delete', key: sourceKey })
      bytes += stored.bytes.length
      if (bytes >= MAX_BATCH_BYTES) break
    }
    await submit(writes)
    return true
  }
}
