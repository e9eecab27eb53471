import { asBuffer } from '../../../../base/layout.ts'
import { getOrAdd } from '../../../../base/maps.ts'
import { isIntegerTag } from '../../../../erlang/term/decoder.ts'
import { isReservedKey } from '../../../../store/engine/namespace-keys.ts'
import { serviceHeadKey } from '../../../../store/engine/service-keys.ts'
import type { StoredEntry } from '../../../../store/engine/stored-entry.ts'
import type { Version } from '../../../../store/engine/version.ts'
import { type Discarded, type Operation, type SessionState, VersionVector } from '../log/log.ts'
import type { Join, MergeEntry, MergePart } from '../log/messages.ts'
import { isSizeKey, sideSize, sizeRecord } from '../log/side-size.ts'
import type { Table } from '../log/table.ts'
import { AppliedRequests } from './applied-requests.ts'
import { type ActorConflict, ActorMerge } from './merge-actors.ts'
import type { Tombstones } from './merge-history.ts'
import { type MergeSteps, mergeServices } from './merge-service.ts'
import { MergedValues } from './merged-values.ts'
import type { SharedEntries } from './shared-entries.ts'
import { DELETED_KEY, MERGE_BATCH_ENTRIES } from './state-upload.ts'

/**
 * Merges another node's state into the leader's table after a partition, in a store without members.
 *
 * The merge compares version vectors instead of replaying logs, because logs are trimmed and a partition can last
 * arbitrarily long. It runs in batches while the leader keeps serving, but starts only when all parts have arrived. An
 * abandoned merge would leave values that this side's vector does not cover: a write that replaces one of them would
 * later look concurrent with it, and could lose against it.
 *
 * Invariants:
 *
 * - If only one side has seen the other's value, that side has overwritten or deleted it, and its state wins. If
 *   neither has, the writes are concurrent: the larger side's value wins (see `log/side-size.ts`), or else the leader's.
 *   A deletion wins only if the larger side has requested it. The loser is reported as a conflict.
 * - Versions must also increase on the other side, so values are rewritten with new versions. Each keeps its *origin*,
 *   the version of the original write. Judged by its new version alone, a value would look new to a side that has
 *   already deleted it. For example, sides A and C have a value, and B's leader rewrites it when A joins. C deletes the
 *   value, and joins later. C has never seen the new version, so only the origin shows that this is the value it deleted.
 * - A resent request does not override later writes. A client that loses its leader resends unanswered requests to the
 *   next leader, so both sides may apply the same write under different versions. The client sessions reveal this. If one
 *   side has finished the request and no longer has the key, the other side's copy is dropped, whichever side leads,
 *   unless it may be all that is left of an earlier write: see {@link AppliedRequests.isUndone}.
 * - Services and actors have their own rules: see `merge-service.ts` and `merge-actors.ts`.
 *
 * The caller must apply the returned operations to the table before the next call.
 */
export class Merge {
  readonly peer: string
  readonly joinId: number
  /** The highest term number that the other side knows. */
  readonly highestTerm: number
  lastContact: number
  /** The entries that the other side's parts omit. Undefined if they list every key. */
  shared: SharedEntries | undefined
  readonly #table: Table
  readonly #tombstones: Tombstones
  /** The other side's version vector. */
  readonly #theirs: VersionVector
  readonly #trusts: (key: string) => boolean
  readonly #batchSize: number
  /** The other side's keys, except for shared ones. The value is true if the merge added the key to this side. */
  readonly #theirKeys = new Map<string, boolean>()
  /** The entries of each service, by head key: see {@link serviceHeadKey}. */
  readonly #services = new Map<string, Map<string, MergeEntry>>()
  #serviceSteps: MergeSteps | undefined
  readonly #actors: ActorMerge
  /** Values whose versions do not show which side should win. */
  readonly #undecided: MergeEntry[] = []
  /** This side's sessions, before the other side's were merged in. */
  #ownSessions: readonly SessionState[] = []
  #ownRequests: AppliedRequests | undefined
  /** Known once all parts have arrived. */
  #theirRequests = new AppliedRequests([], new VersionVector())
  /** The parts that have arrived but have not been merged. */
  readonly #parts: MergePart[] = []
  #nextPart = 0
  /** The origins of the other side's size records, by key. */
  readonly #theirSizes = new Map<string, Version>()
  /** The versions of the deletions that the other side's clients have requested, and this side has not seen. */
  readonly #theirDeletions = new Map<string, Version>()
  /** Known once all parts have been merged. Undefined if the sides are equal in size, or unrelated. */
  #larger: 'own' | 'theirs' | undefined
  /** This side's last entry when all parts had arrived. */
  #completedAt: Version | undefined
  /** Conflicts are resolved, and the operations returned so far include the other side's client sessions. */
  #isDecided = false
  #last: MergePart['last']
  #uncompared: Iterator<readonly [string, StoredEntry]> | undefined

  /** @param trusts whether to accept the other side's state for a key */
  constructor(
    peer: string,
    join: Join,
    table: Table,
    tombstones: Tombstones,
    trusts: (key: string) => boolean,
    now: number,
    batchSize = MERGE_BATCH_ENTRIES,
  ) {
    this.peer = peer
    this.joinId = join.joinId
    this.lastContact = now
    this.#table = table
    this.#tombstones = tombstones
    this.#theirs = VersionVector.of(join.vector)
    this.#trusts = trusts
    this.#batchSize = batchSize
    this.#actors = new ActorMerge(table, this.#theirs, { has: (key) => this.#hasKeyThere(key) })
    this.highestTerm = this.#theirs.highest
  }

  contacted(now: number): void {
    this.lastContact = now
  }

  /** Whether all parts have arrived. {@link Merge.finish} does the rest. */
  get isComplete(): boolean {
    return this.#completedAt !== undefined
  }

  /** The other side's values are written, but the client sessions that identify them have not been merged yet. */
  get isResolvingConflicts(): boolean {
    return this.#uncompared !== undefined && !this.#isDecided
  }

  /** Queues a part. Returns false if it is out of sequence. */
  add(part: MergePart): boolean {
    if (part.index !== this.#nextPart || this.isComplete) return false
    this.#nextPart++
    this.#parts.push(part)
    for (const entry of part.entries) {
      const { key, bytes, origin } = entry
      if (isSizeKey(key)) this.#theirSizes.set(key, origin)
      else if (key === DELETED_KEY && bytes !== undefined) this.#theirDeletions.set(asBuffer(bytes).toString(), origin)
      else this.#actors.preview(entry)
    }
    if (part.last === undefined) return true

    this.#completedAt = this.#table.lastApplied
    this.#theirRequests = new AppliedRequests(part.last.sessions, this.#theirs, part.entries)
    return true
  }

  /** Finds the larger side. If that is the other one, this side adopts its record, for a merge with a third side. */
  #compareSizes(): Operation[] {
    const { vector } = this.#table
    // Nodes that started empty were never part of this cluster, so their number means nothing.
    if (!this.#theirs.copy().some((term) => vector.covers({ ...term, sequence: 1 }))) return []

    const own = sideSize((key) => this.#table.read(key)?.origin, this.#theirs)
    const theirs = sideSize((key) => this.#theirSizes.get(key), vector)
    const lead = (own?.nodes ?? 1) - (theirs?.nodes ?? 1)
    if (lead !== 0) this.#larger = lead > 0 ? 'own' : 'theirs'
    return theirs !== undefined && lead < 0 ? [sizeRecord(theirs)] : []
  }

  #hasKeyThere(key: string): boolean {
    return this.#theirKeys.has(key) || this.shared?.has(key) === true
  }

  #mergePart(part: Pick<MergePart, 'entries' | 'last'>): Operation[] {
    const merged = new MergedValues()
    for (const entry of part.entries) {
      const head = serviceHeadKey(entry.key)
      if (head === undefined) {
        this.#theirKeys.set(entry.key, false)
        this.#actors.observe(entry)
        if (this.#trusts(entry.key) && !this.#actors.storage.hold(entry.key, entry)) this.#compare(entry, merged)
        continue
      }
      if (this.#trusts(head)) getOrAdd(this.#services, head, () => new Map()).set(entry.key, entry)
    }

    if (part.last === undefined) return [...merged.operations()]

    this.#last = part.last
    this.#ownSessions = this.#table.sessions()
    this.#uncompared = this.#table.entries()
    return [...this.#compareSizes(), ...merged.operations()]
  }

  #compare(entry: MergeEntry, merged: MergedValues): void {
    const { key, version, bytes, origin } = entry
    const { vector } = this.#table
    // This side has seen the version: it still has the value, or has since overwritten or deleted it.
    if (bytes === undefined || vector.covers(version)) return

    const isSeenHere = vector.covers(origin)
    const own = this.#table.read(key)
    if (own === undefined) {
      const deletion = this.#tombstones.get(key)?.version
      if (isSeenHere) return this.#actors.discard('theirs', key, entry)
      if (this.#actors.defer(entry)) return
      // A value that expired or was evicted leaves no tombstone, so the sessions are consulted too.
      const id = this.#theirRequests.requestOf(origin)
      const isResent = id !== undefined && this.#table.isOver(id.client, id.request)
      if (isResent || (deletion !== undefined && !this.#theirs.covers(deletion))) this.#undecided.push(entry)
      else {
        this.#theirKeys.set(key, true)
        merged.take(entry)
      }
      return
    }

    if (this.#theirs.covers(own.version)) return merged.take(entry)
    if (isSeenHere !== this.#theirs.covers(own.origin)) {
      // If only one side has seen the other's value, that side overwrote it, so there is no conflict.
      this.#actors.discard(isSeenHere ? 'theirs' : 'own', key, entry)
      return isSeenHere ? merged.keep(own) : merged.take(entry)
    }
    if (!this.#actors.defer(entry)) this.#undecided.push(entry)
  }

  /** Does one turn's work on the services, and adds the results to `operations`. Returns whether they are merged. */
  #mergeServices(operations: Operation[]): boolean {
    this.#serviceSteps ??= mergeServices(this.#services, {
      table: this.#table,
      theirs: this.#theirs,
      keysPerTurn: this.#batchSize,
      hasLargerSide: this.#larger !== undefined,
      prefersTheirs: (own, theirs) => this.#prefersTheirs(own, theirs),
    })
    for (;;) {
      const { done, value } = this.#serviceSteps.next()
      if (done) this.#services.clear()
      if (value === undefined) return done === true
      operations.push(value)
    }
  }

  /**
   * Performs one step of the merge. Call it only after all parts have arrived. The sessions immediately follow the values
   * that their requests wrote, because until the leader has the sessions, it would apply a resent request a second
   * time. The last operation carries the other side's version vector.
   */
  finish(): { readonly operations: Operation[]; readonly discarded: readonly Discarded[]; readonly done: boolean } {
    const part = this.shared?.nextPart(this.#batchSize) ?? this.#parts.shift()
    if (part !== undefined) return { operations: this.#mergePart(part), discarded: [], done: false }

    const merged = new MergedValues()
    if (!this.#isDecided) {
      const operations: Operation[] = []
      const isPrepared =
        this.#mergeServices(operations) &&
        this.#actors.scan(this.#trusts, (own, theirs) => this.#prefersTheirs(own, theirs))
      if (!isPrepared) return { operations, discarded: [], done: false }

      for (const entry of this.#actors.storage.release(this.#batchSize)) this.#compare(entry, merged)
      for (const entry of this.#undecided.splice(0, this.#batchSize)) {
        if (!this.#actors.decidesAlarm(entry.key)) this.#resolveConflict(entry, merged)
      }
      if (this.#undecided.length === 0 && this.#actors.storage.isDone) {
        // Markers wait for the next turn, in which the table has the markers that this merge has written.
        for (const marker of this.#actors.takeMarkers(this.#batchSize)) this.#resolveMarker(marker, merged)
        merged.write(this.#actors.takeCleanups())
        for (const conflict of this.#actors.take(this.#batchSize)) this.#resolveActor(conflict, merged)
      }
      operations.push(...merged.operations())
      if (this.#undecided.length === 0 && this.#actors.isDone) {
        this.#isDecided = true
        operations.push({ kind: 'merge', writes: [], discarded: [], vector: [], sessions: this.#last?.sessions ?? [] })
      }
      return { operations, discarded: merged.discarded, done: false }
    }

    const end = this.#deleteMissing(merged)
    const operations = [...merged.operations(), ...(end === undefined ? [] : [end])]
    return { operations, discarded: merged.discarded, done: end !== undefined }
  }

  /** Resolves concurrent writes to a key, and returns the winner. */
  #resolveConflict(theirs: MergeEntry, merged: MergedValues): 'own' | 'theirs' {
    const { key } = theirs
    const own = this.#table.read(key)
    const { here, there } = this.#requests
    if (own !== undefined) {
      const winner = this.#actors.winnerOf(key)
      const takesTheirs = winner !== undefined ? winner === 'theirs' : this.#prefersTheirs(own, theirs)
      if (takesTheirs) merged.take(theirs, isDuplicate(own, theirs, here, there) ? undefined : own)
      else merged.keep(own, isDuplicate(theirs, own, there, here) ? undefined : theirs)
      return takesTheirs ? 'theirs' : 'own'
    }

    const deletion = this.#tombstones.get(key)?.version
    if (this.#isUndone('theirs', theirs, deletion) || this.#losesToDeletion('theirs', theirs)) {
      merged.delete(key, theirs)
      return 'own'
    }
    const isConcurrent = deletion !== undefined && !this.#theirs.covers(deletion)
    merged.take(theirs, isConcurrent ? { key, version: deletion, bytes: undefined } : undefined)
    return 'theirs'
  }

  /** A third side may have finished the work for either of two markers, but without the keys that the other one covers. */
  #resolveMarker(marker: MergeEntry, merged: MergedValues): void {
    this.#resolveConflict(marker, merged)
    if (this.#table.read(marker.key) !== undefined) merged.renewLast()
  }

  #resolveActor({ key, theirs, winner, storageWrites, writesFor }: ActorConflict, merged: MergedValues): void {
    const own = this.#table.read(key)
    let kept = winner ?? 'theirs'
    if (winner === undefined && theirs !== undefined) kept = this.#resolveConflict(theirs, merged)
    else if (winner === 'own' && own !== undefined) merged.keep(own, theirs)
    else if (winner === 'theirs' && theirs !== undefined) merged.take(theirs, own)
    else merged.delete(key, own ?? theirs)

    merged.attach(writesFor(kept))
    // The storage may not fit into one operation. No host can claim the record until it is written.
    merged.write(storageWrites)
  }

  /** The larger side's value wins, or else this side's, unless it came from a resent request. */
  #prefersTheirs(own: StoredEntry, theirs: MergeEntry): boolean {
    const { here, there } = this.#requests
    if (this.#larger === 'theirs') {
      return (
        !givesWay(theirs, own, there, here) || (isLaterSum(theirs, own) && there.replacesUnseen(theirs.origin, here))
      )
    }
    return givesWay(own, theirs, here, there) && !(isLaterSum(own, theirs) && here.dependsOnUnseen(own.origin, there))
  }

  /** The requests that each side has applied. Valid only after all parts have arrived. */
  get #requests(): { readonly here: AppliedRequests; readonly there: AppliedRequests } {
    this.#ownRequests ??= new AppliedRequests(this.#ownSessions, this.#table.vector)
    return { here: this.#ownRequests, there: this.#theirRequests }
  }

  /** Whether one side's value is the copy of a resent request, which the side that lacks the key has since undone. */
  #isUndone(side: 'own' | 'theirs', value: Value, deletion?: Version): boolean {
    const { here, there } = this.#requests
    const isUndone = side === 'own' ? here.isUndone(value, there, deletion) : there.isUndone(value, here, deletion)
    return isUndone && !this.#actors.protects(side, value)
  }

  /** Whether a plain value is the smaller side's, and the larger side has concurrently deleted its key. */
  #losesToDeletion(side: 'own' | 'theirs', value: Value): boolean {
    if (this.#larger === undefined || this.#larger === side) return false
    const { key, origin } = value
    const deletion = side === 'own' ? this.#theirDeletions.get(key) : this.#ownDeletion(key)
    if (deletion === undefined || isReservedKey(key) || this.#actors.owns(value)) return false

    const { here, there } = this.#requests
    return side === 'own' ? !there.isOutdated(deletion, origin, here) : !here.isOutdated(deletion, origin, there)
  }

  /** The counterpart of `#theirDeletions`. */
  #ownDeletion(key: string): Version | undefined {
    const tombstone = this.#tombstones.get(key)
    return tombstone?.isRequested && !this.#theirs.covers(tombstone.version) ? tombstone.version : undefined
  }

  /** Deletes a batch of the keys that the other side deleted. Returns the merge's final operation when done. */
  #deleteMissing(merged: MergedValues): Operation | undefined {
    for (let compared = 0; compared < this.#batchSize; compared++) {
      const next = this.#uncompared?.next()
      if (next === undefined || next.done) {
        return { kind: 'merge', writes: [], discarded: [], vector: this.#last?.vector ?? [], sessions: [] }
      }

      const [key, own] = next.value
      if (serviceHeadKey(key) !== undefined || this.#actors.storage.followsRecord(key)) continue

      const isAdded = this.#theirKeys.get(key)
      if (isAdded !== undefined || this.shared?.hasExisting(key)) {
        // The request may have been resent to this side after the value was added.
        if (isAdded && this.#isUndone('theirs', own)) merged.delete(key, own)
        else if (this.#needsNewToken(own)) merged.keep(own)
        continue
      }

      const isSeenThere = this.#theirs.covers(own.version) || this.#theirs.covers(own.origin)
      if (isSeenThere && this.#trusts(key)) {
        if (!this.#theirs.covers(own.version)) this.#actors.discard('own', key)
        merged.delete(key)
        merged.attach(this.#actors.takeCleanups())
      } else if (this.#isUndone('own', own) && this.#trusts(key)) merged.delete(key, own)
      else if (this.#losesToDeletion('own', own) && this.#trusts(key)) merged.delete(key, own)
      else if (this.#needsNewToken(own)) merged.keep(own)
    }
    return undefined
  }

  /**
   * Whether a value's fencing token was issued without the other side's knowledge. That side may have seen a higher
   * token for the same lock, or issued the same number for another one. If it is the larger side, the holder may also
   * have read values that the merge has replaced.
   *
   * For example, a job on this side holds a lock with token 30. The other side granted the same lock with token 40, to a
   * job that has written to a database and finished. That database now rejects token 30, so the surviving holder needs
   * one above 40.
   */
  #needsNewToken({ owner, version }: StoredEntry): boolean {
    if (owner === undefined || this.#theirs.covers(version)) return false
    if (this.#larger === 'theirs') return version.compare(this.#completedAt as Version) <= 0
    return version.epoch <= this.highestTerm
  }
}

type Value = Pick<MergeEntry, 'key' | 'bytes' | 'origin'>

/**
 * Whether the preferred side's value loses, because it came from a resent request.
 *
 * For example, leader A applies a client's `put(k, 1)`, but a partition cuts off the reply. The client resends the
 * request to leader B, and then puts 2. The versions say that the two values are concurrent, so A's 1 would win if its
 * side is larger. B's sessions show that B has finished the request that wrote 1, so the 2 stays.
 */
function givesWay(value: Value, rival: Value, side: AppliedRequests, other: AppliedRequests): boolean {
  const [id, rivalId] = [side.requestOf(value.origin), other.requestOf(rival.origin)]
  const isRepeated = id !== undefined && id.client === rivalId?.client && id.request === rivalId.request
  // The lower version wins, as it does when sessions are merged, so that the origin still identifies the request.
  if (isRepeated) return rival.origin.compare(value.origin) < 0
  if (!side.isOutdated(value.origin, rival.origin, other)) return false
  // If both sides have applied both requests, in opposite orders, the clients saw the order of the later leader.
  return !side.isOver(rivalId) || rival.origin.compare(value.origin) > 0
}

/**
 * A resent increment on top of writes that the earlier leader lacks is more than a repetition, and must stay.
 *
 * For example, a counter is at 10, and leader A applies an increment of 1. Leader B applies another client's increment
 * of 5, and then the resent one. The same request wrote both 11 and 16, but keeping the earlier copy would lose the 5.
 */
function isLaterSum(value: Value, rival: Value): boolean {
  return value.origin.compare(rival.origin) >= 0 && isIntegerTag(value.bytes?.[1] ?? 0)
}

/**
 * Whether nothing is lost when a value gives way to a concurrent one. Equal bytes do not prove that: two sides that each
 * sell the last ticket both write 0. The winning side must also have received the request that wrote the losing value.
 */
function isDuplicate(lost: Value, kept: Value, loser: AppliedRequests, winner: AppliedRequests): boolean {
  if (lost.bytes === undefined || kept.bytes === undefined || Buffer.compare(lost.bytes, kept.bytes) !== 0) return false
  // Reserved keys, such as function keys, never depend on their previous value.
  if (lost.origin.equals(kept.origin) || isReservedKey(lost.key)) return true
  if (!winner.isOver(loser.requestOf(lost.origin))) return false
  // The sum that a resent increment wrote can include increments that only the losing side has applied.
  return !isIntegerTag(lost.bytes[1] ?? 0) || loser.isSubsetOf(winner)
}
