import type { RaftTerm, Version } from '../../../../store/engine/version.ts'
import { compareTerms } from '../../../../store/engine/version.ts'
import { laterTerm } from '../log/log.ts'
import type { RecoverReply } from '../log/messages.ts'

/** How far a recovering voter has caught up with the leader. */
export interface RecoveryProgress {
  /** The term of the leader. */
  readonly term: RaftTerm
  /** The index of the first entry of the term. */
  readonly termStart: number
  /** The highest index of the leader's log that this voter has stored. */
  readonly storedIndex: number
  /** All members elected the leader, this incarnation included. */
  readonly unanimous: boolean
}

/** Decides when a voter that lost its state has recovered: see `VoterReplica`. */
export class Recovery {
  readonly #quorum: number
  /** The current terms of recovered voters, from their replies to this incarnation. */
  readonly #terms = new Map<string, RaftTerm>()
  /** The voters that know of this incarnation. */
  readonly #replied = new Set<string>()
  /** This voter may not follow leaders of earlier terms. */
  #earliestTerm: RaftTerm | undefined
  /** The end of the leader's log when the leader learned of this incarnation. */
  #target: Version | undefined

  constructor(quorum: number) {
    this.#quorum = quorum
  }

  /**
   * Records a reply. Returns the earliest term to follow once a majority has replied.
   *
   * @param counts false for a leader that is a member only according to other nodes' lists
   */
  replyReceived(
    voter: string,
    { recovered, currentTerm, leaderLast }: RecoverReply,
    counts: boolean,
  ): RaftTerm | undefined {
    if (counts) this.#replied.add(voter)
    if (counts && recovered) this.#terms.set(voter, currentTerm)
    if (leaderLast !== undefined && (this.#target === undefined || compareTerms(leaderLast, this.#target) > 0)) {
      this.#target = leaderLast
    }
    if (this.#earliestTerm !== undefined || this.#terms.size < this.#quorum) return undefined
    this.#earliestTerm = [...this.#terms.values()].reduce(laterTerm)
    return this.#earliestTerm
  }

  isComplete({ term, termStart, storedIndex, unanimous }: RecoveryProgress): boolean {
    const [earliest, target] = [this.#earliestTerm, this.#target]
    const byMajority =
      earliest !== undefined &&
      target !== undefined &&
      compareTerms(target, term) === 0 &&
      compareTerms(term, earliest) >= 0 &&
      storedIndex >= target.sequence
    return byMajority || (unanimous && this.#replied.size + 1 >= this.#quorum && storedIndex >= termStart)
  }
}
