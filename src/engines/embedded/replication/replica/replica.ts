import { isDeepStrictEqual } from 'node:util'
import type { Durability } from '../../../../store/engine/engine.ts'
import type { StoreError } from '../../../../store/engine/store-error.ts'
import { ownerId, type StoredEntry } from '../../../../store/engine/stored-entry.ts'
import type { RaftTerm, Version } from '../../../../store/engine/version.ts'
import type {
  LeaderChange,
  LeaderLossReason,
  Refusal,
  ReplicaAction,
  ReplicaMeta,
  ReplicaOptions,
  Saved,
} from '../log/actions.ts'
import type { Differences } from '../log/comparison.ts'
import { explainOversizedWrite, ReadKeys } from '../log/eviction.ts'
import { addsData, type Quota } from '../log/growth.ts'
import { type Increment, Log, type LogEntry, noTerm, type Operation, retentionBounds } from '../log/log.ts'
import { type Hello, highestTermIn, MAX_TERM_JUMP, type ReplicaMessage } from '../log/messages.ts'
import type { Snapshot, TableState } from '../log/snapshot.ts'
import { Table, type TableChange } from '../log/table.ts'
import { AckScheduler } from './ack-scheduler.ts'
import { ClientRequests } from './client-requests.ts'
import { invalidatedBy } from './compute-leases.ts'
import { EphemeralOwners } from './ephemeral.ts'
import type { IndexQuery, LogLeader } from './log-leader.ts'
import { type DiskFault, Persistence } from './persistence.ts'
import { explainLoaderConflict } from './setup.ts'
import { SnapshotReceiver } from './snapshot-receiver.ts'
import { TickScheduler } from './tick-scheduler.ts'

/**
 * One node's copy of the replicated log, and of the table built from it. This class handles requests, saves and
 * snapshots, and `raft/` decides who leads and what is committed. Leader-only logic is in {@link LogLeader}, and a
 * snapshot belongs to {@link SnapshotReceiver} until it is complete.
 *
 * A replica is a deterministic state machine with no clock, disk or network, so that it can be tested in simulation.
 * The engine calls a method for each event, passing the monotonic time, and then executes `actions`. It calls `flush`
 * at the end of each event loop turn, which batches that turn's entries into one message per follower and one save.
 *
 * The fields' invariants hold between events.
 */
export abstract class Replica {
  /**
   * The state machine. Invariant: `log.base <= table.lastApplied <= log.last`, and the log has that version at that index.
   * The table has exactly the entries up to {@link commitIndex}.
   */
  readonly table: Table
  /** The owner ID of this node's ephemeral values. */
  readonly owner: number
  /** Pending side effects, in order. The engine drains this queue. */
  actions: ReplicaAction[] = []
  /** Tells the engine when to call {@link Replica.tick} next. */
  readonly ticks: TickScheduler
  readonly options: ReplicaOptions
  /**
   * Invariant: indexes are consecutive, and an entry is trimmed only after it is applied. An applied entry is never
   * truncated: only a snapshot can replace it.
   */
  readonly log = new Log()
  /** Invariant: `persistence.savedIndex <= log.last.sequence`. */
  readonly persistence: Persistence
  /** This node's pending requests to the leader. */
  readonly requests: ClientRequests
  /**
   * This node's compute leases by key, which are marked when it applies a deletion. An unmarked lease proves something
   * only while {@link logGaps} stays the same.
   */
  readonly leasedKeys = new Map<string, { hasSeenDeletion: boolean }>()
  /** Counts the events that may have hidden a deletion from this node, which are snapshots. Never decreases. */
  logGaps = 0
  /**
   * The nodes that have sent a compatible hello, and have not disconnected or closed the store since. Other nodes'
   * messages are ignored, except for a hello.
   */
  readonly peers = new Map<string, Hello>()
  readonly owners: EphemeralOwners
  /**
   * The term in which this node follows or leads, or last did. Invariant: on a leader, the last log entry has this term.
   * It is never later than `Voter.currentTerm`.
   */
  leaderTerm: RaftTerm = noTerm
  /**
   * The current leader, if it is known and accepts writes. The public API calls it the loader. Invariant: it names this
   * node whenever {@link acceptsWrites} is true. It changes only in {@link setLeader}, so that no request misses a change.
   */
  leader: string | undefined
  /**
   * The highest index that a quorum is known to have stored. It equals `table.lastApplied.sequence`, and decreases only if a
   * snapshot replaces another history.
   */
  commitIndex = 0
  /**
   * The highest index that all nodes are known to have stored. Invariant: on a leader, `allIndex <= commitIndex`. A new
   * leader starts from 0 and its followers copy its value, so it can decrease.
   */
  allIndex = 0
  /** Why writes that add data are rejected: this node or a peer is short of memory. Set by the engine. */
  full: string | undefined
  /** Set by the engine. */
  quota: Quota = { bytes: Number.POSITIVE_INFINITY, reason: '' }
  /** Why this copy no longer takes part in the store: it has writes that the other nodes' history lacks. */
  split: string | undefined
  /** The node is still looking for its peers, so a loader or member that is not connected may well be running. */
  isSearching = false
  /** Why the store cannot be founded. Set by the engine. */
  foundingProblem: string | undefined
  /** Why the directory keeps this copy from leading. Calls that time out fail with it. Set by the engine. */
  directoryProblem: Pick<StoreError, 'code' | 'message'> | undefined
  /** The previous value of {@link leader}, and why it changed. Undefined until a leader has been lost. */
  #lostLeader: LeaderChange['lost']
  /** The monotonic time of the current event, so it never decreases. */
  now = Number.NEGATIVE_INFINITY
  /** Undefined unless this node is the leader. */
  protected abstract readonly leading: LogLeader | undefined
  /** Decides when this node acknowledges the leader's appends. */
  protected readonly replies = new AckScheduler()
  protected readonly receiver = new SnapshotReceiver(this)
  /** Defined exactly if the store has cache limits. */
  readonly #readKeys: ReadKeys | undefined
  /** The time of the extra tick requested by {@link wakeAfter}. */
  #wakesAt = Number.NEGATIVE_INFINITY
  /** The reason for the last disk fault. It applies only while `persistence.isWorking` is false. */
  #diskFailure = ''

  constructor(options: ReplicaOptions) {
    const { cache, client, durable, limits, reader } = options
    this.options = options
    this.ticks = new TickScheduler(options.heartbeat)

    const emit = (action: ReplicaAction): void => this.emit(action)
    this.table = new Table(reader, {
      change: (change) => this.tableChanged(change),
      replaced: (changes) => {
        this.logGaps++
        this.emit({ kind: 'replaced', changes })
      },
    })

    this.persistence = new Persistence(durable, () => this.meta(), emit)
    this.requests = new ClientRequests(client, limits, emit)
    this.#readKeys = cache && new ReadKeys()
    this.owner = ownerId(client)
    this.owners = new EphemeralOwners(this.owner, options)
  }

  /** The other nodes that have joined the store. */
  get nodes(): readonly string[] {
    return [...this.peers.keys()]
  }

  /** This node is the leader, and accepts writes. */
  get acceptsWrites(): boolean {
    return this.leading?.acceptsWrites === true
  }

  /** {@link flush} has more to do, and must be called again. */
  get busy(): boolean {
    return this.leading?.busy === true || this.receiver.comparison?.busy === true
  }

  /**
   * Whether nothing is due before the next heartbeat, so that {@link tick} can wait until then. Always false if `lease`
   * is too short to allow for slower ticks.
   */
  isQuiet(now: number): boolean {
    const { heartbeat, lease } = this.options
    if (!this.ready || !this.requests.isEmpty || this.#readKeys !== undefined || lease < 4 * heartbeat) return false
    const since = now - 1.5 * heartbeat
    return this.leading === undefined ? this.hasHeardFromLeader(since) : this.leading.isQuiet(since, now + heartbeat)
  }

  /** Whether the leader has been in contact since the given time. */
  protected abstract hasHeardFromLeader(since: number): boolean
  /** Whether the replica is up to date and can submit writes. */
  abstract get ready(): boolean
  /** A human-readable reason why the replica is not ready. Undefined if it only needs more time. */
  abstract get missing(): string | undefined
  abstract get role(): 'loader' | 'follower' | 'recovering' | 'joining'

  /** Returns a key's entry, and records the read for LRU eviction. */
  read(key: string): StoredEntry | undefined {
    const entry = this.table.read(key)
    if (entry !== undefined) this.#readKeys?.add(entry)
    return entry
  }

  /** See {@link LogLeader.readIndexFor}. Undefined if this node does not lead. */
  readIndexFor(node: string, query: IndexQuery): Version | undefined {
    return this.leading?.readIndexFor(node, query)
  }

  /** This node has helped to elect no leader after this term. Undefined unless it counts toward a quorum. */
  abstract get votingTerm(): RaftTerm | undefined

  /** The table, or the snapshot that is arriving to replace it if that is already larger. */
  get largestTable(): { readonly size: number; readonly bytes: number } {
    const incoming = this.receiver.entries
    return incoming !== undefined && incoming.bytes > this.table.bytes ? incoming : this.table
  }

  /** Explains why an operation does not fit into the cache limits, or into memory. Undefined if it fits. */
  tooLarge(operation: Operation | Increment): string | undefined {
    const { cache } = this.options
    if (this.full !== undefined && addsData(operation, this.table, cache)) return this.full
    return cache !== undefined && operation.kind === 'write'
      ? explainOversizedWrite(cache, operation.writes)
      : undefined
  }

  // Events

  /** Loads the saved state. Must be called before any other event. */
  abstract restore(saved: Saved): void

  /** Called when a node connects. That node may not have opened the store. */
  peerUp(peer: string): void {
    this.send(peer, this.hello(true))
  }

  /** A node has disconnected, or closed its store. */
  peerDown(peer: string, now: number): void {
    this.now = now
    this.peers.delete(peer)
    this.owners.disconnected(peer)
  }

  /** A disconnected node is known to have closed its store, or its process to have exited. */
  peerExited(_peer: string, client: string, now: number): void {
    this.now = now
    this.owners.exited(client)
  }

  /** Whether the proof that a client has exited could still restore a quorum. */
  abstract awaitsExitOf(client: string): boolean
  /** Called about four times per heartbeat, or once per heartbeat while {@link isQuiet}. */
  abstract tick(now: number): void
  /** Makes the leader's next fencing tokens higher than `floor`. */
  abstract raiseFence(floor: number): void
  protected abstract hello(wantsReply: boolean): Hello
  /** @param known the previous hello from the same incarnation, if any */
  protected abstract helloReceived(peer: string, hello: Hello, known: Hello | undefined): void
  /** Handles the messages that {@link receive} does not. */
  protected abstract handle(peer: string, message: ReplicaMessage): void
  /** Lets a follower acknowledge appends at the end of a turn. */
  protected abstract replyToLeader(): void
  protected abstract get highestTerm(): number
  /** Why writes are rejected while there is no leader. Undefined if they should wait for a leader. */
  protected abstract refusal(): Refusal | undefined
  /** Returns a rejection if none of the nodes in the `loader` option is available. */
  protected loaderRefusal(isAvailable: (name: string) => boolean): Refusal | undefined {
    const { loader } = this.options
    if (loader?.some(isAvailable) !== false) return undefined
    const why = this.foundingProblem === undefined ? '' : `; ${this.foundingProblem}`
    return { code: 'ERR_NO_LOADER', message: `no node that can be loader is connected: ${loader.join(', ')}${why}` }
  }

  /** Whether a node has joined the store. Always true for this node. */
  isConnected(name: string): boolean {
    return name === this.options.self || this.peers.has(name)
  }

  protected abstract meta(): ReplicaMeta
  protected abstract afterDiskFailure(): void
  /** Called when the disk has caught up after a fault. */
  protected abstract afterDiskRecovery(): void
  protected abstract snapshotInstalled(lastIncluded: Version): void
  /** The log entries to keep when a snapshot is installed. */
  protected abstract entriesToKeep(lastIncluded: Version): readonly LogEntry[]

  /** Checks deadlines. Called for messages as well as ticks, because I/O callbacks can run before overdue timers. */
  protected abstract checkDeadlines(): void

  receive(peer: string, message: ReplicaMessage, now: number): void {
    this.now = now
    this.checkDeadlines()
    if (message.kind !== 'hello' && !this.peers.has(peer)) return

    this.owners.contacted(peer, now)
    if (highestTermIn(message) > this.highestTerm + MAX_TERM_JUMP) {
      this.peerDown(peer, now)
      return this.emit({ kind: 'incompatible', peer, reason: 'it sent an epoch that is too high' })
    }
    if (message.kind === 'hello') return this.#receiveHello(peer, message)

    switch (message.kind) {
      case 'bye': {
        const { client } = this.peers.get(peer) as Hello
        this.peerDown(peer, now)
        return this.peerExited(peer, client, now)
      }
      case 'refused':
      case 'lease-answer':
      case 'lease-lost':
        if (peer === this.leader) this.requests.answered(message)
        return
      case 'submit':
      case 'lease-request':
      case 'lease-end':
      case 'used':
        return this.leading?.receive(peer, message)
      case 'appended':
        return this.leading?.replyReceived(peer, message)
      case 'compare-reply':
        return this.leading?.compareReplyReceived(peer, message)
      case 'snapshot-received':
        return this.leading?.followers.get(peer)?.partReceived(message.id, message.index)
      default:
        this.handle(peer, message)
    }
  }

  /** Whether to replicate with a compatible node. If not, the replica has answered its hello as it sees fit. */
  protected abstract admits(peer: string, hello: Hello): boolean

  #receiveHello(peer: string, hello: Hello): void {
    if (!isDeepStrictEqual(hello.loader, this.options.loader)) {
      this.peerDown(peer, this.now)
      this.emit({ kind: 'incompatible', peer, reason: explainLoaderConflict(hello.loader, this.options.loader) })
      return
    }

    if (!this.admits(peer, hello)) return

    let known = this.peers.get(peer)
    if (known !== undefined && known.client !== hello.client) {
      known = undefined
      this.peerDown(peer, this.now)
    }

    if (hello.wantsReply) this.send(peer, this.hello(false))
    this.peers.set(peer, hello)
    this.owners.connected(peer, hello.client, this.now)
    this.helloReceived(peer, hello, known)
  }

  /** Called when this save and all earlier saves are on disk. */
  saved(id: number, now: number): void {
    this.now = now
    const wasWorking = this.persistence.isWorking
    const hasMore = this.persistence.saved(id)
    if (!wasWorking && this.persistence.isWorking) this.afterDiskRecovery()
    if (hasMore) this.#logSaved()
    this.persistence.runAfter(id)
  }

  #logSaved(): void {
    if (this.leading !== undefined) return this.leading.advanceCommit()
    this.replies.stored()
  }

  /**
   * Called when the disk fails or stalls. The replica acknowledges nothing until {@link saveSnapshot} or
   * {@link saveBacklog} has succeeded.
   *
   * @param reason a human-readable message that names the directory and the cause
   */
  diskFailed(now: number, fault: DiskFault = 'failed', reason = `it has ${fault}`): void {
    this.now = now
    this.#diskFailure = reason
    const wasWorking = this.persistence.isWorking
    this.persistence.fail(fault)
    if (wasWorking) this.afterDiskFailure()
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
    const { log, table } = this
    const entries = log.after(table.lastApplied.sequence, Number.POSITIVE_INFINITY)
    this.persistence.renew(() => table.snapshot(), entries, log.last.sequence)
  }

  /** The size of the log entries that the disk lacks. Infinite if it needs the full state. */
  get backlogBytes(): number {
    const { savedIndex } = this.persistence
    return savedIndex > 0 && this.log.at(savedIndex) ? this.log.bytesAfter(savedIndex) : Number.POSITIVE_INFINITY
  }

  /** Recovers from a disk fault by continuing the log, which takes less space. {@link backlogBytes} must be finite. */
  saveBacklog(): void {
    const { log, persistence } = this
    persistence.resume(log.after(persistence.savedIndex, Number.POSITIVE_INFINITY), log.last.sequence)
  }

  /**
   * Releases one of this node's leases or cancels the wait for it. With `failure`, all requests waiting for the value
   * fail.
   */
  endLease(request: number, failure: string | undefined, now: number): void {
    this.now = now
    if (!this.requests.endLease(request)) return
    if (this.acceptsWrites) this.leading?.endLease(request, failure)
    else if (this.leader !== undefined) this.send(this.leader, { kind: 'lease-end', request, failure })
  }

  /** Tells the leader which keys were read on this node. Call it a few times per heartbeat. */
  reportReads(): void {
    const keys = this.#readKeys?.take() ?? []
    if (keys.length === 0 || this.leader === undefined) return
    if (this.acceptsWrites) this.leading?.used(keys)
    else this.send(this.leader, { kind: 'used', keys })
  }

  /** Sends and saves everything that has accumulated in this event loop turn. */
  flush(now: number): void {
    this.now = now
    this.checkDeadlines()
    this.#sendRequests()
    this.receiver.advance()

    const after = (index: number): readonly LogEntry[] => this.log.after(index, Number.POSITIVE_INFINITY)
    if (this.persistence.saveLog(this.log.last.sequence, after, this.commitsAlone)) this.#logSaved()
    if (this.leading === undefined) this.replyToLeader()
    else this.leading.replicate()
    this.#trimLog()
    this.requests.settle((durability) => this.#durableIndex(durability), this.table.lastApplied)
    this.log.share(this.table.lastApplied.sequence, (key) => this.table.read(key))

    // Settled requests have made room in the window.
    if (!this.acceptsWrites) this.#sendRequests()
  }

  /** Whether this node leads, and is a quorum by itself. */
  protected abstract get commitsAlone(): boolean

  /** Leaves the store. The replica cannot be used afterwards. */
  close(): void {
    for (const peer of this.peers.keys()) this.send(peer, { kind: 'bye' })
  }

  /** Returns the full state for a new log file, so that older files can be deleted. */
  checkpoint(): { readonly meta: ReplicaMeta; readonly state: Snapshot; readonly entries: readonly LogEntry[] } {
    const state = this.table.snapshot()
    return { meta: this.meta(), state, entries: this.log.after(state.lastIncluded.sequence, Number.POSITIVE_INFINITY) }
  }

  emit(action: ReplicaAction): void {
    this.actions.push(action)
  }

  /** Asks the engine to call {@link tick} within `delay` milliseconds. */
  wakeAfter(delay: number): void {
    const at = this.now + delay
    if (this.#wakesAt > this.now && this.#wakesAt <= at) return
    this.#wakesAt = at
    this.emit({ kind: 'wake', delay })
  }

  send(to: string, message: ReplicaMessage): void {
    this.actions.push({ kind: 'send', to, message })
  }

  /** Sends the requests of this node to the leader, or appends them if this node is the leader. */
  #sendRequests(): void {
    if (this.leading?.acceptsWrites) {
      // Report reads first, so that this turn's writes rank as more recently used.
      this.reportReads()
      return this.leading.takeRequests()
    }
    if (this.requests.allSent) return

    const { leader } = this
    if (leader === undefined || !this.peers.has(leader)) {
      const refusal = this.isSearching && this.split === undefined ? undefined : this.refusal()
      if (refusal !== undefined) this.requests.refuseAll(refusal)
      return
    }

    const requests = [...this.requests.takeWrites(false)]
    if (requests.length > 0) this.send(leader, { kind: 'submit', requests })

    for (const request of this.requests.takeLeases()) this.send(leader, request)
  }

  /** Sets the leader that accepts writes. Unanswered requests are resent. @param reason why the old one is gone */
  protected setLeader(name: string | undefined, reason: LeaderLossReason = 'resigned'): void {
    const changed = this.leader !== name
    if (changed && this.leader !== undefined) this.#lostLeader = { name: this.leader, reason }
    this.leader = name
    this.requests.leaderChanged()
    if (changed) this.emit({ kind: 'leader', name, lost: this.#lostLeader })
  }

  // Log and table

  /** Applies the log up to an index. */
  applyTo(index: number, source: string): void {
    this.table.source = source
    for (let next = this.table.lastApplied.sequence + 1; next <= index; next++) {
      const entry = this.log.entry(next)
      if (entry === undefined) return
      const outcome = this.table.apply(entry)
      if (outcome !== undefined && entry.client === this.options.client) {
        this.requests.decided(entry.request, outcome, next, entry)
      }
      if (this.leasedKeys.size > 0)
        for (const lease of invalidatedBy(entry.operation, this.leasedKeys)) lease.hasSeenDeletion = true
      this.leading?.applied(entry)
    }
  }

  protected tableChanged(change: TableChange): void {
    this.leading?.tableChanged(change)
    this.emit({ kind: 'change', change })
  }

  /** Removes the log entries after an index. */
  protected truncate(index: number): void {
    this.log.truncate(index)
    this.persistence.truncated(index)
  }

  protected restoreLog({ state, entries }: Saved): void {
    if (state !== undefined) {
      this.table.load(state)
      this.log.reset(state.lastIncluded)
    }
    for (const entry of entries) this.log.append(entry)
    this.persistence.restored(this.log.last.sequence)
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

  /** Returns the highest log index that has the given durability. */
  #durableIndex(durability: Durability): number {
    return durability === 'all' ? this.allIndex : this.commitIndex
  }

  /** This node may have applied entries of another history, in which the same versions have other values. */
  protected abstract get hasDiverged(): boolean

  /** @param unshared this node's differences, if `state` has only the leader's */
  protected install(state: TableState, unshared: Differences | undefined, from: string): void {
    this.table.source = from
    const { lastIncluded } = state
    const entries = this.entriesToKeep(lastIncluded)
    if (unshared === undefined) this.table.install(state, this.hasDiverged)
    else this.table.patch(state, unshared)
    this.log.reset(lastIncluded)
    for (const entry of entries) this.log.append(entry)
    this.persistence.replaced(() => this.table.snapshot(), entries, this.log.last.sequence)
    this.requests.tableReplaced(lastIncluded, (request) => this.table.outcome(this.options.client, request))
    this.snapshotInstalled(lastIncluded)
  }
}
