import type { Configuration, VoterInfo } from '../log/configuration.ts'
import type { Operation } from '../log/log.ts'
import type { FollowerProgress, Followers } from '../replica/followers.ts'
import { toVoter } from './copy.ts'
import type { LeadershipCheck } from './leadership-check.ts'
import type { ReplicaState } from './replica-state.ts'
import { chooseVoters, type FitNode } from './voter-choice.ts'

/** Minimum time before a busy leader hands over, so that leadership does not circle among nodes that are all busy. */
const BUSY_HANDOVER_DELAY_MS = 60_000

/**
 * A leader's decisions about who votes and who leads next.
 *
 * A change of voters takes two entries. The first has the old and the new set, and the second, which follows once the first
 * is committed, has only the new one. A leader that is no longer a voter keeps leading until both are committed.
 *
 * Leadership moves to a preferred loader, and away from a node that is leaving, has no vote or often blocks its event
 * loop. The leader holds new requests until its successor has the whole log, so that the successor can win at once
 * (Ongaro 2014, section 3.10).
 */
export class Succession {
  /** Something has happened that may change a decision. */
  isReviewDue = true
  readonly #replica: ReplicaState
  readonly #followers: Followers
  readonly #append: (operation: Operation) => void
  readonly #check: LeadershipCheck
  readonly #since: number
  #transfer: { readonly to: string; readonly until: number } | undefined
  /** After a transfer has timed out, requests get their turn before the next attempt. */
  #nextTransferAt = Number.NEGATIVE_INFINITY
  /** The heartbeat round that the remaining voters must answer before the set shrinks. */
  #round: number | undefined

  constructor(
    replica: ReplicaState,
    followers: Followers,
    check: LeadershipCheck,
    append: (operation: Operation) => void,
  ) {
    this.#replica = replica
    this.#followers = followers
    this.#append = append
    this.#check = check
    this.#since = replica.now
  }

  get isTransferring(): boolean {
    return this.#transfer !== undefined
  }

  /** Called when the configuration, the peers or the proofs have changed. */
  votersChanged(): void {
    this.isReviewDue = true
    this.#round = undefined
  }

  get awaitsReplies(): boolean {
    return this.#round !== undefined
  }

  /** Takes the next step. Call it only once the leader has committed an entry of its term. */
  advance(): void {
    if (this.#transfer !== undefined) return this.#continueTransfer(this.#transfer)
    if (!this.isReviewDue) return
    this.isReviewDue = false

    const { now, options, table, voters } = this.#replica
    const { configuration } = voters
    // Identity: the table holds the very object of the entry that it has applied.
    if (configuration === undefined || configuration !== table.configuration) return

    const [current = [], next] = configuration.sets
    if (next !== undefined) return this.#configure({ sets: [next], isFixed: configuration.isFixed })
    const wanted = chooseVoters(configuration, this.#fitNodes, options.members)
    if (wanted !== undefined && this.#hasMajority(wanted, ({ hasReplied }) => hasReplied)) {
      if (wanted.length < current.length && !this.#isStillThere(wanted)) return
      return this.#configure({ sets: [current, wanted], isFixed: options.members !== undefined })
    }

    this.#round = undefined
    const to = this.betterLeader
    if (to === undefined || now < this.#nextTransferAt) return
    this.#transfer = { to, until: now + options.heartbeat }
    this.#continueTransfer(this.#transfer)
  }

  /** The follower that should lead instead of this node. */
  get betterLeader(): string | undefined {
    const { copy, now, options, peers, ticks, voters } = this.#replica
    const candidates = this.#candidates.filter((name) => peers.get(name)?.isLeaving === false)
    const [best] = candidates
    if (best === undefined) return undefined

    const isLoader = options.loader?.includes(options.self) === true
    if (this.#rank(best) < this.#rank(options.self)) return best
    // Without another loader, a leaving one is the only way for anyone to write.
    if (copy.isLeaving) return isLoader && !options.loader?.includes(best) ? undefined : best
    if (!voters.includesSelf) return isLoader ? undefined : best

    const isBusy = ticks.isBusy && options.loader === undefined && now - this.#since >= BUSY_HANDOVER_DELAY_MS
    return isBusy ? candidates.find((name) => this.#followers.get(name)?.isResponsive) : undefined
  }

  /** The follower that is likeliest to win if this leader stops right now. */
  get likeliestSuccessor(): string | undefined {
    const stored = (name: string): number => this.#followers.get(name)?.matchIndex ?? 0
    const isLeaving = (name: string): number => Number(this.#replica.peers.get(name)?.isLeaving)
    return this.#candidates.sort((a, b) => stored(b) - stored(a) || isLeaving(a) - isLeaving(b))[0]
  }

  /** The followers that can lead, the preferred ones first. A loader can, even without a vote. */
  get #candidates(): string[] {
    const { now, options, voters } = this.#replica
    return [...this.#followers]
      .filter(([name]) => voters.names.has(name) || options.loader?.includes(name))
      .filter(([, follower]) => follower.hasCaughtUp && follower.responds(now, options.lease))
      .sort(([a, first], [b, second]) => this.#rank(a) - this.#rank(b) || second.matchIndex - first.matchIndex)
      .map(([name]) => name)
  }

  /** A node's position in the `loader` option. All others come last. */
  #rank(name: string): number {
    const { loader = [] } = this.#replica.options
    return loader.includes(name) ? loader.indexOf(name) : loader.length
  }

  get #fitNodes(): FitNode[] {
    const { copy, now, options, peers, voters } = this.#replica
    const { isEligible, isLeaving, voter } = copy
    const fit: FitNode[] = [{ voter, isVoter: voters.includesSelf, isEligible, isLeaving }]

    for (const [name, follower] of this.#followers) {
      const status = peers.get(name)
      if (status === undefined || !follower.responds(now, options.lease)) continue

      // A voter keeps its vote while it catches up, or has yet to answer this leader, but not with a failed disk.
      const isVoter = voters.names.has(name)
      if (!(isVoter ? follower.isStoring || !follower.hasReplied : follower.hasCaughtUp)) continue
      const { isEligible, isLeaving } = status
      fit.push({ voter: toVoter(name, status), isVoter, isEligible, isLeaving })
    }
    return fit
  }

  /** A change that needs the answer of a frozen node, such as the previous leader, would block all writes until it returns. */
  #hasMajority(set: readonly VoterInfo[], hasAnswered: (follower: FollowerProgress) => boolean): boolean {
    const { options, voters } = this.#replica
    const answered = set.filter((voter) => {
      // A member that is still catching up answers under its name, but does not hold this vote.
      const holder = voters.holderOf(voter)
      const follower = holder === undefined ? undefined : this.#followers.get(holder)
      return follower === undefined ? holder === options.self : hasAnswered(follower)
    })
    return 2 * answered.length > set.length
  }

  /** When two of three voters crash at once, the first disconnect must not make the store depend on the second. */
  #isStillThere(set: readonly VoterInfo[]): boolean {
    this.#round ??= this.#check.begin()
    const round = this.#round
    return this.#hasMajority(set, (it) => (it.isVoter ? this.#check.confirmedBy(it) >= round : it.hasReplied))
  }

  #configure(configuration: Configuration): void {
    this.#append({ kind: 'configure', configuration })
    this.#replica.updateVoters(configuration)
  }

  #continueTransfer({ to, until }: { readonly to: string; readonly until: number }): void {
    const { commitIndex, log, now, options } = this.#replica
    const follower = this.#followers.get(to)
    if (follower === undefined || now >= until) {
      this.#transfer = undefined
      this.#nextTransferAt = now + options.heartbeat
    } else if (Math.min(follower.matchIndex, commitIndex) === log.last.sequence) {
      this.#replica.transferLeadership(to, 'handover')
    } else follower.awaitReply(log.last.sequence)
  }
}
