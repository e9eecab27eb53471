import type { StoreError } from '../../../../store/engine/store-error.ts'
import { termLeader } from '../../../../store/engine/version.ts'
import type { Refusal } from '../log/actions.ts'
import type { Hello } from '../log/messages.ts'
import type { Election } from './election.ts'
import type { Follower } from './follower.ts'
import type { Leader } from './leader.ts'
import type { ReplicaState } from './replica-state.ts'

const RECOVER_ADVICE = 'Start them with their directories. If they are gone for good, run `tsunagi store recover NODE`'
const JOINING_RECOVERED = 'it has been recovered, and this node has yet to join it'

interface Context extends ReplicaState {
  readonly election: Election
  readonly follower: Follower
  readonly leading: Leader | undefined
  readonly lineage: { readonly split: string | undefined; readonly holdReason: string | undefined }
  readonly handshake: { readonly strangers: ReadonlyMap<string, Hello | undefined> }
  readonly knownLeader: string | undefined
  readonly commitsAlone: boolean
  isConnected(name: string): boolean
}

/** Whether a replica can serve, and what it tells users if it cannot. No rule of Raft depends on this class. */
export class ReplicaStatus {
  /** Why the store cannot be founded. Set by the engine. */
  foundingProblem: string | undefined
  /** Why the directory keeps this copy from leading. Calls that time out fail with it. Set by the engine. */
  directoryProblem: Pick<StoreError, 'code' | 'message'> | undefined
  readonly #replica: Context
  /** Since when this node has neither led nor followed. Undefined before its first event. */
  #leaderlessSince: number | undefined
  /** The replica has been ready, so it no longer waits for a promotion. */
  #wasReady = false
  #lackedQuorumAt = Number.NEGATIVE_INFINITY
  /** The store that this copy was last seen in, and when. A recovery gives the store a new id. */
  #lastStore = { id: '', at: Number.NEGATIVE_INFINITY }

  constructor(replica: Context) {
    this.#replica = replica
  }

  turnEnded(): void {
    const { now } = this.#replica
    // The time counts from when the loss is noticed, or a process that was frozen would give up as soon as it resumes.
    this.#leaderlessSince = this.isLeaderlessFor(0) ? (this.#leaderlessSince ?? now) : undefined
    if (this.lacksQuorum) this.#lackedQuorumAt = now
    if (!this.#hasJustEnteredRecovery) this.#lastStore = { id: this.#replica.storeId ?? '', at: now }
    this.#wasReady ||= this.ready
  }

  /** The copy has entered a recovered store, whose leader needs a moment to reach it. */
  get #hasJustEnteredRecovery(): boolean {
    const { copy, now, options } = this.#replica
    return copy.replaces.includes(this.#lastStore.id) && now - this.#lastStore.at < options.lease
  }

  /** Whether the replica is up to date and can submit writes. */
  get ready(): boolean {
    if (!this.isCurrent) return this.isReadOnly
    return this.#wasReady || !(this.#replica.copy.isEligible && this.awaitsPromotion)
  }

  /** Whether this node has caught up with a loader, or is one. It may still await its promotion. */
  get isCurrent(): boolean {
    const { follower, loader, leading } = this.#replica
    return leading?.acceptsWrites ? leading.ready && leading.hasStarted : loader !== undefined && follower.isUpToDate
  }

  /** A sole voter cannot lead without a disk. But it is its own quorum, so whatever it has stored is committed. */
  get isReadOnly(): boolean {
    const { lineage, voters } = this.#replica
    return voters.isSole && this.#replica.diskRefusal !== undefined && lineage.split === undefined
  }

  /**
   * Whether the store needs this node's vote before another node stops. A rollout does that as soon as this one is ready.
   */
  get awaitsPromotion(): boolean {
    const { copy, options } = this.#replica
    const { isFixed, sets = [] } = this.#replica.table.configuration ?? {}
    const wanted = sets.at(-1)
    if (wanted === undefined || !copy.mayVote || copy.isLeaving || this.#replica.diskRefusal !== undefined) return false
    if (this.#replica.commitsAlone || sets.every((set) => set.some((voter) => copy.is(voter)))) return false

    if (isFixed) return wanted.some(({ name }) => name === options.self)
    if (wanted.some((voter) => copy.is(voter))) return true
    // After a recovery, the members get their votes only once most of them are back.
    if (this.#lacksMostMembers) return false
    return wanted.length < 3 && (options.durable || !wanted.some(({ isDurable }) => isDurable))
  }

  isLeaderlessFor(durationMs: number): boolean {
    const { knownLeader, now } = this.#replica
    return knownLeader === undefined && now - (this.#leaderlessSince ?? now) >= durationMs
  }

  /** No leader is in contact, and the connected nodes could not elect one. */
  get lacksQuorum(): boolean {
    return this.#replica.lineage.split === undefined && this.isLeaderlessFor(0) && !this.#replica.voters.hasQuorum
  }

  /** Whether to inherit free directories. This node's configuration may be outdated, and hide that their votes are needed. */
  get needsVotes(): boolean {
    const { lineage, options } = this.#replica
    return this.lacksQuorum || (lineage.split === undefined && this.isLeaderlessFor(options.lease))
  }

  get role(): 'loader' | 'follower' | 'recovering' | 'joining' {
    const { copy, loader, leading, options, voters } = this.#replica
    if (leading?.acceptsWrites) return 'loader'
    if (options.members !== undefined && copy.mayVote && !voters.includesSelf) return 'recovering'
    return loader === undefined ? 'joining' : 'follower'
  }

  /** A human-readable reason why the replica is not ready. Undefined if it only needs more time. */
  get missing(): string | undefined {
    if (this.#replica.lineage.split !== undefined || !this.isLeaderlessFor(0)) return this.#replica.lineage.split

    const { handshake, storeId = '' } = this.#replica
    const [stranger, hello] = [...handshake.strangers].find(([, hello]) => hello?.storeId !== undefined) ?? []
    if (hello?.replaces.includes(storeId) || this.#hasJustEnteredRecovery) return JOINING_RECOVERED

    // Data from 1.x belongs to no store yet, and may well be part of the stranger's history.
    const isRival = stranger !== undefined && storeId !== ''
    const other = isRival ? `. ${stranger} has another history of this store, and stores never merge` : ''
    const reason = this.#explainNoLeader()
    return reason === undefined ? other.slice(2) || undefined : reason + other
  }

  #explainNoLeader(): string | undefined {
    const { election, lineage, now, options, peers, storeId, voters } = this.#replica
    if (lineage.holdReason !== undefined) return lineage.holdReason
    if (storeId === undefined) {
      const absent = options.members?.filter((name) => !this.#replica.isConnected(name)) ?? []
      const rule = 'a store without data starts when all its members are connected'
      return absent.length > 0 ? `waiting for ${absent.join(', ')}: ${rule}` : this.foundingProblem
    }
    // A cache in memory has no directories to wait for.
    if (this.foundingProblem !== undefined) return this.foundingProblem
    if (voters.configuration !== undefined && this.lacksQuorum) {
      return `there is no quorum without ${voters.missing.join(', ')}. ${RECOVER_ADVICE}`
    }
    if (!this.isLeaderlessFor(options.lease)) return undefined
    if (voters.configuration === undefined) {
      const [holder] = [...peers].find(([, { committed }]) => committed.sequence > 0) ?? []
      const what = holder === undefined ? 'no connected node has its data' : `${holder} has its data, but no quorum`
      return `${what}. Some voters are missing. ${RECOVER_ADVICE}`
    }

    // A voter that has just returned needs time for an election.
    if (now - this.#lackedQuorumAt < options.lease) return undefined

    const last = termLeader(election.currentTerm)
    if (last !== '' && !this.#replica.isConnected(last) && voters.names.size > 1) {
      return `this node is not connected to ${last}, which the other voters may still follow. Check the link between the two`
    }
    const others = [...voters.names].filter((name) => name !== options.self).sort()
    if (others.length === 0) return 'this node is the only voter, and has not saved its new term. Check its disk'
    const who =
      others.length === 1
        ? `the voter ${others[0]} is connected, but does not respond`
        : `the voters ${others.join(', ')} are connected, but too few of them respond`
    return `there is no quorum, because ${who}. Check the machines, the network and the disks, or look for a blocked process`
  }

  /** Why writes are rejected while there is no leader. Undefined if they should wait for a leader. */
  refusal(): Refusal | undefined {
    const { diskRefusal, lineage, options, voters } = this.#replica
    if (lineage.split !== undefined) return { code: 'ERR_STORE_SPLIT', message: lineage.split }

    const isPair = voters.names.size === 2 && voters.configuration?.sets.every((set) => set.length <= 2)
    if (diskRefusal !== undefined && !isPair && !voters.isQuorum((name) => name !== options.self)) return diskRefusal
    if (this.lacksQuorum && this.#hasGivenUp) {
      return { code: 'ERR_NO_QUORUM', message: this.missing ?? 'the store has no quorum' }
    }
    return this.absentLoader
  }

  /** Why writes fail even if the store has a leader: none of the nodes in the `loader` option is connected. */
  get absentLoader(): Refusal | undefined {
    const { loader } = this.#replica.options
    if (loader?.some((name) => this.#replica.isConnected(name)) !== false) return undefined
    const why = this.foundingProblem === undefined ? '' : `; ${this.foundingProblem}`
    return { code: 'ERR_NO_LOADER', message: `no node that can be loader is connected: ${loader.join(', ')}${why}` }
  }

  /** Whether writes should fail rather than wait. The proof of an exit, or an inheritance, can restore a quorum. */
  get #hasGivenUp(): boolean {
    const { cache, lease } = this.#replica.options
    if (this.#lacksMostMembers) return true
    return (this.#replica.storeId !== undefined || cache !== undefined) && this.isLeaderlessFor(2 * lease)
  }

  get #lacksMostMembers(): boolean {
    const { members } = this.#replica.options
    return members !== undefined && 2 * members.filter((it) => this.#replica.isConnected(it)).length <= members.length
  }

  // Leaving

  /** The peers that can take this node's vote. */
  get successors(): string[] {
    const { copy, peers, voters } = this.#replica
    const needsDisk = voters.all.some(({ isDurable }) => isDurable)
    // A node that has only sent its greeting, and may be busy starting, becomes eligible once it reads this node's.
    const isEligible = (peer: Hello): boolean => peer.isEligible || (peer.wantsReply && copy.isKin(peer.profile))
    const canVote = (peer: Hello): boolean => isEligible(peer) && !peer.isLeaving && (peer.isDurable || !needsDisk)
    return [...peers].filter(([, peer]) => canVote(peer)).map(([name]) => name)
  }

  /** Whether this node has a vote or the leadership, and can expect a staying node to take it. */
  get isHandingOver(): boolean {
    const { hasVote, leading, lineage, options, voters } = this.#replica
    // If the winner of an election freezes, the next one starts only after a lease.
    if (lineage.split !== undefined || this.lacksQuorum || this.isLeaderlessFor(2 * options.lease)) return false
    if (leading?.succession.betterLeader !== undefined) return true
    return !voters.configuration?.isFixed && hasVote && !this.isReadOnly && this.successors.length > 0
  }
}
