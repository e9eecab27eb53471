import { type ComparisonContext, type Differences, FollowerComparison } from '../log/comparison.ts'
import type { Compare, DifferencesPart, SnapshotPart } from '../log/messages.ts'
import { IncomingSnapshot, type TableState } from '../log/snapshot.ts'

/**
 * A follower's side of a state transfer. It owns what exists only during the transfer: the comparison with
 * the leader's table, and the parts of the snapshot that have arrived.
 *
 * Invariants:
 *
 * - The receiver never changes the table or the log. It returns a complete snapshot, and the replica decides whether to
 *   install it, so a transfer can be dropped at any point.
 * - There is at most one comparison and one snapshot. Each new transfer replaces the previous one, and a part that is
 *   not the next one of the current snapshot is ignored.
 * - A comparison's result is used at most once, and only if the table has not changed since the comparison began.
 */
export class SnapshotReceiver {
  readonly #replica: ComparisonContext
  #comparison: FollowerComparison | undefined
  #incoming: IncomingSnapshot | undefined

  constructor(replica: ComparisonContext) {
    this.#replica = replica
  }

  /** The progress of the current comparison. */
  get comparison(): Pick<FollowerComparison, 'busy'> | undefined {
    return this.#comparison
  }

  /** What has arrived so far. */
  get incoming(): Pick<IncomingSnapshot, 'added' | 'entries'> | undefined {
    return this.#incoming
  }

  /** Does one turn's work on the comparison. */
  advance(): void {
    this.#comparison?.advance()
    if (this.#comparison?.isVoid) this.#comparison = undefined
  }

  /** @param hasDiverged whether this node may have applied entries of another history */
  compareReceived(peer: string, { id, step }: Compare, hasDiverged: boolean): void {
    if (step.kind === 'start') {
      this.#incoming = undefined
      this.#comparison = new FollowerComparison(this.#replica, peer, id, step, hasDiverged)
    } else if (this.#comparison?.id === id) this.#comparison.receive(step)
    else if (step.kind !== 'abandon') {
      this.#replica.send(peer, { kind: 'compare-reply', id, step: { kind: 'abandon', reason: 'interrupted' } })
    }
  }

  /** Adds and acknowledges a part. Returns the snapshot once it is complete. */
  partReceived(peer: string, part: SnapshotPart | DifferencesPart): TableState | undefined {
    if (part.index === 0) {
      this.#incoming = new IncomingSnapshot(peer, part.id, (key) => this.#replica.table.read(key))
      if (part.kind === 'snapshot' || part.id !== this.#comparison?.id) this.#comparison = undefined
    }

    if (!this.#incoming?.isNext(peer, part)) return undefined
    const state = this.#incoming.add(part)
    this.#replica.send(peer, { kind: 'snapshot-received', id: part.id, index: part.index })
    if (state !== undefined) this.#incoming = undefined
    return state
  }

  /** Ends the comparison, and returns this node's differences if it has succeeded and the table is unchanged. */
  takeDifferences(): Differences | undefined {
    const differences = this.#comparison?.differences
    this.#comparison = undefined
    return differences
  }

  /** Drops the comparison and the incomplete snapshot. */
  drop(): void {
    this.#comparison = undefined
    this.#incoming = undefined
  }
}
