import { STORAGE_PREFIX } from '../../../../store/engine/actor-keys.ts'
import { isReservedKey } from '../../../../store/engine/namespace-keys.ts'
import { SERVICE_PREFIX } from '../../../../store/engine/service-keys.ts'
import type { StoredEntry } from '../../../../store/engine/stored-entry.ts'
import type { Version } from '../../../../store/engine/version.ts'
import type { Differences } from '../log/comparison.ts'
import { NO_VERSION, VersionVector } from '../log/log.ts'
import type { MergeEntry, MergePart, MergeRequest } from '../log/messages.ts'
import { sideSize } from '../log/side-size.ts'
import type { Table } from '../log/table.ts'
import { replacementEntries } from './applied-requests.ts'
import type { Tombstones } from './merge-history.ts'

/** Maximum number of entries sent per part, and of keys compared per turn. */
export const MERGE_BATCH_ENTRIES = 4096
/** Maximum size of the keys and values in one part. */
const MAX_PART_BYTES = 256 * 1024
/** A higher limit for the last part, which should not be split. */
const MAX_LAST_PART_BYTES = 8 * 1024 * 1024
/** Maximum number of parts that the leader has not acknowledged yet. */
const MAX_PARTS_IN_FLIGHT = 4
/**
 * The key of the entries that report a deletion. Their value is the deleted key in UTF-8, and their origin is the version
 * of the deletion. Every vector covers their own version, so a merge never stores them, even on 0.7.0.
 */
export const DELETED_KEY = '\0deleted'

/** Whether a merge needs the key's value even if the leader has seen that version, and may have replaced it since. */
export function isAlwaysUploaded(key: string): boolean {
  return key.startsWith(SERVICE_PREFIX) || key.startsWith(STORAGE_PREFIX)
}

/**
 * Uploads this node's table to the leader for a merge. The table does not change during the upload, because the node is
 * not following any leader.
 */
export class StateUpload {
  readonly joinId: number
  /** The leader's version vector. Values that it covers are not sent. */
  readonly known: VersionVector
  readonly #table: Table
  readonly #batchSize: number
  #unsent: Iterator<readonly [string, StoredEntry]>
  /**
   * The versions written by requests that clients may still resend. Undefined once only those values are left to send.
   */
  #outcomes: Set<string> | undefined
  /** The values with those versions. They are sent last, together with the sessions. */
  readonly #recent: (readonly [string, StoredEntry])[] = []
  /** The deletions that the leader has not seen. They are sent first. */
  readonly #deletions: (readonly [string, Version])[] = []
  #nextPart = 0
  #acknowledgedPart = -1
  #done = false

  /** @param differences if given, the leader knows all other entries from a comparison */
  constructor(
    table: Table,
    { joinId, vector }: MergeRequest,
    batchSize = MERGE_BATCH_ENTRIES,
    differences?: Differences,
    tombstones?: Tombstones,
  ) {
    this.joinId = joinId
    this.#batchSize = batchSize
    this.#table = table
    this.known = VersionVector.of(vector)
    this.#unsent = (differences ?? table).entries()
    this.#outcomes = new Set(
      table.sessions().flatMap(({ outcomes }) => outcomes.map(([, { version }]) => `${version}`)),
    )

    // A lone node is never the larger side, so its deletions cannot win.
    if (tombstones === undefined || sideSize((key) => table.read(key)?.origin, this.known) === undefined) return
    for (const [key, { isRequested, version }] of tombstones.entries()) {
      if (isRequested && !isReservedKey(key) && !this.known.covers(version)) this.#deletions.push([key, version])
    }
  }

  /** The leader has received all parts up to this one. */
  partReceived(index: number): void {
    if (index < this.#nextPart) this.#acknowledgedPart = Math.max(this.#acknowledgedPart, index)
  }

  /** Yields the parts to send now. */
  *nextParts(): Generator<MergePart, void, undefined> {
    while (!this.#done && this.#nextPart - this.#acknowledgedPart <= MAX_PARTS_IN_FLIGHT) {
      const entries = this.#nextEntries()
      const last = this.#done ? { vector: this.#table.vector.copy(), sessions: this.#table.sessions() } : undefined
      for (const entry of replacementEntries(last?.sessions ?? [], this.known)) entries.push(entry)
      yield { kind: 'merge-part', joinId: this.joinId, index: this.#nextPart++, entries, last }
    }
  }

  #nextEntries(): MergeEntry[] {
    const entries: MergeEntry[] = []
    const [maxEntries, size] =
      this.#outcomes === undefined ? [Number.POSITIVE_INFINITY, MAX_LAST_PART_BYTES] : [this.#batchSize, MAX_PART_BYTES]
    for (let room = size; entries.length < maxEntries && room > 0; ) {
      const deletion = this.#deletions.pop()
      if (deletion !== undefined) {
        const [bytes, origin] = [Buffer.from(deletion[0]), deletion[1]]
        room -= bytes.length
        entries.push({ key: DELETED_KEY, version: NO_VERSION, bytes, staleAt: undefined, expiresAt: undefined, origin })
        continue
      }

      const next = this.#unsent.next()
      if (next.done) {
        if (this.#outcomes === undefined) this.#done = true
        this.#outcomes = undefined
        this.#unsent = this.#recent.values()
        break
      }
      const [key, entry] = next.value
      const { version, lifetime, origin } = entry
      if (this.#outcomes?.has(`${origin}`)) {
        this.#recent.push(next.value)
        continue
      }

      const bytes = !this.known.covers(version) || isAlwaysUploaded(key) ? entry.bytes : undefined
      room -= key.length + (bytes?.length ?? 0)
      entries.push({ key, version, bytes, ...lifetime, origin })
    }

    return entries
  }
}
