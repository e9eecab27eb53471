import { compareTerms, Version } from '../../../../store/engine/version.ts'
import type { Saved, SavedCopy } from '../log/actions.ts'
import type { Configuration, VoterInfo } from '../log/configuration.ts'
import { laterTerm, NO_VERSION, noTerm, VersionVector } from '../log/log.ts'
import type { Hello, History } from '../log/messages.ts'
import type { TableState } from '../log/snapshot.ts'
import type { VoterOptions } from './copy.ts'
import { lastPersistentIn, mustYield, type Side, summarize } from './histories.ts'
import { copyOf, firstConfiguration } from './saved-copies.ts'
import { VoterFollower } from './voter-follower.ts'

/**
 * Which store a replica belongs to, as the base class of `VoterReplica`. Raft assumes one history and voters that never
 * forget. Here is everything that happens outside of that: founding, recovery, inheritance, and two histories that meet.
 *
 * Two nodes replicate only if their store ids are equal, and the lower commit position is in the other's history. Any
 * other node is a *stranger*, with which this one exchanges only hellos until one of them yields.
 */
export abstract class VoterCopy extends VoterFollower {
  /** Each stranger's last hello. Undefined until it has answered. */
  readonly strangers = new Map<string, Hello | undefined>()
  /** Since when this node has neither led nor followed. Undefined before its first event. */
  protected leaderlessSince: number | undefined
  /** A new store is being saved. No other node may hear of it before, or a crash would leave them waiting for it. */
  #isFounding = false
  /** The nodes that have not answered this node's greeting, and whether that still describes it. */
  readonly #unanswered = new Map<string, 'current' | 'outdated'>()
  /** The directory has files, which a new log could not simply continue. */
  #hasFiles = false
  /** The last holders of the directories that this process has inherited. Their hellos may still be in flight. */
  readonly #inheritedFrom = new Set<string | undefined>()
  /** Runs once an unused disk has caught up. */
  #onStarted: (() => void) | undefined

  constructor(options: VoterOptions) {
    super(options)
    this.persistence.stop()
  }

  get storeId(): string | undefined {
    return this.copy.storeId
  }

  get copyIds(): readonly string[] {
    return this.copy.ids
  }

  /** False until this copy is first saved. A node that cannot vote leaves its directory empty. */
  get hasFiles(): boolean {
    return this.#hasFiles
  }

  restore(saved: Saved): void {
    if (!this.options.durable) return
    const copy = this.copyOf(saved)
    this.restoreLog(saved)
    this.#hasFiles = true
    this.currentTerm = laterTerm(saved.meta.currentTerm, this.log.last)
    this.commitTo(
      copy === undefined ? this.log.last.sequence : Math.min(saved.commitIndex ?? 0, this.log.last.sequence),
    )
    this.commitIndex = this.table.lastApplied.sequence
    if (copy === undefined) return

    this.copy.restore(copy)
    this.#adoptPredecessors()
    this.table.configuration ??= firstConfiguration(copy.storeId, this.options.members)
    this.findVoters()
    this.copy.isEligible = this.hasVote && this.copy.mayVote
    if (copy.ids.length > 0) this.persistence.continue()
  }

  /** See {@link copyOf}. */
  copyOf(saved: Saved): SavedCopy | undefined {
    return copyOf(saved, this.options.members)
  }

  // Hellos

  protected hello(
    wantsReply: boolean,
    withHistory = this.storeId === undefined && this.#committed.sequence > 0,
  ): Hello {
    const { client, durable, loader, openedAt, profile } = this.options
    const { ids, incarnation, isEligible, isLeaving, predecessors, replaces, storeId } = this.copy
    return {
      kind: 'hello',
      loader,
      client,
      isLeader: this.leading?.ready === true,
      wantsReply,
      storeId,
      replaces,
      ids,
      incarnation,
      predecessors,
      isEligible: isEligible && (this.diskRefusal ?? this.holdReason ?? this.split) === undefined,
      isLeaving,
      isDurable: durable,
      profile,
      openedAt,
      committed: this.#committed,
      lastPersistent: this.#lastPersistent,
      history: withHistory
        ? { vector: this.isAbandoned ? [] : this.table.vector.copy(), since: this.#since }
        : undefined,
    }
  }

  /** Tells the peers that this node's status has changed. */
  protected announce(): void {
    const hello = this.hello(false)
    for (const peer of this.peers.keys()) this.send(peer, hello)
    for (const peer of this.#unanswered.keys()) this.#unanswered.set(peer, 'outdated')
  }

  protected greetStrangers(): void {
    const hello = this.hello(false, true)
    for (const peer of this.strangers.keys()) this.send(peer, hello)
  }

  override peerUp(peer: string): void {
    if (this.#isFounding) this.strangers.set(peer, undefined)
    if (this.#isFounding || this.split !== undefined) return
    this.#unanswered.set(peer, 'current')
    super.peerUp(peer)
  }

  override peerDown(peer: string, now: number): void {
    super.peerDown(peer, now)
    this.strangers.delete(peer)
    this.#unanswered.delete(peer)
  }

  protected admits(peer: string, other: Hello): boolean {
    if (this.split !== undefined) return false
    if (this.#isFounding) return this.#estrange(peer, undefined)

    this.copy.predecessors = this.copy.predecessors.filter((client) => client !== other.client)
    for (const client of other.predecessors) this.owners.exited(client)
    this.voters.ended(other.client, other.incarnation)
    if (this.storeId === undefined && this.log.last.sequence === 0 && other.storeId !== undefined) {
      this.copy.enter(other)
      this.announce()
    }
    if (this.#isCloneOf(peer, other)) this.loseCopy()

    const wasStranger = this.strangers.has(peer)
    const isOutdated = this.#unanswered.get(peer) === 'outdated'
    this.#unanswered.delete(peer)
    if (this.#isRelatedTo(other)) {
      this.strangers.delete(peer)
      const isMistaken = isOutdated || wasStranger || (other.history !== undefined && other.storeId !== undefined)
      if (isMistaken && !other.wantsReply) this.send(peer, this.hello(false))
      return true
    }

    this.#estrange(peer, other)
    if (!wasStranger || other.wantsReply) this.send(peer, this.hello(false, true))
    if (other.isLeader && other.history !== undefined) this.#judge(peer, other, other.history)
    return false
  }

  protected helloReceived(peer: string, hello: Hello, known: Hello | undefined): void {
    // What a node has acknowledged or voted for does not hold for the copies that it has inherited since.
    const isNew = known === undefined || String([known.storeId, known.ids]) !== String([hello.storeId, hello.ids])
    if (isNew) {
      this.forgetVote(peer)
      this.leading?.follow(peer)
    }
    this.updateVoters()
    if (isNew || known.incarnation !== hello.incarnation) this.electSoon()
  }

  #estrange(peer: string, hello: Hello | undefined): false {
    if (this.peers.has(peer)) this.peerDown(peer, this.now)
    this.strangers.set(peer, hello)
    return false
  }

  /** Greets every node anew, after this one has moved to another store. */
  #reintroduce(): void {
    const nodes = [...this.peers.keys(), ...this.strangers.keys()]
    for (const peer of nodes) this.peerDown(peer, this.now)
    for (const peer of nodes) this.peerUp(peer)
  }

  // Two histories

  /** The last entry of this store that this node has. */
  get lastEntry(): Version {
    return this.isAbandoned ? NO_VERSION : this.log.last
  }

  get #committed(): Version {
    return this.isAbandoned ? NO_VERSION : this.table.lastApplied
  }

  get #lastPersistent(): Version {
    const { log, table } = this
    if (this.isAbandoned || this.options.cache !== undefined) return NO_VERSION
    return lastPersistentIn(table.lastPersistent, log.after(table.lastApplied.sequence, Number.POSITIVE_INFINITY))
  }

  /** When the oldest node of this side opened the store. An outdated copy that leads has peers that will never follow it. */
  get #since(): number {
    const side = [...this.peers].filter(([name]) => this.leading?.followers.get(name)?.hasCaughtUp !== false)
    return Math.min(this.options.openedAt, ...side.map(([, { openedAt }]) => openedAt))
  }

  /** Whether another node claims one of this copy's ids, and opened it first. */
  #isCloneOf(peer: string, { client, ids, openedAt, storeId }: Hello): boolean {
    const own = this.options
    if (storeId !== this.storeId || !ids.some((id) => this.copy.ids.includes(id))) return false
    if (this.#inheritedFrom.has(client)) return false
    return own.openedAt === openedAt ? own.self > peer : own.openedAt > openedAt
  }

  #isRelatedTo({ committed, history, storeId }: Hello): boolean {
    // An empty node enters the first store that it meets.
    if (storeId !== this.storeId) return storeId === undefined && committed.sequence === 0
    if (storeId === undefined || this.isAbandoned) return true
    if (committed.sequence <= this.#committed.sequence) return this.table.vector.mayCover(committed)
    // The node that is ahead makes the same check, and sends its history if that fails.
    return history === undefined || VersionVector.of(history.vector).mayCover(this.#committed)
  }

  /** This node has applied an entry that its leader lacks. The exchange of histories decides who yields. */
  protected contradicted(leader: string): void {
    this.#estrange(leader, undefined)
    this.send(leader, this.hello(true, true))
  }

  #judge(leader: string, other: Hello, history: History): void {
    const vector = VersionVector.of(history.vector)
    const lastPersistent = this.#lastPersistent
    const own: Side = {
      ...this.copy.saved,
      leader: this.termLeader ?? this.options.self,
      since: this.#since,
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
      if (!this.isLeaderlessFor(this.options.lease)) return
      if (!losesNothing) return this.#splitIfStranded()
    }
    if (!losesNothing) return this.markSplit(`this node's copy has writes that the store of ${leader} lacks`)

    this.standDown('election')
    this.#stopSaving()
    this.copy.renew()
    this.copy.enter(other)
    this.savedTerm = noTerm
    this.enterTerm(noTerm)
    this.isAbandoned ||= !vector.covers(this.table.lastApplied)
    this.truncate(this.table.lastApplied.sequence)
    this.findVoters()
    this.emit({ kind: 'yielded', leader })
    this.#reintroduce()
  }

  /**
   * Stops this copy if the voters that it needs for a quorum are back under their names, but in another store. They will
   * neither vote nor yield, so the copy would otherwise serve its old values forever.
   */
  #splitIfStranded(): void {
    const { copy, strangers, voters } = this
    const hasStartedOver = (voter: VoterInfo): boolean => {
      const { ids = [], storeId } = strangers.get(voter.name) ?? {}
      if (storeId === undefined || storeId === copy.storeId || copy.replaces.includes(storeId)) return false
      return !ids.includes(voter.copy) && voters.holderOf(voter) === undefined
    }
    const names = voters.blocking(hasStartedOver).map(({ name }) => name)
    const isSaving = this.#onStarted !== undefined && this.diskRefusal === undefined
    if (names.length === 0 || isSaving) return
    // A node that never votes has its copy only in memory, and that may now be the last one.
    if (this.options.durable && !this.#hasFiles) return this.startSaving(() => this.#splitIfStranded())

    const who = names.length === 1 ? `the voter ${names[0]} has` : `each of the voters ${names.join(', ')} has`
    this.markSplit(
      `${who} returned without its data, and with a new store that lacks this node's writes. If the old directory ` +
        'still exists, start the voter on it, and restart this node',
    )
  }

  /** Stops taking part in the store for good, and leaves the files as they are. */
  markSplit(reason: string): void {
    if (this.split !== undefined) return
    this.standDown('resigned')
    this.#stopSaving()
    this.split = reason
    this.emit({ kind: 'split', reason })
    // The peers must know that this vote is gone. `bye` would let a partner continue alone.
    this.copy.renew()
    this.announce()
    this.#reintroduce()
  }

  /** The node that leads as far as this one knows, even if it does not accept writes. */
  get knownLeader(): string | undefined {
    return this.leading === undefined ? this.termLeader : this.options.self
  }

  isLeaderlessFor(durationMs: number): boolean {
    return this.knownLeader === undefined && this.now - (this.leaderlessSince ?? this.now) >= durationMs
  }

  // Founding and recovery

  /** Whether this node would back a founder. A cache in memory is founded again once it has lost its voters. */
  get isUnfounded(): boolean {
    const { cache, durable, lease } = this.options
    if (this.split !== undefined || this.#isFounding) return false
    return this.storeId === undefined || (cache !== undefined && !durable && this.isLeaderlessFor(lease))
  }

  /** Whether this node may found the store, if the other nodes back it. */
  get isCandidate(): boolean {
    const { copy, isSearching, isUnfounded, strangers } = this
    if (!isUnfounded || isSearching || !copy.mayVote || copy.isLeaving) return false
    return this.storeId !== undefined || (strangers.size === 0 && this.uncoveredPeers.length === 0)
  }

  /** The peers whose data from 1.x has writes that this copy lacks. */
  get uncoveredPeers(): string[] {
    return [...this.peers].filter(([, peer]) => !this.table.vector.covers(peer.lastPersistent)).map(([name]) => name)
  }

  /** Whether this copy's data from 1.x has writes that every peer lacks, and lacks some of theirs. */
  protected get hasDivergedFromPeers(): boolean {
    if (this.storeId !== undefined || this.isSearching || this.uncoveredPeers.length === 0) return false
    const own = this.#lastPersistent
    return ![...this.peers.values()].some(({ history }) => VersionVector.of(history?.vector ?? []).covers(own))
  }

  /** Founds the store, with this node as its only voter. */
  found(now: number): void {
    this.now = now
    const { lease, members } = this.options
    if (this.storeId !== undefined) this.#replaceTable(emptyState())

    // With `members`, no write may rest on the founder's disk alone. All of them have just backed it, and get time to join.
    const canStart = (): boolean => {
      const { isFixed, sets } = this.table.configuration ?? {}
      return isFixed === true && sets?.length === 1 && (this.voters.areAllConnected || this.now >= now + lease)
    }
    this.#begin(members?.length === 1, members === undefined ? undefined : canStart)
  }

  /**
   * Continues this node's log as a new store, on the operator's word that the missing voters are gone for good. The caller
   * has checked that no leader is reachable, and that no reachable log is later.
   */
  recover(now: number): void {
    this.now = now
    const { lease, self } = this.options
    // If this node has yielded but received nothing since, its old table is all that remains.
    this.isAbandoned = false
    // Until the other voters have saved the new id, they could complete a quorum of the old store after a restart.
    const participants = [...this.voters.names].filter((name) => name !== self)
    const until = this.now + lease
    const hasSaved = (name: string): boolean => this.leading?.followers.get(name)?.hasCaughtUp === true
    this.#begin(false, () => this.now >= until || participants.every(hasSaved))
  }

  #begin(isFixed: boolean, canStart: (() => boolean) | undefined): void {
    const { copy, log, options, table } = this
    this.standDown('election')
    this.#stopSaving()
    this.#isFounding = true
    this.#reintroduce()
    copy.found()
    copy.isEligible = copy.mayVote

    this.currentTerm = laterTerm(this.currentTerm, { epoch: table.vector.highest, loader: '' })
    const term = this.nextTerm(this.freshFence)
    const configuration: Configuration = { sets: [[copy.voter]], isFixed }
    const version = new Version(term.epoch, term.loader, log.last.sequence + 1)
    const at = Math.max(0, Math.floor(this.now + options.wallOffset()))
    log.append({ version, at, client: '', request: 0, floor: 0, operation: { kind: 'configure', configuration } })
    this.enterTerm(term, options.self)
    this.updateVoters(configuration)

    this.startSaving(() => {
      this.#isFounding = false
      this.emit({ kind: 'founded' })
      this.becomeLeader(term, version.sequence, canStart)
      this.#reintroduce()
    })
  }

  // The directory

  /** Keeps this copy from campaigning while its directory may be another cluster's. Undefined ends the hold. */
  hold(reason: string | undefined): void {
    this.holdReason = reason
    this.announce()
  }

  /** Saves everything in an unused directory, and then runs `then`. */
  protected startSaving(then?: () => void): void {
    const { log, options, persistence } = this
    // No acknowledgment counts before this save, which has the term.
    this.savedTerm = this.currentTerm
    if (!options.durable) return then?.()

    this.#onStarted = then
    persistence.start()
    if (this.#hasFiles || log.base.sequence > 0) this.saveSnapshot(this.now)
    else persistence.resume(log.after(0, Number.POSITIVE_INFINITY), log.last.sequence)
    this.#hasFiles = true
  }

  #stopSaving(): void {
    this.#onStarted = undefined
    this.persistence.stop()
  }

  protected afterDiskRecovery(): void {
    const then = this.#onStarted
    this.#onStarted = undefined
    // This node may have entered a later term while the full state was being written.
    if (compareTerms(this.savedTerm, this.currentTerm) < 0) this.saveTerm(() => this.replyOnceStored())
    else this.replyOnceStored()
    this.announce()
    then?.()
  }

  /** Gives up this copy's votes, because another process has taken its directory, or has a clone of it. */
  loseCopy(): void {
    if (this.#isFounding) return this.markSplit('another process took its directory while it was founding the store')
    this.standDown('disk')
    this.#stopSaving()
    this.copy.renew()
    this.copy.incarnation++
    this.updateVoters()
    this.announce()
  }

  /**
   * How another directory relates to this copy:
   *
   * - `same`: it belongs to this store, or to one that this copy can enter without losing a write.
   * - `behind`: it belongs to no store or another one, and has no write that this copy lacks.
   * - `ahead`: neither belongs to a store, and it has all of this copy's writes.
   */
  compareCopy(saved: Saved): 'same' | 'behind' | 'ahead' | 'unrelated' {
    const other = summarize(saved)
    const storeId = this.copyOf(saved)?.storeId
    if (storeId !== undefined && storeId === this.storeId) {
      const isBehind = other.committed.sequence <= this.#committed.sequence
      const isRelated = isBehind ? this.table.vector.mayCover(other.committed) : other.vector.mayCover(this.#committed)
      return isRelated ? 'same' : 'unrelated'
    }

    const isCovered = this.storeId === undefined && other.vector.covers(this.#lastPersistent)
    if (isCovered && storeId !== undefined) return 'same'
    if (this.table.vector.covers(other.lastPersistent)) return 'behind'
    if (isCovered) return 'ahead'
    return this.options.cache === undefined ? 'unrelated' : 'behind'
  }

  /**
   * The first step of an inheritance: takes a free directory's term, and its log if that is later. To Raft, the heir is
   * then that directory's voter after a restart, having caught up.
   *
   * @param then runs once both are on this copy's disk
   */
  inherit(saved: Saved, then: () => void): void {
    const copy = this.copyOf(saved)
    const { committed, last, vector } = summarize(saved)
    const state = saved.state ?? emptyState()
    const { lastIncluded } = state
    const isNew = this.storeId === undefined || this.isAbandoned
    this.standDown('election')
    this.enterTerm(laterTerm(this.currentTerm, laterTerm(saved.meta.currentTerm, last)))

    // A log can end in a later term and still lack a committed entry (Raft, figure 8). Its tail can then never be committed.
    const lacksCommitted = !this.table.vector.mayCover(committed) && !committed.equals(this.log.at(committed.sequence))
    const isLater = isNew || lacksCommitted || (last.compare(this.log.last) > 0 && vector.mayCover(this.#committed))

    // As a leader would, send a snapshot and then entries. A crash between the two leaves a valid log.
    const lacksBase =
      lastIncluded.sequence > this.commitIndex && !lastIncluded.equals(this.log.at(lastIncluded.sequence))
    if (isNew) this.#replaceTable(state)
    else if (isLater && lacksBase) this.install(state, undefined, this.options.self)
    if (isLater) this.appendAll(saved.entries)
    this.commitTo(Math.min((copy === undefined ? last : committed).sequence, this.log.last.sequence))

    if (copy !== undefined) this.copy.enter(copy)
    this.table.configuration ??= firstConfiguration(this.storeId, this.options.members)
    this.findVoters()
    if (isNew) this.#reintroduce()
    if (copy === undefined) return then()

    if (!this.counts) return this.startSaving(then)
    this.persistence.saveLog(this.log.last.sequence, (index) => this.log.after(index, Number.POSITIVE_INFINITY))
    this.saveTerm(then)
  }

  /**
   * The third step of an inheritance: casts a retired directory's votes from now on.
   *
   * @param client the process that last had that directory
   */
  addCopyIds(ids: readonly string[], client: string | undefined, then: () => void): void {
    this.copy.inherit(ids, client)
    this.#inheritedFrom.add(client)
    this.#adoptPredecessors()
    this.saveTerm(then)
    this.updateVoters()
    this.copy.isEligible ||= this.hasVote && this.copy.mayVote
    this.announce()
    this.electSoon()
  }

  /** A directory's lock is free only after its process has ended, or has been frozen for longer than it can hold a role. */
  #adoptPredecessors(): void {
    for (const client of this.copy.predecessors) this.owners.exited(client)
  }

  #replaceTable(state: TableState): void {
    this.isAbandoned = true
    this.install(state, undefined, this.options.self)
  }
}

function emptyState(): TableState {
  return { lastIncluded: NO_VERSION, entries: new Map(), vector: [], sessions: [] }
}
