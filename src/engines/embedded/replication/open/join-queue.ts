import { type ComparisonContext, LeaderComparison } from '../log/comparison.ts'
import type { Operation } from '../log/log.ts'
import type { CompareReply, Join, MergePart } from '../log/messages.ts'
import type { Snapshot } from '../log/snapshot.ts'
import { Merge } from '../merge/merge.ts'
import type { Tombstones } from '../merge/merge-history.ts'
import { SharedEntries } from '../merge/shared-entries.ts'

/** The parts of an `OpenReplica` that joins and merges use. */
export interface JoinContext extends ComparisonContext {
  readonly tombstones: Tombstones
  startTerm(above: number): void
  sendHistory(peer: string, known: Join['vector']): void
}

/** The parts of an `OpenLeader` that its queue uses. */
interface JoinedLeader {
  readonly claim: { readonly isPending: boolean }
  appendOwn(operation: Operation): void
  addFollower(peer: string, join: Join): void
}

/**
 * The nodes that have asked to follow the leader of a store without members. The queue owns their joins and the merge
 * in progress, which compares the tables if they are large, receives the node's upload, and then appends the result
 * over several turns. It knows nothing about followers or commits.
 *
 * Invariants:
 *
 * - A node becomes a follower only once the leader's vector covers its own, and never while the claim is pending.
 * - One node is merged at a time. Nodes that need no merge do not wait for it.
 * - Nothing is merged until the whole upload has arrived. From then on, the merge continues even if its node leaves.
 * - A merge runs in an epoch above both sides' epochs.
 */
export class JoinQueue {
  readonly #replica: JoinContext
  readonly #leader: JoinedLeader
  readonly #joins = new Map<string, Join>()
  /** The nodes waiting to be accepted as followers. */
  readonly waiting: ReadonlyMap<string, Join> = this.#joins
  #merge: Merge | undefined
  /** The table at the start of the merge, from which the merge reads the entries that both sides share. */
  #mergeBase: Snapshot | undefined
  /** The comparison that the merge is waiting for. */
  #comparison: LeaderComparison | undefined

  constructor(replica: JoinContext, leader: JoinedLeader) {
    this.#replica = replica
    this.#leader = leader
  }

  /** The progress of the current merge. */
  get merge(): Readonly<Pick<Merge, 'peer' | 'lastContact' | 'isComplete' | 'isResolvingConflicts'>> | undefined {
    return this.#merge
  }

  /** Whether {@link advance} has more to do. */
  get busy(): boolean {
    return this.#comparison?.busy === true || this.#merge?.isComplete === true
  }

  /** Whether a node is waiting to have its state merged. */
  get isMerging(): boolean {
    return this.#joins.size > 0 || this.#merge !== undefined
  }

  /** The nodes that have writes this leader lacks. */
  get mergingPeers(): string[] {
    return [...this.#joins.keys(), ...(this.#merge === undefined ? [] : [this.#merge.peer])]
  }

  add(peer: string, join: Join): void {
    this.#joins.set(peer, join)
    this.process()
  }

  /** Forgets a joining node. If all of its state has arrived, the merge continues. Otherwise nothing is merged. */
  remove(peer: string): void {
    this.#joins.delete(peer)
    if (this.#merge?.peer === peer && !this.#merge.isComplete) this.endMerge()
  }

  /** Accepts the joining nodes that need no merge, and starts merging one of the remaining nodes. */
  process(): void {
    if (this.#leader.claim.isPending) return
    for (const [peer, join] of [...this.#joins]) {
      if (this.#merge?.peer === peer) continue
      if (this.#replica.table.vector.coversAll(join.vector)) {
        this.#joins.delete(peer)
        this.#replica.sendHistory(peer, join.vector)
        this.#leader.addFollower(peer, join)
      } else if (this.#merge === undefined) this.#startMerge(peer, join)
    }
  }

  /** Does one turn's work on the comparison, or else on the merge. */
  advance(): void {
    this.#comparison?.advance()
    const result = this.#comparison?.result
    if (result === undefined) return this.#continueMerge()

    this.#comparison = undefined
    const shared = typeof result === 'string' ? undefined : new SharedEntries(this.#mergeBase as Snapshot, result)
    this.#requestUpload(this.#merge as Merge, shared)
  }

  /** Returns false if the reply does not belong to the merge's comparison. */
  compareReplyReceived(peer: string, { id, step }: CompareReply): boolean {
    if (this.#merge?.peer !== peer || this.#comparison?.id !== id) return false
    this.#merge.contacted(this.#replica.now)
    this.#comparison.receive(step)
    return true
  }

  partReceived(peer: string, part: MergePart): void {
    const merge = this.#merge
    if (merge?.peer !== peer || merge.joinId !== part.joinId || this.#comparison !== undefined) return

    merge.contacted(this.#replica.now)
    // All later writes must have higher versions than the other side's writes.
    if (merge.highestTerm >= this.#replica.leaderTerm.epoch) this.#replica.startTerm(merge.highestTerm)

    if (!merge.add(part)) {
      this.remove(peer)
      return this.#replica.emit({ kind: 'incompatible', peer, reason: 'a part of its state is missing' })
    }

    this.#replica.send(peer, { kind: 'merge-part-received', joinId: part.joinId, index: part.index })
    this.#continueMerge()
  }

  /** Releases the merge, whether or not it has finished. */
  endMerge(): void {
    this.#mergeBase?.close()
    this.#merge = undefined
    this.#mergeBase = undefined
    this.#comparison = undefined
  }

  #startMerge(peer: string, join: Join): void {
    const { now, options, table, tombstones } = this.#replica
    const trusts = (key: string): boolean => options.trusts(key, peer)
    this.#merge = new Merge(peer, join, table, tombstones, trusts, now, options.mergeBatchSize)
    this.#mergeBase = table.snapshot()

    const other = { peer, joinId: join.joinId, isForMerge: true, isEmpty: false }
    this.#comparison = LeaderComparison.start(this.#replica, this.#mergeBase.id, other)
    if (this.#comparison === undefined) this.#requestUpload(this.#merge, undefined)
    else this.advance()
  }

  #requestUpload(merge: Merge, shared: SharedEntries | undefined): void {
    if (shared === undefined) this.#mergeBase?.close()
    merge.shared = shared
    const { joinId, peer } = merge
    this.#replica.send(peer, { kind: 'merge-request', joinId, vector: this.#replica.table.vector.copy() })
  }

  /** Performs one step of the merge, once all parts have arrived. */
  #continueMerge(): void {
    if (this.#merge?.isComplete !== true) return
    const { peer, joinId, isResolvingConflicts: wasResolving } = this.#merge
    const { operations, discarded, done } = this.#merge.finish()
    for (const operation of operations) this.#leader.appendOwn(operation)
    if (discarded.length > 0) this.#replica.send(peer, { kind: 'merge-discarded', joinId, discarded })
    // The sessions go out with the last part's values. A successor that had only the values would repeat their requests.
    if (!wasResolving && this.#merge.isResolvingConflicts) return this.#continueMerge()
    if (!done) return
    this.endMerge()
    this.process()
  }
}
