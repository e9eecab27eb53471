import { getOrAdd } from '../../../base/maps.ts'
import { isConnectionKey, storageIdOfKey } from '../../../store/engine/actor-keys.ts'
import type { MergedWrite } from './log.ts'
import type { MergeEntry } from './messages.ts'
import type { Table } from './table.ts'

/**
 * The connections of actors in a merge. They are storage keys, but belong with the state, which has seen their
 * `onConnect` and not their `onClose`. So if an actor's records conflict, its connections become exactly those of the
 * side whose record is kept. They are held back until the conflicts are known.
 */
export class ConnectionMerge {
  readonly #table: Table
  /** By storage ID and key. An entry is undefined if only the leader has the key. */
  readonly #theirs = new Map<string, Map<string, MergeEntry | undefined>>()
  /** The IDs of the storage that conflicting records name. */
  readonly #contested = new Set<string | undefined>()

  constructor(table: Table) {
    this.#table = table
  }

  /** Takes over the joining node's entry, or its lack of one, and returns true, if the key is a connection. */
  hold(key: string, theirs: MergeEntry | undefined): boolean {
    if (!isConnectionKey(key)) return false
    getOrAdd(this.#theirs, storageIdOfKey(key) as string, () => new Map()).set(key, theirs)
    return true
  }

  contest(storageId: string | undefined): void {
    this.#contested.add(storageId)
  }

  followsRecord(key: string): boolean {
    return isConnectionKey(key) && this.#contested.has(storageIdOfKey(key))
  }

  /** Gives back the entries of actors without a conflict, which merge like other keys. */
  *release(): Generator<MergeEntry, void, undefined> {
    for (const [storageId, entries] of this.#theirs) {
      if (this.#contested.has(storageId)) continue
      this.#theirs.delete(storageId)
      for (const entry of entries.values()) if (entry !== undefined) yield entry
    }
  }

  /**
   * The writes that give a storage the connections of one side. They have no origin, so that other nodes of the losing
   * side do not take a restored connection for one that they have deleted.
   */
  *writesFor(storageId: string | undefined, kept: 'own' | 'theirs'): Generator<MergedWrite, void, undefined> {
    if (storageId === undefined) return
    for (const [key, theirs] of this.#theirs.get(storageId) ?? []) {
      const own = this.#table.read(key)
      if (theirs !== undefined && own?.version.equals(theirs.version)) continue

      const entry = kept === 'own' ? own : theirs
      // A 0.6.0 node does not upload a value that the leader has seen.
      if (entry !== undefined && entry.bytes === undefined) continue
      yield { key, bytes: entry?.bytes, staleAt: undefined, expiresAt: undefined, origin: undefined }
    }
    this.#theirs.delete(storageId)
  }
}
