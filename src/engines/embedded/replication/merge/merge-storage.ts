import { getOrAdd } from '../../../../base/maps.ts'
import { isConnectionKey, isTaskKey, markOutdated, storageIdOfKey } from '../../../../store/engine/actor-keys.ts'
import type { MergedWrite } from '../log/log.ts'
import type { MergeEntry } from '../log/messages.ts'
import type { Table } from '../log/table.ts'

/**
 * What the losing side has done to the application's keys in the winner's storage.
 *
 * - `closed`: at most, it has run `onClose` for sockets that it could not reach. That is undone.
 * - `deleted`: it has deleted the actor, or moved its keys to another storage. That is undone too.
 * - `written`: it may have acknowledged writes, which stay. The effects of its `onClose` hooks stay with them, so the
 *   connections that it lacks are marked as outdated, and their clients reconnect.
 */
export type LosingChange = 'closed' | 'deleted' | 'written'

/**
 * The storage keys that follow their actor's record in a merge. They are held back until the conflicts are known.
 *
 * Connections belong with the state, which has seen their `onConnect` and not their `onClose`. So if an actor's records
 * conflict, it keeps exactly the winner's connections. For its other keys, see {@link LosingChange}.
 */
export class StorageMerge {
  readonly #table: Table
  /** By storage ID and key. An entry is undefined if only the leader has the key. */
  readonly #held = new Map<string | undefined, Map<string, MergeEntry | undefined>>()
  /** The IDs of the storage whose records may conflict. Of other storage, only the connections are held back. */
  readonly #watched = new Set<string | undefined>()
  readonly #decided = new Set<string>()

  constructor(table: Table) {
    this.#table = table
  }

  /** Whether all keys have been decided or released. */
  get isDone(): boolean {
    return this.#held.size === 0
  }

  watch(storageId: string | undefined): void {
    if (storageId !== undefined) this.#watched.add(storageId)
  }

  /** Takes over the joining node's entry, or its lack of one, and returns true, if the key may follow a record. */
  hold(key: string, theirs: MergeEntry | undefined): boolean {
    const storageId = storageIdOfKey(key)
    if (!isConnectionKey(key) && !this.#watched.has(storageId)) return false
    getOrAdd(this.#held, storageId, () => new Map()).set(key, theirs)
    return true
  }

  followsRecord(key: string): boolean {
    return this.#decided.has(key)
  }

  /**
   * Returns the writes for the keys that follow the winner. They have no origin, so that other nodes of the losing side
   * do not take a restored key for one that they have deleted.
   *
   * @param withTasks whether the actor keeps exactly the winner's tasks
   */
  decide(
    storageId: string | undefined,
    winner: 'own' | 'theirs',
    withTasks = false,
    change?: LosingChange,
  ): MergedWrite[] {
    const held = this.#held.get(storageId)
    const pairs = Array.from(held ?? [], ([key, theirs]) => {
      const own = this.#table.read(key)
      return winner === 'own' ? { key, kept: own, lost: theirs } : { key, kept: theirs, lost: own }
    })
    const hasClosed = pairs.some(({ key, lost }) => lost === undefined && isConnectionKey(key))
    const isUndone = change === 'deleted' || (change === 'closed' && hasClosed)

    const writes: MergedWrite[] = []
    for (const { key, kept, lost } of pairs) {
      if (!isConnectionKey(key) && !isUndone && !(withTasks && isTaskKey(key))) continue
      held?.delete(key)
      this.#decided.add(key)
      if (kept !== undefined && lost?.version.equals(kept.version)) continue

      const isOutdated = isConnectionKey(key) && lost === undefined && change === 'written'
      const bytes = kept?.bytes && isOutdated ? markOutdated(kept.bytes) : kept?.bytes
      writes.push({ key, bytes, staleAt: undefined, expiresAt: undefined, origin: undefined })
    }
    return writes
  }

  /** Gives back some of the undecided entries, which merge like other keys. */
  *release(limit: number): Generator<MergeEntry, void, undefined> {
    let left = limit
    for (const [storageId, entries] of this.#held) {
      for (const [key, entry] of entries) {
        if (left-- === 0) return
        entries.delete(key)
        if (entry !== undefined) yield entry
      }
      this.#held.delete(storageId)
    }
  }
}
