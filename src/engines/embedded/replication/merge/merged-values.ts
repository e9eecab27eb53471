import { extractOwnerId, type StoredEntry } from '../../../../store/engine/stored-entry.ts'
import type { Discarded, MergedWrite, Operation } from '../log/log.ts'
import type { MergeEntry } from '../log/messages.ts'

/** Limits on one merge operation. The byte limit applies to values only. */
const MAX_OPERATION_WRITES = 1000
const MAX_OPERATION_BYTES = 1024 * 1024

/** The merge result for a batch of keys: their new state, and the values that were discarded. */
export class MergedValues {
  readonly discarded: Discarded[] = []
  readonly #writes: MergedWrite[] = []
  /** The writes that must be in the same operation as the write before them. */
  readonly #attached = new Set<MergedWrite | undefined>()

  /** Takes the other side's value. */
  take({ key, bytes, staleAt, expiresAt, origin }: MergeEntry, lost?: Discarded): void {
    this.#add({ key, bytes, staleAt, expiresAt, origin }, lost)
  }

  /** Keeps this side's value under a new version, because versions must also increase on the other side. */
  keep({ key, bytes, lifetime, origin }: StoredEntry, lost?: Discarded): void {
    this.#add({ key, bytes, ...lifetime, origin }, lost)
  }

  delete(key: string, lost?: Discarded): void {
    this.#add({ key, bytes: undefined, staleAt: undefined, expiresAt: undefined, origin: undefined }, lost)
  }

  write(writes: Iterable<MergedWrite>): void {
    for (const write of writes) this.#writes.push(write)
  }

  /** Drops the origin of the previous write, so that its value is new even to a side that has deleted the original. */
  renewLast(): void {
    this.#writes.push({ ...(this.#writes.pop() as MergedWrite), origin: undefined })
  }

  /** Adds writes that are applied atomically with the previous one. */
  attach(writes: readonly MergedWrite[]): void {
    for (const write of writes) this.#attached.add(write)
    this.#writes.push(...writes)
  }

  #add(write: MergedWrite, lost: Discarded | undefined): void {
    this.#writes.push(write)
    if (lost === undefined) return
    const { key, version, bytes } = lost
    this.discarded.push({ key, version, bytes })
  }

  *operations(): Generator<Operation, void, undefined> {
    const writes = this.#writes
    const lost = new Map(this.discarded.map((each) => [each.key, each]))
    for (let at = 0; at < writes.length; ) {
      const start = at
      let isEphemeral = false
      for (
        let bytes = 0;
        at < writes.length && at - start < MAX_OPERATION_WRITES && bytes < MAX_OPERATION_BYTES;
        at++
      ) {
        const write = writes[at] as MergedWrite
        bytes += (write.bytes?.length ?? 0) + (lost.get(write.key)?.bytes?.length ?? 0)
        isEphemeral = extractOwnerId(write.staleAt, write.expiresAt) !== undefined
        // Each ephemeral value needs a distinct version, because the version is its fencing token.
        if (isEphemeral) break
      }

      if (isEphemeral) at++
      while (this.#attached.has(writes[at])) at++
      const chunk = writes.slice(start, at)
      const conflicts = chunk.flatMap(({ key }) => lost.get(key) ?? [])
      yield { kind: 'merge', writes: chunk, discarded: conflicts, vector: [], sessions: [] }
    }
  }
}
