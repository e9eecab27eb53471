import type { StoredEntry } from '../../../../store/engine/stored-entry.ts'
import type { RaftTerm } from '../../../../store/engine/version.ts'
import { compareTerms, Version } from '../../../../store/engine/version.ts'
import type { Refusal, ReplicaAction, ReplicaOptions } from '../log/actions.ts'
import { LeaderComparison } from '../log/comparison.ts'
import { LruIndex } from '../log/eviction.ts'
import { type Quota, quotaRefusal } from '../log/growth.ts'
import { type Increment, type Log, type LogEntry, NO_WRITE, type Operation, type Origin } from '../log/log.ts'
import type {
  Appended,
  CompareReply,
  Hello,
  LeaseAnswer,
  LeaseEnd,
  LeaseLost,
  LeaseRequest,
  RefusalCode,
  Refused,
  ReplicaMessage,
  Request,
  Submit,
  Used,
} from '../log/messages.ts'
import { liveAt, type Table, type TableChange } from '../log/table.ts'
import { type ClientRequests, RequestBacklog } from './client-requests.ts'
import { ComputeLeaseTable } from './compute-leases.ts'
import type { EphemeralOwners } from './ephemeral.ts'
import { type AppendHead, type Copy, type FollowerProgress, Followers } from './followers.ts'
import { HeldRequests, isLagExempt } from './held-requests.ts'
import { LeaderExpiries, REMOVED_PER_ENTRY } from './leader-expiries.ts'
import type { Persistence } from './persistence.ts'
import { incrementToWrite, keepExpiries } from './relative-writes.ts'
import { SpeculativeTable } from './speculative-table.ts'

/** The leader rejects writes while it has more uncommitted entries than this. */
const MAX_UNCOMMITTED = 1_000_000
const MAX_UNCOMMITTED_BYTES = 512 * 1024 * 1024
/** Entries that a new leader indexes for expiry and eviction in one turn of the event loop. */
const INDEXED_PER_TURN = 10_000

/** Properties of the leader's term that are included in every append. */
export type TermInfo = Pick<AppendHead, 'acceptsWrites' | 'termStart'>

/** A read that waits for its index. Pass the same object to every call of {@link LogLeader.readIndexFor}. */
export interface IndexQuery {
  /** The reader's `Replica.votingTerm` at some point after the read began. */
  readonly term?: RaftTerm | undefined
}

/** The parts of a replica that its leader role uses. See `Replica` for their documentation. */
export interface LeaderContext {
  readonly options: ReplicaOptions
  readonly log: Log
  readonly table: Table
  readonly persistence: Persistence
  readonly requests: ClientRequests
  readonly owners: EphemeralOwners
  readonly peers: ReadonlyMap<string, Hello>
  readonly leaderTerm: RaftTerm
  readonly diskRefusal: Refusal | undefined
  readonly quota: Quota
  readonly now: number
  commitIndex: number
  allIndex: number
  tooLarge(operation: Operation | Increment): string | undefined
  applyTo(index: number, source: string): void
  send(to: string, message: ReplicaMessage): void
  emit(action: ReplicaAction): void
  wakeAfter(delay: number): void
}

/**
 * The leader role of a replica: appends the requests of all nodes to the log, replicates the log to the followers, and
 * removes expired values. A replica creates a new instance each time it becomes the leader.
 */
export abstract class LogLeader {
  readonly followers = new Followers()
  protected readonly replica: LeaderContext
  protected readonly facts: TermInfo
  protected readonly keyLeases: ComputeLeaseTable
  /** The last entry that must reach every node without delay: see `ReplicaOptions.lag`. */
  protected exactIndex = 0
  /** Every follower gets a message at the end of this turn, even if there is nothing new. */
  protected heartbeatDue = false
  readonly #backlog: RequestBacklog
  readonly #expiries: LeaderExpiries
  readonly #evictions: LruIndex | undefined
  /** The inherited entries that still have to be indexed. Undefined once indexing is complete. */
  #unindexed: Iterator<[string, StoredEntry]> | undefined
  readonly #speculative: SpeculativeTable
  /** This node's own requests. */
  readonly #held = new HeldRequests()
  /** Whether any node may have held requests. */
  #hasHeld = false
  /** At least one request in this turn needs `all` durability. */
  #waitsForAll = false

  constructor(replica: LeaderContext, facts: TermInfo) {
    const { log, now, options, owners, table } = replica
    const { cache, limits, wallOffset } = options
    this.replica = replica
    this.facts = facts
    this.#backlog = new RequestBacklog(limits)
    this.#expiries = new LeaderExpiries(table, wallOffset)
    this.#evictions = cache && new LruIndex(cache)
    this.#speculative = new SpeculativeTable(table)

    this.keyLeases = new ComputeLeaseTable(
      limits.leases,
      (key) => table.live(key, this.#expiries.wallTime(replica.now))?.version,
      (node, message) => this.#reply(node, message),
    )

    this.#unindexed = table.entries()
    this.#indexNext()
    owners.lead(table.ephemeral, now)
    this.#speculative.lead(log.after(table.lastApplied.sequence, Number.POSITIVE_INFINITY))
  }

  /** Whether key leases can be granted, which requires the table to contain everything earlier leaders committed. */
  protected abstract get grantsLeases(): boolean
  /** Whether a request can be appended now. */
  protected abstract canAppend(request: Request): boolean
  /** Explains why a write cannot get `all` durability. Undefined if it can. */
  protected abstract explainMissingCopy(): string | undefined
  /** Requests the acknowledgments that are needed to commit the next entries. */
  protected abstract awaitReplies(): void
  /** Requests the acknowledgments that `all` durability needs. */
  protected abstract awaitEveryCopy(): void
  /** Sends new entries to the followers. */
  abstract replicate(): void
  /** Handles a follower's acknowledgment. */
  abstract replyReceived(peer: string, reply: Appended): void
  /** Recomputes the commit index after this node or a follower has stored more of the log. */
  abstract advanceCommit(): void
  /** Whether every follower has been in contact since the given time. */
  protected abstract hasHeardFromAll(since: number): boolean

  /** False for a leader that only replicates until it can transfer its leadership to a node that may be the loader. */
  get acceptsWrites(): boolean {
    return this.facts.acceptsWrites
  }

  /** Whether work is left for the next turn. */
  get busy(): boolean {
    if (this.followers.busy) return true
    if (!this.acceptsWrites) return false
    return this.#unindexed !== undefined || this.#evictions?.isDue === true || this.#hasExpiryBacklog
  }

  get #hasExpiryBacklog(): boolean {
    // Like leases, a stream of removals has to wait during a handover, so that the successor can catch up.
    return this.#expiries.hasBacklog && this.grantsLeases
  }

  /** Whether every follower has been in contact since `since`, and no value or lease expires before `until`. */
  isQuiet(since: number, until: number): boolean {
    if (!this.hasHeardFromAll(since) || !this.keyLeases.isEmpty) return false
    return !this.replica.owners.hasAbsentOwners && !this.#expiries.isDue(until)
  }

  end(): void {
    this.followers.clear()
    this.replica.owners.stopLeading()
  }

  /** Removes a disconnected node. Returns whether it was a follower. */
  removeFollower(peer: string): boolean {
    this.keyLeases.nodeDown(peer, this.replica.now)
    return this.followers.delete(peer)
  }

  /** Revokes expired leases and removes expired values. */
  tick(): void {
    this.keyLeases.tick(this.replica.now)
    this.replica.owners.tick(this.replica.now)
    this.#removeExpired()
  }

  // Requests

  /** Handles a peer's message that only the leader can process. */
  receive(peer: string, message: Submit | LeaseRequest | LeaseEnd | Used): void {
    if (!this.acceptsWrites) return
    if (message.kind === 'used') return this.used(message.keys)
    if (message.kind === 'submit') {
      const { client } = this.replica.peers.get(peer) ?? {}
      // A node can submit requests only as itself.
      for (const request of message.requests) if (request.client === client) this.#accept(peer, request)
      return
    }
    if (!this.followers.has(peer)) return

    if (message.kind === 'lease-request') this.keyLeases.request(peer, message, this.replica.now)
    else this.keyLeases.end(peer, message.request, message.failure, this.replica.now)
  }

  /**
   * The last entry of the log, if the log has every acknowledged write and everything that this node has requested.
   * Undefined otherwise, for example during a handover.
   */
  readIndexFor(node: string, _query: IndexQuery): Version | undefined {
    const isComplete = this.acceptsWrites && this.grantsLeases && this.#heldRequests(node)?.isEmpty === true
    return isComplete ? this.replica.log.last : undefined
  }

  /** Marks keys as recently used, for LRU eviction. */
  used(keys: readonly string[]): void {
    for (const key of keys) this.#evictions?.used(key)
  }

  /** Releases a lease of this node. */
  endLease(request: number, failure: string | undefined): void {
    this.keyLeases.end(this.replica.options.self, request, failure, this.replica.now)
  }

  /**
   * Appends this node's requests, held requests that can now proceed, and removals of expired, evicted and orphaned
   * values.
   */
  takeRequests(): void {
    const { options, requests } = this.replica
    const { self } = options
    this.#indexNext()
    if (this.#hasExpiryBacklog) this.#removeExpired()
    this.#removeOrphans()
    this.#appendHeld()
    for (const request of requests.takeWrites(true)) this.#accept(self, request)
    this.#evict()
    if (this.grantsLeases) this.keyLeases.open(this.replica.now)
    for (const request of requests.takeLeases()) this.keyLeases.request(self, request, this.replica.now)
  }

  /** Sends a response to the requesting node, which may be this node. */
  #reply(node: string, message: Refused | LeaseAnswer | LeaseLost): void {
    const { options } = this.replica
    if (node === options.self) return this.replica.requests.answered(message)
    this.replica.send(node, message)
    // The node is now waiting for this value, so `lag` must not delay it.
    if (options.lag && message.kind === 'lease-answer' && message.answer.kind === 'value') {
      this.followers.get(node)?.requested(message.answer.version.sequence, false)
    }
  }

  #refuse(node: string, request: number, code: RefusalCode, message: string): void {
    this.#reply(node, { kind: 'refused', request, code, message })
  }

  /**
   * Appends a request, or holds it until it can be appended. Requests from non-followers are dropped, and resent later.
   */
  #accept(node: string, request: Request): void {
    const held = this.#heldRequests(node)
    if (held === undefined) return
    if (held.isEmpty && !this.#mustWait(node, request)) return this.#appendRequest(node, request)
    this.#hasHeld = true
    if (held.add(request, this.replica.options.limits)) return
    this.#refuse(node, request.request, 'ERR_LIMIT', 'this node has too many pending writes')
  }

  #heldRequests(node: string): HeldRequests | undefined {
    return node === this.replica.options.self ? this.#held : this.followers.get(node)?.held
  }

  #mustWait(node: string, request: Request): boolean {
    if (node !== this.replica.options.self && this.followers.get(node)?.hasReplied !== true) return true
    return !this.canAppend(request)
  }

  #appendHeld(): void {
    if (!this.#hasHeld) return
    this.#hasHeld = false
    for (const node of [this.replica.options.self, ...this.followers.keys()]) {
      const held = this.#heldRequests(node)
      for (const request of held?.take((each) => this.#mustWait(node, each)) ?? []) {
        this.#appendRequest(node, request)
      }
      if (held?.isEmpty === false) this.#hasHeld = true
    }
  }

  /** Appends a request to the log or rejects it. Ignores a request that is already in the log. */
  #appendRequest(node: string, request: Request): void {
    const { diskRefusal, leaderTerm, log, options, table } = this.replica
    const { fence, enclosingFences, lease, operation } = request
    const isOwn = node === options.self
    if (!isOwn && this.#backlog.has(request)) return

    // An earlier leader appended this request. The client gets the outcome when that entry is applied.
    if (this.#speculative.has(request)) return this.#markWaiting(node, request)

    const refuse = (code: RefusalCode, message: string): void => this.#refuse(node, request.request, code, message)
    const tooLarge = this.replica.tooLarge(operation)
    if (tooLarge !== undefined && !table.isOver(request.client, request.request)) return refuse('ERR_LIMIT', tooLarge)
    if (diskRefusal !== undefined) return refuse('ERR_STORE_DISK', diskRefusal.message)
    const noRoom = quotaRefusal(operation, table, options.cache, this.replica.quota)
    if (noRoom !== undefined && !table.isOver(request.client, request.request))
      return refuse(noRoom.code, noRoom.message)
    const missingCopy = request.all ? this.explainMissingCopy() : undefined
    if (missingCopy !== undefined) return refuse('ERR_NO_QUORUM', missingCopy)

    const uncommitted = log.last.sequence - table.lastApplied.sequence
    if (uncommitted > MAX_UNCOMMITTED || (uncommitted > 1000 && log.bytes > MAX_UNCOMMITTED_BYTES)) {
      return refuse('ERR_LIMIT', 'the loader has too many uncommitted writes')
    }

    // Skip the fence check for a request that was already applied, so that it gets its original outcome.
    const isLost =
      (fence !== undefined && !this.#speculative.hasFence(fence)) ||
      enclosingFences?.some((each) => !this.#speculative.hasFence(each))
    if (isLost && !table.isOver(request.client, request.request)) {
      return refuse('ERR_LOCK_LOST', 'the lock with this fence is no longer held, or belongs to another store')
    }

    if (lease !== undefined) {
      const key = operation.kind === 'write' ? operation.writes[0]?.key : undefined
      if (key === undefined || !this.keyLeases.isHeld(node, lease, key)) {
        return refuse('ERR_COMPUTE_TIMEOUT', 'the lease expired before the value was written')
      }
    }

    if (!isOwn && !this.#backlog.add(request)) {
      return refuse('ERR_LIMIT', 'this node has too many pending writes')
    }

    const at = this.#expiries.wallTime(this.replica.now)
    const appended =
      operation.kind === 'increment'
        ? this.#resolveIncrement(request, operation, at)
        : this.keyLeases.screen(node, lease, keepExpiries(operation, this.#speculative, at))
    if (lease !== undefined) {
      const version = new Version(leaderTerm.epoch, leaderTerm.loader, log.last.sequence + 1)
      this.keyLeases.completed(node, lease, version)
    }

    const isComputed = lease !== undefined && appended.kind === 'write'
    this.#append(request, isComputed ? { ...appended, isComputed } : appended, at)
    if (lease !== undefined || isLagExempt(request)) this.exactIndex = log.last.sequence
    this.#markWaiting(node, request)
  }

  /** Records that the node is waiting for the last log entry to be replicated. */
  #markWaiting(node: string, { all }: Request): void {
    this.#waitsForAll ||= all
    this.followers.get(node)?.requested(this.replica.log.last.sequence, all)
  }

  /**
   * Turns an increment into a compare-and-set on the version that it read, so that no increment is lost or applied
   * twice, whatever else is in the log.
   */
  #resolveIncrement({ client, request }: Request, increment: Increment, at: number): Operation {
    const isOver = this.replica.table.isOver(client, request)
    const write = isOver
      ? undefined
      : incrementToWrite(increment, liveAt(this.#speculative.read(increment.key), at), at)
    return write === undefined ? NO_WRITE : { kind: 'write', writes: [write] }
  }

  #indexNext(): void {
    for (let count = 0; this.#unindexed !== undefined && count < INDEXED_PER_TURN; count++) {
      const { done, value } = this.#unindexed.next()
      if (done) {
        this.#unindexed = undefined
        this.#evictions?.indexed()
      } else {
        this.#expiries.add(value[1])
        this.#evictions?.add(value[1])
      }
    }
  }

  #removeExpired(): void {
    const { at, expired } = this.#expiries.take(this.replica.now, this.replica.log.last.sequence + 1)
    for (let start = 0; start < expired.length; start += REMOVED_PER_ENTRY) {
      this.appendOwn({ kind: 'expire', expired: expired.slice(start, start + REMOVED_PER_ENTRY) }, at)
    }
  }

  /** Evicts the least recently used values while the store exceeds its limits. */
  #evict(): void {
    while (this.#evictions?.isDue) {
      const evicted = this.#evictions.take(REMOVED_PER_ENTRY).flatMap((key) => this.replica.table.read(key) ?? [])
      this.appendOwn({ kind: 'expire', expired: evicted.map(({ key, version }) => ({ key, version })) })
    }
  }

  /** Removes the ephemeral values whose owners are gone. */
  #removeOrphans(): void {
    for (;;) {
      const expired = this.replica.owners.takeOrphans(this.replica.now, REMOVED_PER_ENTRY)
      if (expired.length === 0) return
      this.appendOwn({ kind: 'expire', expired })
    }
  }

  // Log and table

  /** Appends an operation that originates from the leader rather than a client. */
  appendOwn(operation: Operation, at?: number): void {
    this.#append({ client: '', request: 0, floor: 0 }, operation, at)
    if (operation.kind !== 'expire') this.exactIndex = this.replica.log.last.sequence
  }

  /** @param at when the entry is ordered, in milliseconds since 1970 */
  #append(
    { client, request, floor }: Origin,
    operation: Operation,
    at = this.#expiries.wallTime(this.replica.now),
  ): void {
    const { leaderTerm, log } = this.replica
    const version = new Version(leaderTerm.epoch, leaderTerm.loader, log.last.sequence + 1)
    const entry = { version, at, client, request, floor, operation }
    log.append(entry)
    this.#speculative.appended(entry)
  }

  /** Called when an entry has been applied to this node's table. */
  applied(entry: LogEntry): void {
    if (compareTerms(entry.version, this.replica.leaderTerm) === 0) this.#backlog.applied(entry)
    this.#speculative.applied(entry)
    if (entry.operation.kind !== 'write') return
    for (const { key } of entry.operation.writes) this.keyLeases.applied(key, entry.version, this.replica.now)
  }

  tableChanged(change: TableChange): void {
    const { entry, key, previous } = change
    this.#evictions?.changed(key, entry)
    this.#expiries.changed(change)
    this.replica.owners.changed(previous, entry, this.replica.now)
    if ((previous ?? entry)?.owner !== undefined) this.exactIndex = this.replica.log.last.sequence
    this.#speculative.changed(previous, entry)
  }

  // Followers

  /**
   * Sends new entries and commit indexes to the followers. The follower with the most recent request goes first,
   * because it is waiting for the result.
   *
   * @param needsHeartbeat whether a follower must get a message and reply to it, although no heartbeat is due
   */
  protected sendToFollowers(sentAt = this.replica.now, needsHeartbeat?: (follower: FollowerProgress) => boolean): void {
    const { allIndex, commitIndex, leaderTerm: term, log, options } = this.replica
    const { lag = 0 } = options
    const head: AppendHead = { term, commitIndex, allIndex, sentAt, ...this.facts }
    const followers = [...this.followers].sort(([, a], [, b]) => b.lastRequested - a.lastRequested)
    if (this.#waitsForAll) this.awaitEveryCopy()
    else this.awaitReplies()
    this.#waitsForAll = false

    for (const [peer, follower] of followers) {
      const heartbeat = needsHeartbeat?.(follower) === true || this.heartbeatDue
      const delayMs = heartbeat || lag === 0 ? 0 : follower.timeToWait(log, head, lag, this.exactIndex)
      if (delayMs > 0) {
        this.replica.wakeAfter(delayMs)
        continue
      }
      for (const message of follower.nextMessages(log, head, heartbeat, () => this.snapshotFor(peer, follower))) {
        this.replica.send(peer, message)
      }
    }

    this.heartbeatDue = false
  }

  /** Takes a snapshot for a follower that has diverged, or that needs entries which have been trimmed. */
  protected snapshotFor(peer: string, { sentIndex }: FollowerProgress): Copy {
    const snapshot = this.replica.table.snapshot()
    const other = { peer, isEmpty: sentIndex === 0 }
    return { snapshot, comparison: LeaderComparison.start(this.replica, snapshot.id, other) }
  }

  compareReplyReceived(peer: string, { id, step }: CompareReply): void {
    const comparison = this.followers.get(peer)?.comparison
    if (comparison?.id === id) comparison.receive(step)
  }
}
