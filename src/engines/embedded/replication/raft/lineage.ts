import { compareTerms, Version } from '../../../../store/engine/version.ts'
import type { LeaderLossReason, Saved, SavedCopy } from '../log/actions.ts'
import type { Configuration, VoterInfo } from '../log/configuration.ts'
import { laterTerm, NO_VERSION, noTerm, VersionVector } from '../log/log.ts'
import type { Hello, History } from '../log/messages.ts'
import type { TableState } from '../log/snapshot.ts'
import type { Election } from './election.ts'
import type { Follower } from './follower.ts'
import { lastPersistentIn, mustYield, type Side, summarize } from './histories.ts'
import type { Leader } from './leader.ts'
import type { ReplicaState } from './replica-state.ts'
import { copyOf, firstConfiguration } from './saved-copies.ts'
import type { ReplicaStatus } from './status.ts'

interface Context extends ReplicaState {
  readonly election: Election
  readonly follower: Follower
  readonly leading: Leader | undefined
  readonly status: ReplicaStatus
  readonly handshake: { readonly strangers: Map<string, Hello | undefined>; announce(): void; reintroduce(): void }
}

/**
 * Which store a replica belongs to. Raft assumes one history and voters that never forget. Here is everything that happens
 * outside of that: founding, recovery, inheritance, and two histories that meet. No write passes through this class.
 */
export class Lineage {
  /** Why this copy no longer takes part in the store: it has writes that the other nodes' history lacks. */
  split: string | undefined
  /** Why this copy must not campaign: see {@link hold}. */
  holdReason: string | undefined
  /** A new store is being saved. No other node may hear of it before, or a crash would leave them waiting for it. */
  isFounding = false
  /** The directory has files, which a new log could not simply continue. A node that cannot vote leaves it empty. */
  hasFiles = false
  readonly #replica: Context
  /** The last holders of the directories that this process has inherited. Their hellos may still be in flight. */
  readonly #inheritedFrom = new Set<string | undefined>()
  /** Runs once an unused disk has caught up. */
  #onStarted: (() => void) | undefined

  constructor(replica: Context) {
    this.#replica = replica
  }

  /** Loads the saved state. Must be called before any other event. */
  restore(saved: Saved): void {
    const replica = this.#replica
    const { copy, election, log, options, persistence, table } = replica
    if (!options.durable) return
    if (saved.state !== undefined) {
      table.load(saved.state)
      log.reset(saved.state.lastIncluded)
    }
    for (const entry of saved.entries) log.append(entry)
    persistence.restored()
    this.hasFiles = true
    election.currentTerm = laterTerm(saved.meta.currentTerm, log.last)

    const identity = this.copyOf(saved)
    if (identity === undefined) return replica.commitTo(log.last.sequence)
    replica.commitTo(Math.min(saved.commitIndex ?? 0, log.last.sequence))
    copy.restore(identity)
    this.#adoptPredecessors()
    table.configuration ??= firstConfiguration(identity.storeId, options.members)
    replica.findVoters()
    copy.isEligible = replica.hasVote && copy.mayVote
    if (identity.ids.length > 0) persistence.continue()
  }

  /** See {@link copyOf}. */
  copyOf(saved: Saved): SavedCopy | undefined {
    return copyOf(saved, this.#replica.options.members)
  }

  // Two histories

  /** The last entry of this store that this node has. */
  get lastEntry(): Version {
    return this.#replica.follower.isAbandoned ? NO_VERSION : this.#replica.log.last
  }

  get committed(): Version {
    return this.#replica.follower.isAbandoned ? NO_VERSION : this.#replica.table.lastApplied
  }

  get lastPersistent(): Version {
    const { log, table } = this.#replica
    if (this.#replica.follower.isAbandoned || this.#replica.options.cache !== undefined) return NO_VERSION
    return lastPersistentIn(table.lastPersistent, log.after(table.lastApplied.sequence))
  }

  /** When the oldest node of this side opened the store. An outdated copy that leads has peers that will never follow it. */
  get since(): number {
    const { leading, options, peers } = this.#replica
    const side = [...peers].filter(([name]) => leading?.followers.get(name)?.hasCaughtUp !== false)
    return Math.min(options.openedAt, ...side.map(([, { openedAt }]) => openedAt))
  }

  /** Whether another node claims one of this copy's ids, and opened it first. */
  isCloneOf(peer: string, { client, ids, openedAt, storeId }: Hello): boolean {
    const own = this.#replica.options
    if (storeId !== this.#replica.storeId || !ids.some((id) => this.#replica.copy.ids.includes(id))) return false
    if (this.#inheritedFrom.has(client)) return false
    return own.openedAt === openedAt ? own.self > peer : own.openedAt > openedAt
  }

  isRelatedTo({ committed, history, storeId }: Hello): boolean {
    // An empty node enters the first store that it meets.
    if (storeId !== this.#replica.storeId) return storeId === undefined && committed.sequence === 0
    if (storeId === undefined || this.#replica.follower.isAbandoned) return true
    if (committed.sequence <= this.committed.sequence) return this.#replica.table.vector.mayCover(committed)
    // The node that is ahead makes the same check, and sends its history if that fails.
    return history === undefined || VersionVector.of(history.vector).mayCover(this.committed)
  }

  /** Yields to a stranger that leads another history, if the rules in `histories.ts` say so. */
  judge(leader: string, other: Hello, history: History): void {
    const replica = this.#replica
    const { copy, election, follower, options, table } = replica
    const { lastPersistent, since } = this
    const vector = VersionVector.of(history.vector)
    const own: Side = {
      ...copy.saved,
      leader: follower.leader ?? options.self,
      since,
      hasPersistentWrites: lastPersistent.sequence > 0,
    }
    const theirs: Side = {
      ...other,
      leader,
      since: history.since,
      hasPersistentWrites: other.lastPersistent.sequence > 0,
    }
    const losesNothing = vector.covers(lastPersistent)
    // The other side yields only to a leader, so a side that cannot elect one would otherwise wait forever.
    if (!mustYield(own, theirs)) {
      if (!replica.status.isLeaderlessFor(options.lease)) return
      if (!losesNothing) return this.#splitIfStranded()
    }
    if (!losesNothing) return this.markSplit(`this node's copy has writes that the store of ${leader} lacks`)

    this.#retire('election')
    copy.renew()
    copy.enter(other)
    election.savedTerm = noTerm
    election.enterTerm(noTerm)
    follower.isAbandoned ||= !vector.covers(table.lastApplied)
    follower.truncate(replica.commitIndex)
    replica.emit({ kind: 'yielded', leader })
    replica.handshake.reintroduce()
  }

  /**
   * Stops this copy if the voters that it needs for a quorum are back under their names, but in another store. They will
   * neither vote nor yield, so the copy would otherwise serve its old values forever.
   */
  #splitIfStranded(): void {
    const { copy, handshake, voters } = this.#replica
    const hasStartedOver = (voter: VoterInfo): boolean => {
      const { ids = [], storeId } = handshake.strangers.get(voter.name) ?? {}
      if (storeId === undefined || storeId === copy.storeId || copy.replaces.includes(storeId)) return false
      return !ids.includes(voter.copy) && voters.holderOf(voter) === undefined
    }
    const names = voters.blocking(hasStartedOver).map(({ name }) => name)
    const isSaving = this.#onStarted !== undefined && this.#replica.diskRefusal === undefined
    if (names.length === 0 || isSaving) return
    // A node that never votes has its copy only in memory, and that may now be the last one.
    if (this.#replica.options.durable && !this.hasFiles) return this.startSaving(() => this.#splitIfStranded())

    const who = names.length === 1 ? `the voter ${names[0]} has` : `each of the voters ${names.join(', ')} has`
    this.markSplit(
      `${who} returned without its data, and with a new store that lacks this node's writes. If the old directory ` +
        'still exists, start the voter on it, and restart this node',
    )
  }

  /** Stops this copy if its data from 1.x has writes that every peer lacks, and lacks some of theirs. */
  splitIfDiverged(): void {
    const { isSearching, options, peers, status, storeId } = this.#replica
    if (storeId !== undefined || isSearching || !status.isLeaderlessFor(options.lease)) return
    const { lastPersistent, uncoveredPeers } = this
    const covers = ({ history }: Hello): boolean => VersionVector.of(history?.vector ?? []).covers(lastPersistent)
    if (uncoveredPeers.length === 0 || [...peers.values()].some(covers)) return
    this.markSplit(`this node's copy and that of ${uncoveredPeers.join(', ')} each have writes that the other lacks`)
  }

  /** Stops taking part in the store for good, and leaves the files as they are. */
  markSplit(reason: string): void {
    if (this.split !== undefined) return
    this.#retire('resigned')
    this.split = reason
    this.#replica.emit({ kind: 'split', reason })
    // The peers must know that this vote is gone. `bye` would let a partner continue alone.
    this.#replica.copy.renew()
    this.#replica.handshake.announce()
    this.#replica.handshake.reintroduce()
  }

  // Founding and recovery

  /** Whether this node would back a founder. A cache in memory is founded again once it has lost its voters. */
  get isUnfounded(): boolean {
    const { cache, durable, lease } = this.#replica.options
    if (this.split !== undefined || this.isFounding) return false
    return (
      this.#replica.storeId === undefined ||
      (cache !== undefined && !durable && this.#replica.status.isLeaderlessFor(lease))
    )
  }

  /** Whether this node may found the store, if the other nodes back it. */
  get isCandidate(): boolean {
    const { copy, handshake, isSearching } = this.#replica
    if (!this.isUnfounded || isSearching || !copy.mayVote || copy.isLeaving) return false
    return copy.storeId !== undefined || (handshake.strangers.size === 0 && this.uncoveredPeers.length === 0)
  }

  /** The peers whose data from 1.x has writes that this copy lacks. */
  get uncoveredPeers(): string[] {
    const { peers, table } = this.#replica
    return [...peers].filter(([, peer]) => !table.vector.covers(peer.lastPersistent)).map(([name]) => name)
  }

  /** Founds the store, with this node as its only voter. */
  found(now: number): void {
    this.#replica.now = now
    const { lease, members } = this.#replica.options
    if (this.#replica.storeId !== undefined) this.#replaceTable(emptyState())

    // With `members`, no write may rest on the founder's disk alone. All of them have just backed it, and get time to join.
    const canStart = (): boolean => {
      const { isFixed, sets } = this.#replica.table.configuration ?? {}
      return (
        isFixed === true &&
        sets?.length === 1 &&
        (this.#replica.voters.areAllConnected || this.#replica.now >= now + lease)
      )
    }
    this.#begin(members?.length === 1, members === undefined ? undefined : canStart)
  }

  /**
   * Continues this node's log as a new store, on the operator's word that the missing voters are gone for good. The caller
   * has checked that no leader is reachable, and that no reachable log is later.
   */
  recover(now: number): void {
    this.#replica.now = now
    const { lease, self } = this.#replica.options
    // If this node has yielded but received nothing since, its old table is all that remains.
    this.#replica.follower.isAbandoned = false
    // Until the other voters have saved the new id, they could complete a quorum of the old store after a restart.
    const participants = [...this.#replica.voters.names].filter((name) => name !== self)
    const until = this.#replica.now + lease
    const hasSaved = (name: string): boolean => this.#replica.leading?.followers.get(name)?.hasCaughtUp === true
    this.#begin(false, () => this.#replica.now >= until || participants.every(hasSaved))
  }

  #begin(isFixed: boolean, canStart: (() => boolean) | undefined): void {
    const { copy, election, handshake, log, now, options, table } = this.#replica
    this.#retire('election')
    this.isFounding = true
    handshake.reintroduce()
    copy.found()
    copy.isEligible = copy.mayVote

    election.currentTerm = laterTerm(election.currentTerm, { epoch: table.vector.highest, loader: '' })
    const term = election.nextTerm(election.freshFence)
    const configuration: Configuration = { sets: [[copy.voter]], isFixed }
    const version = new Version(term.epoch, term.loader, log.last.sequence + 1)
    const at = Math.max(0, Math.floor(now + options.wallOffset()))
    log.append({ version, at, client: '', request: 0, floor: 0, operation: { kind: 'configure', configuration } })
    election.enterTerm(term, options.self)
    this.#replica.updateVoters(configuration)

    this.startSaving(() => {
      this.isFounding = false
      this.#replica.emit({ kind: 'founded' })
      this.#replica.becomeLeader(term, version.sequence, canStart)
      handshake.reintroduce()
    })
  }

  // The directory

  /** Keeps this copy from campaigning while its directory may be another cluster's. Undefined ends the hold. */
  hold(reason: string | undefined): void {
    this.holdReason = reason
    this.#replica.handshake.announce()
  }

  /** Saves everything in an unused directory, and then runs `then`. */
  startSaving(then?: () => void): void {
    const { election, log, options, persistence } = this.#replica
    // No acknowledgment counts before this save, which has the term.
    election.savedTerm = election.currentTerm
    if (!options.durable) return then?.()

    this.#onStarted = then
    persistence.start()
    if (this.hasFiles || log.base.sequence > 0) persistence.renew()
    else persistence.resume()
    this.hasFiles = true
  }

  /** Gives up every role, and leaves the files as they are. */
  #retire(reason: LeaderLossReason): void {
    this.#replica.standDown(reason)
    this.#onStarted = undefined
    this.#replica.persistence.stop()
  }

  /** Called when an unused disk has caught up, or one that had failed. */
  diskCaughtUp(): void {
    const { election, follower, handshake } = this.#replica
    const then = this.#onStarted
    this.#onStarted = undefined
    // This node may have entered a later term while the full state was being written.
    if (compareTerms(election.savedTerm, election.currentTerm) < 0) election.saveTerm(() => follower.replyOnceStored())
    else follower.replyOnceStored()
    handshake.announce()
    then?.()
  }

  /** Gives up this copy's votes, because another process has taken its directory, or has a clone of it. */
  loseCopy(): void {
    if (this.isFounding) return this.markSplit('another process took its directory while it was founding the store')
    this.#retire('disk')
    this.#replica.copy.renew()
    this.#replica.copy.incarnation++
    this.#replica.updateVoters()
    this.#replica.handshake.announce()
  }

  /**
   * How another directory relates to this copy:
   *
   * - `same`: it belongs to this store, or to one that this copy can enter without losing a write.
   * - `behind`: it belongs to no store or another one, and has no write that this copy lacks.
   * - `ahead`: neither belongs to a store, and it has all of this copy's writes.
   */
  compareCopy(saved: Saved): 'same' | 'behind' | 'ahead' | 'unrelated' {
    const { table } = this.#replica
    const other = summarize(saved)
    const storeId = this.copyOf(saved)?.storeId
    if (storeId !== undefined && storeId === this.#replica.storeId) {
      const isBehind = other.committed.sequence <= this.committed.sequence
      const isRelated = isBehind ? table.vector.mayCover(other.committed) : other.vector.mayCover(this.committed)
      return isRelated ? 'same' : 'unrelated'
    }

    const isCovered = this.#replica.storeId === undefined && other.vector.covers(this.lastPersistent)
    if (isCovered && storeId !== undefined) return 'same'
    if (table.vector.covers(other.lastPersistent)) return 'behind'
    if (isCovered) return 'ahead'
    return this.#replica.options.cache === undefined ? 'unrelated' : 'behind'
  }

  /**
   * The first step of an inheritance: takes a free directory's term, and its log if that is later. To Raft, the heir is
   * then that directory's voter after a restart, having caught up.
   *
   * @param then runs once both are on this copy's disk
   */
  inherit(saved: Saved, then: () => void): void {
    const replica = this.#replica
    const { election, follower, log, options, table } = replica
    const copy = this.copyOf(saved)
    const { committed, last, vector } = summarize(saved)
    const state = saved.state ?? emptyState()
    const { lastIncluded } = state
    const isNew = replica.storeId === undefined || follower.isAbandoned
    replica.standDown('election')
    election.enterTerm(laterTerm(election.currentTerm, laterTerm(saved.meta.currentTerm, last)))

    // A log can end in a later term and still lack a committed entry (Raft, figure 8). Its tail can then never be committed.
    const lacksCommitted = !table.vector.mayCover(committed) && !committed.equals(log.at(committed.sequence))
    const isLater = isNew || lacksCommitted || (last.compare(log.last) > 0 && vector.mayCover(this.committed))

    // As a leader would, send a snapshot and then entries. A crash between the two leaves a valid log.
    const lacksBase = lastIncluded.sequence > replica.commitIndex && !lastIncluded.equals(log.at(lastIncluded.sequence))
    if (isNew) this.#replaceTable(state)
    else if (isLater && lacksBase) follower.install(state, options.self)
    if (isLater) follower.appendAll(saved.entries)
    replica.commitTo(Math.min((copy === undefined ? last : committed).sequence, log.last.sequence))

    if (copy !== undefined) replica.copy.enter(copy)
    table.configuration ??= firstConfiguration(replica.storeId, options.members)
    replica.findVoters()
    if (isNew) replica.handshake.reintroduce()
    if (copy === undefined) return then()

    if (!replica.counts) return this.startSaving(then)
    replica.persistence.saveLog()
    election.saveTerm(then)
  }

  /**
   * The third step of an inheritance: casts a retired directory's votes from now on.
   *
   * @param client the process that last had that directory
   */
  addCopyIds(ids: readonly string[], client: string | undefined, then: () => void): void {
    this.#replica.copy.inherit(ids, client)
    this.#inheritedFrom.add(client)
    this.#adoptPredecessors()
    this.#replica.election.saveTerm(then)
    this.#replica.updateVoters()
    this.#replica.copy.isEligible ||= this.#replica.hasVote && this.#replica.copy.mayVote
    this.#replica.handshake.announce()
    this.#replica.election.startSoon()
  }

  /** A directory's lock is free only after its process has ended, or has been frozen for longer than it can hold a role. */
  #adoptPredecessors(): void {
    for (const client of this.#replica.copy.predecessors) this.#replica.owners.exited(client)
  }

  #replaceTable(state: TableState): void {
    this.#replica.follower.isAbandoned = true
    this.#replica.follower.install(state, this.#replica.options.self)
  }
}

function emptyState(): TableState {
  return { lastIncluded: NO_VERSION, entries: new Map(), vector: [], sessions: [] }
}
