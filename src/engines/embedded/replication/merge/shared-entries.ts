import { isTaskKey } from '../../../../store/engine/actor-keys.ts'
import { serviceHeadKey } from '../../../../store/engine/service-keys.ts'
import type { Differences } from '../log/comparison.ts'
import type { MergeEntry, MergePart } from '../log/messages.ts'
import type { Snapshot } from '../log/snapshot.ts'
import { isAlwaysUploaded } from './state-upload.ts'

/**
 * The entries that a joining node leaves out of its upload, because a comparison has shown that the leader had them
 * too. They tell a merge exactly what the full upload would have.
 */
export class SharedEntries {
  readonly #snapshot: Snapshot
  readonly #differences: Differences

  /**
   * @param snapshot the leader's table when the comparison began. It must stay open until the merge ends
   * @param differences the entries of that snapshot that the joining node lacks
   */
  constructor(snapshot: Snapshot, differences: Differences) {
    this.#snapshot = snapshot
    this.#differences = differences
  }

  has(key: string): boolean {
    return !this.#differences.has(key) && this.#snapshot.has(key)
  }

  /** Like {@link SharedEntries.has}, for a key that is in the leader's table. It saves a lookup in that large map. */
  hasExisting(key: string): boolean {
    return this.#snapshot.hasChanged(key) ? this.has(key) : !this.#differences.has(key)
  }

  /**
   * Visits up to `limit` more entries, and returns those that the merge must see as the full upload lists them: the
   * entries of services and tasks, which the merge may restore, and those that the leader has changed since. For the
   * rest, {@link SharedEntries.has} is enough.
   *
   * @returns undefined once all entries have been visited
   */
  nextPart(limit: number): Pick<MergePart, 'entries' | 'last'> | undefined {
    if (this.#snapshot.done) return undefined

    const entries: MergeEntry[] = []
    for (const entry of this.#snapshot.next(limit, Number.POSITIVE_INFINITY)) {
      const { key, version, origin } = entry
      const isNeeded = serviceHeadKey(key) !== undefined || isTaskKey(key) || this.#snapshot.hasChanged(key)
      if (!isNeeded || this.#differences.has(key)) continue
      // A stored entry copies its bytes only if the merge reads them.
      entries.push(isAlwaysUploaded(key) ? entry : { key, version, bytes: undefined, ...entry.lifetime, origin })
    }
    return { entries, last: undefined }
  }
}
