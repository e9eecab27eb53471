import type { TermProgress, Version } from '../../../../store/engine/version.ts'
import { compareTerms } from '../../../../store/engine/version.ts'
import { VersionVector } from '../log/log.ts'

const MAX_TOMBSTONES = 100_000

/** Tombstones are dropped in batches, because finding the first key of a large map is slow after many deletions. */
const TOMBSTONE_DROP_BATCH = 10_000

export interface Tombstone {
  readonly version: Version
  /** Whether a client asked for the deletion. If a merge removed the key, it may just have expired on the other side. */
  readonly isRequested: boolean
  /** Whether a conflict event has reported that a merge discarded the deletion. */
  isReported: boolean
}

/**
 * The latest deletion of each key. If one side of a partition deletes a key and the other writes it, only a tombstone
 * reveals the conflict. The value survives the merge, unless the larger side has requested the deletion.
 *
 * A tombstone stays when its key is written again: after the new value expires, nothing else shows that an earlier
 * value was deleted.
 */
export class Tombstones {
  readonly #byKey = new Map<string, Tombstone>()

  add(key: string, version: Version, isRequested: boolean): void {
    this.#byKey.delete(key)
    this.#byKey.set(key, { version, isRequested, isReported: false })
    if (this.#byKey.size <= MAX_TOMBSTONES) return
    let left = TOMBSTONE_DROP_BATCH
    for (const oldest of this.#byKey.keys()) {
      if (left-- === 0) return
      this.#byKey.delete(oldest)
    }
  }

  get(key: string): Tombstone | undefined {
    return this.#byKey.get(key)
  }

  entries(): IterableIterator<[string, Tombstone]> {
    return this.#byKey.entries()
  }
}

/** Maximum number of vectors in a {@link MergeHistory}. The oldest is dropped first. */
const MAX_VECTORS = 32

/**
 * The version vector of each side of a past partition. They show whether a value was written after a deletion or
 * concurrently with it. A node needs them even if its own state was never merged: once another node from the same side
 * has been merged, the leader's version vector covers the deletion, so the leader accepts this node without a merge.
 *
 * For example, `b` and `c` delete a key while `a` writes it on the other side, and the write survives when `b` is merged.
 * When `c` joins, it only sees that the key is back, as it would after an ordinary later write. The vector of `a`'s side
 * covers the write but not the deletion, which tells `c` that this was a conflict.
 *
 * A node that has seen two concurrent writes must be able to show that, whichever way they arrived. So it records its
 * own vector before a merge or a snapshot, and its peers need not send it the vectors that its own covers.
 */
export class MergeHistory {
  readonly #vectors: VersionVector[] = []

  add(components: readonly TermProgress[]): void {
    if (components.length === 0) return
    const added = VersionVector.of(components)
    if (this.#vectors.some((known) => known.equals(added))) return
    this.#vectors.push(added)
    if (this.#vectors.length > MAX_VECTORS) this.#vectors.shift()
  }

  /** Whether some side had seen the write but not the deletion. */
  isConflict(write: Version, deletion: Version): boolean {
    return this.#vectors.some((vector) => vector.covers(write) && !vector.covers(deletion))
  }

  /** Whether some side went on to another term without the write. */
  wasBypassed(write: Version): boolean {
    const isRival = (term: TermProgress): boolean => term.epoch >= write.epoch && compareTerms(term, write) !== 0
    return this.#vectors.some((vector) => !vector.covers(write) && vector.copy().some(isRival))
  }

  /** Returns the vectors that contain writes not covered by `components`. */
  beyond(components: readonly TermProgress[]): TermProgress[][] {
    const known = VersionVector.of(components)
    return this.#vectors.map((vector) => vector.copy()).filter((vector) => !known.coversAll(vector))
  }
}
