import { ownerId, type StoredEntry } from '../../../../store/engine/stored-entry.ts'
import type { RaftTerm, Version } from '../../../../store/engine/version.ts'
import type { LeaderChange, LeaderLossReason, Refusal, ReplicaAction, ReplicaOptions } from '../log/actions.ts'
import type { Configuration } from '../log/configuration.ts'
import { explainOversizedWrite, ReadKeys } from '../log/eviction.ts'
import { addsData, type Quota } from '../log/growth.ts'
import { type Increment, Log, noTerm, type Operation, retentionBounds } from '../log/log.ts'
import {
  type Hello,
  highestTermIn,
  type LeaseEnd,
  MAX_TERM_JUMP,
  type ReplicaMessage,
  type Used,
} from '../log/messages.ts'
import { Table } from '../log/table.ts'
import { ClientRequests } from '../replica/client-requests.ts'
import { invalidatedBy } from '../replica/compute-leases.ts'
import { EphemeralOwners } from '../replica/ephemeral.ts'
import { type DiskFault, Persistence } from '../replica/persistence.ts'
import { TickScheduler } from '../replica/tick-scheduler.ts'
import { Copy } from './copy.ts'
import { Election } from './election.ts'
import { Follower } from './follower.ts'
import { Handshake } from './handshake.ts'
import { type IndexQuery, Leader } from './leader.ts'
import { Lineage } from './lineage.ts'
import type { ReplicaState } from './replica-state.ts'
import { ReplicaStatus } from './status.ts'
import { Voters } from './voters.ts'

/**
 * One node's copy of the replicated log, and of the table built from it. The protocol is Raft (Ongaro and Ousterhout,
 * 2014) with pre-vote, leadership transfer and joint consensus. `docs/internals/replication.md` explains why it is safe.
 *
 * This class has the state that all roles share. {@link receive} passes each message to the `step` function of one role:
 * {@link Leader}, {@link Follower}, {@link Election} or {@link Handshake}. Each role owns the rest of its state.
 *
 * A replica is a deterministic state machine with no clock, disk or network, so that it can be tested in simulation.
 * The engine calls a method for each event, passing the monotonic time, and then executes `actions`. It calls `flush`
 * at the end of each event loop turn, which batches that turn's entries into one message per follower and one save.
 * The fields' invariants hold between events.
 *
 * Invariants:
 *
 * - A term has at most one leader.
 * - An entry is applied, and so becomes readable, only after a quorum has stored it.
 * - A committed entry is in the log of every later leader, as long as most voters keep their copies.
 *
 * The protocol differs from Raft as follows.
 *
 * **Terms** include the candidate's incarnation, and are ordered by number and then by that name. Two candidates never
 * share a term, so a voter cannot vote twice in one term, and a vote is only a promise not to follow an earlier term.
 *
 * **Votes belong to copies** of the data rather than to nodes. A node that has lost its data has a new copy, which is a
 * learner until the leader promotes it. See `Voters` for quorums, and `Succession` for changes.
 *
 * **Leases.** A voter does not vote for another candidate within `lease` of hearing from its leader. A leader steps
 * down if no quorum has acknowledged it for 90% of `lease`, measured from when it sent the acknowledged message.
 * Safety does not depend on clocks: if they drift by more than 10%, only availability suffers. Reads do not rely on
 * the lease either: see `LeadershipCheck`.
 *
 * **Followers can commit first.** An append says which entries lack only the receiver's copy for a quorum. The follower
 * applies them once it has stored them, which saves a round trip. See `commitIfStored`.
 *
 * **Loaders.** Only the nodes in the `loader` option accept writes, but any voter can be elected, because those nodes
 * may lack committed entries. A leader that may not accept writes brings a `loader` node up to date, and then transfers
 * leadership to it.
 */
export class Replica implements ReplicaState {
  readonly options: ReplicaOptions
  /** The monotonic time of the current event, so it never decreases. */
  now = Number.NEGATIVE_INFINITY
  /** Pending side effects, in order. The engine drains this queue. */
  actions: ReplicaAction[] = []

  /**
   * Invariant: indexes are consecutive, and an entry is trimmed only after it is applied. An applied entry is never
   * truncated: only a snapshot can replace it.
   */
  readonly log = new Log()
  /**
   * The state machine. Invariant: `log.base <= table.lastApplied <= log.last`, and the log has that version at that index.
   * The table has exactly the entries up to {@link commitIndex}.
   */
  readonly table: Table
  /** Invariant: `persistence.savedIndex <= log.last.sequence`. */
  readonly persistence: Persistence
  /** This node's pending requests to the leader. */
  readonly requests: ClientRequests
  readonly copy: Copy
  readonly voters: Voters
  /**
   * The nodes that have sent a compatible hello, and have not disconnected or closed the store since. Other nodes'
   * messages are ignored, except for a hello.
   */
  readonly peers = new Map<string, Hello>()
  /** The owner ID of this node's ephemeral values. */
  readonly owner: number
  readonly owners: EphemeralOwners
  /** Tells the engine when to call {@link Replica.tick} next. */
  readonly ticks: TickScheduler

  /** Undefined unless this node is the leader. */
  leading: Leader | undefined
  readonly follower: Follower = new Follower(this)
  readonly election: Election = new Election(this)
  readonly handshake: Handshake = new Handshake(this)
  readonly lineage: Lineage = new Lineage(this)
  readonly status: ReplicaStatus = new ReplicaStatus(this)

  /**
   * The term in which this node follows or leads, or last did. Invariant: on a leader, the last log entry has this term.
   * It is never later than `Election.currentTerm`.
   */
  leaderTerm: RaftTerm = noTerm
  /**
   * The current leader, if it is known and accepts writes. Invariant: it names this
   * node whenever {@link acceptsWrites} is true. It changes only in {@link setLoader}, so that no request misses a change.
   */
  loader: string | undefined
  /**
   * The highest index that all nodes are known to have stored. Invariant: on a leader, `allIndex <= commitIndex`. A new
   * leader starts from 0 and its followers copy its value, so it can decrease.
   */
  allIndex = 0
  /**
   * This node's compute leases by key, which are marked when it applies a deletion. An unmarked lease proves something
   * only while {@link logGaps} stays the same.
   */
  readonly leasedKeys = new Map<string, { hasSeenDeletion: boolean }>()
  /** Counts the events that may have hidden a deletion from this node, which are snapshots. Never decreases. */
  logGaps = 0
  /** Why writes that add data are rejected: this node or a peer is short of memory. Set by the engine. */
  full: string | undefined
  /** Set by the engine. */
  quota: Quota = { bytes: Number.POSITIVE_INFINITY, reason: '' }
  /** The node is still looking for its peers, so a loader or member that is not connected may well be running. */
  isSearching = false
  /** The previous value of {@link leader}, and why it changed. Undefined until a leader has been lost. */
  #lostLeader: LeaderChange['lost']
  /** Defined exactly if the store has cache limits. */
  readonly #readKeys: ReadKeys | undefined
  /** The time of the extra tick requested by {@link wakeAfter}. */
  #wakesAt = Number.NEGATIVE_INFINITY
  /** The reason for the last disk fault. It applies only while `persistence.isWorking` is false. */
  #diskFailure = ''

  constructor(options: ReplicaOptions) {
    const { cache, client, limits, reader } = options
    this.options = options
    this.ticks = new TickScheduler(options.heartbeat)
    this.table = new Table(reader, {
      change: (change) => {
        this.leading?.sequencer.tableChanged(change)
        this.emit({ kind: 'change', change })
      },
      replaced: (changes) => {
        this.logGaps++
        this.emit({ kind: 'replaced', changes })
      },
    })

    this.copy = new Copy(options)
    this.voters = new Voters(this.copy, this.peers)
    this.persistence = new Persistence(this, () => ({ currentTerm: this.election.currentTerm, copy: this.copy.saved }))
    this.persistence.stop()
    this.requests = new ClientRequests(client, limits, (action) => this.emit(action))
    this.#readKeys = cache && new ReadKeys()
    this.owner = ownerId(client)
    this.owners = new EphemeralOwners(this.owner, options)
  }

  // The path of a write

  /** Passes a peer's message to the role that handles it. */
  receive(peer: string, message: ReplicaMessage, now: number): void {
    this.now = now
    this.#checkLease()
    if (message.kind === 'bye') this.handshake.strangers.delete(peer)
    const sender = this.peers.get(peer)
    if (message.kind !== 'hello' && sender === undefined) return

    this.owners.contacted(peer, now)
    const highestTerm = Math.max(this.election.currentTerm.epoch, this.leaderTerm.epoch)
    if (highestTermIn(message) > highestTerm + MAX_TERM_JUMP)
      return this.exclude(peer, 'it sent an epoch that is too high')

    // Data from 1.x has no store id, and takes part only in founding.
    const isSameStore = this.storeId !== undefined && sender?.storeId === this.storeId
    switch (message.kind) {
      case 'submit':
      case 'appended':
      case 'lease-request':
      case 'lease-end':
      case 'used':
      case 'compare-reply':
      case 'snapshot-received':
        return this.leading?.step(peer, message)
      case 'append':
      case 'compare':
      case 'snapshot':
      case 'differences':
        return isSameStore ? this.follower.step(peer, message) : undefined
      case 'vote-request':
      case 'vote':
      case 'timeout-now':
        return isSameStore ? this.election.step(peer, message) : undefined
      case 'refused':
      case 'lease-answer':
      case 'lease-lost':
        return peer === this.loader ? this.requests.answered(message) : undefined
      case 'hello':
        return this.handshake.step(peer, message)
      case 'bye':
        if (peer === this.follower.leader) this.follower.forgetLeader('left')
        this.peerDown(peer, now)
        this.peerExited((sender as Hello).client, now)
    }
  }

  /** Sends and saves everything that has accumulated in this event loop turn. */
  flush(now: number): void {
    this.now = now
    if (this.lineage.split !== undefined) return this.#advanceLog()

    this.#checkLease()
    this.lineage.splitIfDiverged()
    this.election.startIfDue()
    this.leading?.advance()
    if (this.persistence.isStopped && this.copy.isEligible && this.follower.hasMatched) this.lineage.startSaving()
    this.#advanceLog()
    this.status.turnEnded()
    this.handshake.greetStrangers()
  }

  /** Takes every pending write one step further: to the leader, to the disk, to the followers, or back to its caller. */
  #advanceLog(): void {
    this.#checkLease()
    this.#sendRequests()
    this.follower.receiver.advance()

    if (this.persistence.saveLog(this.commitsAlone)) this.#logSaved()
    if (this.leading === undefined) this.follower.acknowledge()
    else this.leading.replicate()
    this.#trimLog()
    this.requests.settle(this.table.lastApplied, this.allIndex)
    this.log.share(this.commitIndex, (key) => this.table.read(key))

    // Settled requests have made room in the window.
    if (!this.acceptsWrites) this.#sendRequests()
  }

  /** Sends the requests of this node to the leader, or appends them if this node is the leader. */
  #sendRequests(): void {
    if (this.leading?.acceptsWrites) {
      // Report reads first, so that this turn's writes rank as more recently used.
      this.reportReads()
      return this.leading.sequencer.takeRequests()
    }
    if (this.requests.allSent) return

    const { loader } = this
    if (loader === undefined || !this.peers.has(loader)) {
      const refusal = this.isSearching && this.lineage.split === undefined ? undefined : this.status.refusal()
      if (refusal !== undefined) this.requests.refuseAll(refusal)
      return
    }

    const requests = [...this.requests.takeWrites(false)]
    if (requests.length > 0) this.send(loader, { kind: 'submit', requests })

    for (const request of this.requests.takeLeases()) this.send(loader, request)
  }

  /** Called when this save and all earlier saves are on disk. */
  saved(id: number, now: number): void {
    this.now = now
    const wasWorking = this.persistence.isWorking
    const hasMore = this.persistence.saved(id)
    if (!wasWorking && this.persistence.isWorking) this.lineage.diskCaughtUp()
    if (hasMore) this.#logSaved()
    this.persistence.runAfter(id)
  }

  #logSaved(): void {
    if (this.leading === undefined) this.follower.replies.stored()
    else this.leading.advanceCommit()
  }

  /** Applies the log up to an index that a quorum has stored. */
  commitTo(index: number): void {
    if (index <= this.commitIndex) return
    const { leasedKeys, log, options, table } = this
    const { configuration } = table
    table.source = this.follower.leader ?? options.self

    for (let next = this.commitIndex + 1; next <= index; next++) {
      const entry = log.entry(next)
      if (entry === undefined) break
      const outcome = table.apply(entry)
      if (outcome !== undefined && entry.client === options.client)
        this.requests.decided(entry.request, outcome, next, entry)
      if (leasedKeys.size > 0)
        for (const lease of invalidatedBy(entry.operation, leasedKeys)) lease.hasSeenDeletion = true
      this.leading?.applied(entry)
    }

    const latest = table.configuration
    if (latest !== configuration && latest !== undefined && latest === this.voters.configuration)
      this.copy.prune(latest)
  }

  /** The highest index that a quorum is known to have stored. It decreases only if a snapshot replaces another history. */
  get commitIndex(): number {
    return this.table.lastApplied.sequence
  }

  /** Drops log entries that are applied, saved, and not needed by a follower. */
  #trimLog(): void {
    const { bounds } = this.options
    const { lastApplied } = this.table
    const saved = this.persistence.isWorking ? this.persistence.savedIndex : Number.POSITIVE_INFINITY
    const { pinnedIndex = Number.POSITIVE_INFINITY, sentIndex = Number.POSITIVE_INFINITY } =
      this.leading?.followers ?? {}
    const maxIndex = Math.min(lastApplied.sequence, saved, pinnedIndex)
    this.log.trim(maxIndex, bounds)
    // A disk that has failed catches up from the log if it can.
    const needed = this.persistence.isStopped ? maxIndex : this.persistence.savedIndex
    this.log.trim(Math.min(maxIndex, sentIndex, needed), retentionBounds(this.table, bounds))
  }

  emit(action: ReplicaAction): void {
    this.actions.push(action)
  }

  send(to: string, message: ReplicaMessage): void {
    this.actions.push({ kind: 'send', to, message })
  }

  // Reads and compute leases

  /** Returns a key's entry, and records the read for LRU eviction. */
  read(key: string): StoredEntry | undefined {
    const entry = this.table.read(key)
    if (entry !== undefined) this.#readKeys?.add(entry)
    return entry
  }

  /** See {@link Leader.readIndexFor}. Undefined if this node does not lead. */
  readIndexFor(node: string, query: IndexQuery): Version | undefined {
    return this.leading?.readIndexFor(node, query)
  }

  /** Explains why an operation does not fit into the cache limits, or into memory. Undefined if it fits. */
  tooLarge(operation: Operation | Increment): string | undefined {
    const { cache } = this.options
    if (this.full !== undefined && addsData(operation, this.table, cache)) return this.full
    return cache !== undefined && operation.kind === 'write'
      ? explainOversizedWrite(cache, operation.writes)
      : undefined
  }

  /**
   * Releases one of this node's leases or cancels the wait for it. With `failure`, all requests waiting for the value
   * fail.
   */
  endLease(request: number, failure: string | undefined, now: number): void {
    this.now = now
    if (this.requests.endLease(request)) this.#tellLeader({ kind: 'lease-end', request, failure })
  }

  /** Tells the leader which keys were read on this node. Call it a few times per heartbeat. */
  reportReads(): void {
    const keys = this.#readKeys?.take() ?? []
    if (keys.length > 0) this.#tellLeader({ kind: 'used', keys })
  }

  #tellLeader(message: LeaseEnd | Used): void {
    if (this.acceptsWrites) this.leading?.step(this.options.self, message)
    else if (this.loader !== undefined) this.send(this.loader, message)
  }

  // Time

  /** Called about four times per heartbeat, or once per heartbeat while {@link isQuiet}. */
  tick(now: number): void {
    this.now = now
    this.#checkLease()
    this.handshake.checkEligibility(this.peers.values())
    if (this.leading === undefined) this.follower.tick()
    else this.leading.tick()
  }

  /** Called for messages as well as ticks, because I/O callbacks can run before overdue timers. */
  #checkLease(): void {
    if (this.leading !== undefined && this.now >= this.leading.leaseUntil) this.stepDown('quorum')
  }

  /** {@link flush} has more to do, and must be called again. */
  get busy(): boolean {
    return this.leading?.busy === true || this.follower.receiver.comparison?.busy === true
  }

  /**
   * Whether nothing is due before the next heartbeat, so that {@link tick} can wait until then. Always false if `lease`
   * is too short to allow for slower ticks.
   */
  isQuiet(now: number): boolean {
    const { heartbeat, lease } = this.options
    if (!this.status.ready || !this.requests.isEmpty || this.#readKeys !== undefined || lease < 4 * heartbeat)
      return false
    const since = now - 1.5 * heartbeat
    return this.leading === undefined
      ? this.election.hasHeardFromLeader(since)
      : this.leading.isQuiet(since, now + heartbeat)
  }

  /** Asks the engine to call {@link tick} within `delay` milliseconds. */
  wakeAfter(delay: number): void {
    const at = this.now + delay
    if (this.#wakesAt > this.now && this.#wakesAt <= at) return
    this.#wakesAt = at
    this.emit({ kind: 'wake', delay })
  }

  // Leadership

  /** This node is the leader, and accepts writes. */
  get acceptsWrites(): boolean {
    return this.leading?.acceptsWrites === true
  }

  /** Whether this node leads, and is a quorum by itself. */
  get commitsAlone(): boolean {
    return this.leading !== undefined && this.voters.isSole
  }

  /** The node that leads as far as this one knows, even if it does not accept writes. */
  get knownLeader(): string | undefined {
    return this.leading === undefined ? this.follower.leader : this.options.self
  }

  /**
   * @param termStart the index of the term's first entry
   * @param canStart holds back all writes until it returns true
   */
  becomeLeader(term: RaftTerm, termStart: number, canStart?: () => boolean): void {
    this.standDown('election')
    this.leaderTerm = term
    this.allIndex = 0
    this.handshake.greetStrangersSoon()
    this.leading = new Leader(this, termStart, canStart)
    this.setLoader(this.acceptsWrites ? this.options.self : undefined, 'election')
  }

  /** Stops leading. Does nothing on a node that is not the leader. */
  stepDown(reason: LeaderLossReason): void {
    if (this.leading === undefined) return
    this.leading.end()
    this.leading = undefined
    this.election.postpone(this.options.heartbeat)
    this.setLoader(undefined, reason)
  }

  /** Stops leading, campaigning and following, because the log or the ids that those relied on are about to change. */
  standDown(reason: LeaderLossReason): void {
    this.stepDown(reason)
    this.election.withdraw()
    this.follower.stop(reason)
    this.leaderTerm = noTerm
  }

  transferLeadership(successor: string | undefined, reason: LeaderLossReason): void {
    if (successor === undefined) return
    this.send(successor, { kind: 'timeout-now', term: this.leaderTerm })
    this.stepDown(reason)
    this.election.postpone()
  }

  /** Sets the leader that accepts writes. Unanswered requests are resent. @param reason why the old one is gone */
  setLoader(name: string | undefined, reason: LeaderLossReason = 'resigned'): void {
    const changed = this.loader !== name
    if (changed && this.loader !== undefined) this.#lostLeader = { name: this.loader, reason }
    this.loader = name
    this.requests.leaderChanged()
    if (changed) this.emit({ kind: 'leader', name, lost: this.#lostLeader })
  }

  // Peers and voters

  get storeId(): string | undefined {
    return this.copy.storeId
  }

  /** The other nodes that have joined the store. */
  get nodes(): readonly string[] {
    return [...this.peers.keys()]
  }

  /** Whether a node has joined the store. Always true for this node. */
  isConnected(name: string): boolean {
    return name === this.options.self || this.peers.has(name)
  }

  /** A node has disconnected, or closed its store. */
  peerDown(peer: string, now: number): void {
    this.now = now
    this.peers.delete(peer)
    this.owners.disconnected(peer)
    this.handshake.forget(peer)
    this.leading?.removeFollower(peer)
    this.election.forgetVote(peer)
    this.updateVoters()
    this.follower.peerDown(peer)
    this.election.peerDown(peer)
  }

  /** A disconnected node is known to have closed its store, or its process to have exited. */
  peerExited(client: string, now: number): void {
    this.now = now
    this.owners.exited(client)
    this.voters.ended(client, Number.POSITIVE_INFINITY)
    this.updateVoters()
    if (this.voters.isSole) this.election.startSoon()
  }

  /** Drops a peer whose options differ, or whose messages are invalid. */
  exclude(peer: string, reason: string): void {
    this.peerDown(peer, this.now)
    this.emit({ kind: 'incompatible', peer, reason })
  }

  /** Whether this node's votes and acknowledgments are backed by its storage. */
  get counts(): boolean {
    return this.persistence.isWorking
  }

  /** Whether this node has a vote in the last configuration that is known to be committed, or in any later one. */
  get hasVote(): boolean {
    const { copy, log, table, voters } = this
    const isIn = (configuration: Configuration | undefined): boolean =>
      configuration?.sets.some((set) => set.some((voter) => copy.ids.includes(voter.copy))) === true
    if (voters.includesSelf || isIn(table.configuration)) return true
    if (voters.configuration === table.configuration) return false

    const pending = log.after(table.lastApplied.sequence)
    return pending.some(({ operation }) => operation.kind === 'configure' && isIn(operation.configuration))
  }

  /** Puts a configuration into effect. Without one, applies a change of the peers, the copy or the proofs. */
  updateVoters(configuration: Configuration | undefined = this.voters.configuration): void {
    this.voters.update(configuration)
    this.leading?.votersChanged()
    this.election.recount()
  }

  /** Finds the latest configuration, after entries were removed or the table was replaced. */
  findVoters(): void {
    const { log, table } = this
    for (let index = log.last.sequence; index > table.lastApplied.sequence; index--) {
      const operation = log.entry(index)?.operation
      if (operation?.kind === 'configure') return this.updateVoters(operation.configuration)
    }
    this.voters.update(table.configuration)
  }

  /** Asks for this node's vote and leadership to move to a node that is staying. It keeps working as a learner. */
  resign(): void {
    if (this.copy.isLeaving) return
    this.copy.isLeaving = true
    this.updateVoters()
    this.handshake.announce()
  }

  /** Leaves the store. The replica cannot be used afterwards. */
  close(): void {
    this.transferLeadership(this.leading?.succession.likeliestSuccessor, 'left')
    for (const peer of [...this.peers.keys(), ...this.handshake.strangers.keys()]) this.send(peer, { kind: 'bye' })
  }

  // The disk

  /**
   * Called when the disk fails or stalls. The replica acknowledges nothing until {@link saveSnapshot} or
   * `Persistence.resume` has succeeded.
   *
   * @param reason a human-readable message that names the directory and the cause
   */
  diskFailed(now: number, fault: DiskFault = 'failed', reason = `it has ${fault}`): void {
    this.now = now
    this.#diskFailure = reason
    const wasWorking = this.persistence.isWorking
    this.persistence.fail(fault)
    if (!wasWorking) return

    // The connections stay open, so the other voters would otherwise wait for a lease, and the other of a pair forever.
    const successor = this.leading?.succession.likeliestSuccessor
    const hasLed = this.leaderTerm.epoch > 0
    this.election.withdraw()
    this.stepDown('disk')
    this.copy.incarnation++
    this.updateVoters()
    this.handshake.announce()
    if (successor !== undefined) this.send(successor, { kind: 'timeout-now', term: this.leaderTerm })

    // Until this node has followed or led, its whole log comes from the disk.
    if (this.status.isReadOnly) this.commitTo(hasLed ? this.persistence.savedIndex : this.log.last.sequence)
    this.follower.replies.isDue = true
  }

  /** The rejection for writes while the disk has failed. Undefined if the disk works. */
  get diskRefusal(): Refusal | undefined {
    const { disk } = this.persistence
    if (disk === 'working' || disk === 'unused') return undefined
    return { code: 'ERR_STORE_DISK', message: `${this.options.self} cannot write to its disk: ${this.#diskFailure}` }
  }

  /** Rewrites the full state to disk, for example to recover from a disk failure. */
  saveSnapshot(now: number): void {
    this.now = now
    this.persistence.renew()
  }
}
