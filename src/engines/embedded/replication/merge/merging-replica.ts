import { isServiceKey } from '../../../../store/engine/service-keys.ts'
import type { StoredEntry } from '../../../../store/engine/stored-entry.ts'
import type { TermProgress, Version } from '../../../../store/engine/version.ts'
import { compareTerms } from '../../../../store/engine/version.ts'
import type { MergeOperation } from '../log/log.ts'
import type { MergeDiscarded, MergeHistoryVector, MergePartReceived, MergeRequest, Request } from '../log/messages.ts'
import type { TableChange } from '../log/table.ts'
import { isConditional } from '../replica/held-requests.ts'
import { Replica } from '../replica/replica.ts'
import { MergeHistory, type Tombstone, Tombstones } from './merge-history.ts'
import { StateUpload } from './state-upload.ts'

/**
 * The joining side of a merge, as a base class of `OpenReplica`. A node with writes that its new leader lacks first
 * uploads its state in parts, which `JoinQueue` merges. The node then reports the values that were discarded.
 */
export abstract class MergingReplica extends Replica {
  /** Increases with each join, so that responses to earlier joins can be ignored. */
  protected joinId = 0
  readonly tombstones = new Tombstones()
  readonly #history = new MergeHistory()
  #upload: StateUpload | undefined
  /** Values that the leader discarded. They are reported once the leader's snapshot is installed. */
  #discarded: StoredEntry[] = []

  /** Called when this node or its leader may have been paused. */
  protected doubtPendingWrites(): void {
    this.requests.doubtPending((request, version) => this.#mayBeDiscarded(request, version))
  }

  /**
   * A leader can apply a write and then pause before it sends the entry. If its successor writes the same key, the merge
   * discards the first write. A plain write then counts as overwritten. A conditional write must not be acknowledged,
   * because the successor's write has consumed the same value.
   */
  #mayBeDiscarded(request: Pick<Request, 'operation' | 'fence'>, version: Version): boolean {
    if (compareTerms(version, this.leaderTerm) === 0 || !isConditional(request)) return false
    if (!this.#history.wasBypassed(version)) return false

    const { operation } = request
    // Even if an increment has survived, the successor may have returned the same sum.
    if (operation.kind !== 'write') return true
    return operation.writes.some(({ key }) => {
      const origin = this.table.read(key)?.origin
      return origin === undefined || compareTerms(origin, version) !== 0
    })
  }

  protected override tableChanged(change: TableChange): void {
    super.tableChanged(change)
    const { key, entry, version, cause } = change
    if (entry === undefined) {
      if (cause !== 'expire') this.tombstones.add(key, version, cause === 'delete')
      return
    }

    const tombstone = cause === 'merge' ? this.tombstones.get(key) : undefined
    if (tombstone === undefined) return

    // The history arrives before the merge. If the leader is replaced, this node may never see the end of the merge.
    this.#reportDeletion(tombstone, entry)
  }

  /**
   * The leader reports a discarded deletion only if it has the tombstone. Snapshots carry no tombstones, so each
   * follower reports the deletions that only it remembers.
   */
  protected override beforeMerge({ discarded, vector }: MergeOperation): void {
    // The leader reports these deletions.
    for (const { key, bytes } of discarded) {
      const tombstone = bytes === undefined ? this.tombstones.get(key) : undefined
      if (tombstone !== undefined) tombstone.isReported = true
    }
    // Only the last operation of a merge has a vector.
    if (vector.length === 0) return
    this.#history.add(this.table.vector.copy())
    this.#history.add(vector)
  }

  /** This node's side may have been merged through another node, and the leader does not send that vector back. */
  protected override beforeSnapshot(): void {
    this.#history.add(this.table.vector.copy())
  }

  /** Records a vector of an earlier partition. A leader forwards it, because its followers also report deletions. */
  protected historyReceived(message: MergeHistoryVector): void {
    this.#history.add(message.vector)
    for (const peer of this.leading?.followers.keys() ?? []) this.send(peer, message)
  }

  /** Sends a peer the merge history that it may need to report its discarded deletions. */
  sendHistory(peer: string, known: readonly TermProgress[]): void {
    for (const vector of this.#history.beyond(known)) {
      this.send(peer, { kind: 'merge-history', vector })
    }
  }

  /** Reports once that a deletion was discarded, unless the key's value was written after it. */
  #reportDeletion(tombstone: Tombstone, kept: StoredEntry): void {
    // A service merges its own state.
    tombstone.isReported ||= isServiceKey(kept.key)
    if (tombstone.isReported || !this.#history.isConflict(kept.origin, tombstone.version)) return
    tombstone.isReported = true
    this.emit({ kind: 'conflict', conflict: { key: kept.key, discarded: undefined, kept } })
  }

  override get isTransferringState(): boolean {
    return super.isTransferringState || (this.isUploading && !this.ready)
  }

  /** The leader has asked for this node's state in the current join, or is comparing tables in order to. */
  protected get isUploading(): boolean {
    return this.#upload !== undefined || this.receiver.comparison?.isForMerge === true
  }

  protected startUpload(leader: string, request: MergeRequest): void {
    this.#history.add(this.table.vector.copy())
    this.#history.add(request.vector)
    this.sendHistory(leader, request.vector)
    const { options, receiver, table, tombstones } = this
    this.#upload = new StateUpload(table, request, options.mergeBatchSize, receiver.takeDifferences(), tombstones)
    for (const part of this.#upload.nextParts()) this.send(leader, part)
  }

  /** Sends more parts after the leader has acknowledged one. Returns false if the message belongs to an earlier join. */
  protected continueUpload(leader: string, { joinId, index }: MergePartReceived): boolean {
    if (joinId !== this.#upload?.joinId) return false
    this.#upload.partReceived(index)
    for (const part of this.#upload.nextParts()) this.send(leader, part)
    return true
  }

  protected valuesDiscarded({ discarded }: MergeDiscarded): void {
    for (const { key, version } of discarded) {
      const entry = this.table.read(key)
      if (entry?.version.equals(version)) this.#discarded.push(entry)
    }
  }

  protected resetUpload(): void {
    this.#upload = undefined
    this.#discarded = []
  }

  /** Reports the values that the merge discarded. Call it once the leader's snapshot is installed. */
  protected reportConflicts(): void {
    for (const discarded of this.#discarded) {
      const kept = this.table.read(discarded.key)
      this.emit({ kind: 'conflict', conflict: { key: discarded.key, discarded, kept } })
    }

    for (const [key, tombstone] of this.tombstones.entries()) {
      const kept = this.table.read(key)
      if (kept !== undefined) this.#reportDeletion(tombstone, kept)
    }

    this.#discarded = []
  }
}
