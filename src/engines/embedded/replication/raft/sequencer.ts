import { setLatest } from '../../../../base/maps.ts'
import type { StoredEntry } from '../../../../store/engine/stored-entry.ts'
import { compareTerms, Version } from '../../../../store/engine/version.ts'
import { LruIndex } from '../log/eviction.ts'
import { quotaRefusal } from '../log/growth.ts'
import { type Increment, type LogEntry, NO_WRITE, type Operation, type Origin, sizeOf } from '../log/log.ts'
import type { ClientMessage, LeaseAnswer, LeaseLost, Refused, Request } from '../log/messages.ts'
import { liveAt, MAX_SESSIONS, type TableChange } from '../log/table.ts'
import { RequestBacklog } from '../replica/client-requests.ts'
import { ComputeLeaseTable } from '../replica/compute-leases.ts'
import type { Followers } from '../replica/followers.ts'
import { HeldRequests, isLagExempt } from '../replica/held-requests.ts'
import { LeaderExpiries, REMOVED_PER_ENTRY } from '../replica/leader-expiries.ts'
import { incrementToWrite, keepExpiries } from '../replica/relative-writes.ts'
import { SpeculativeTable } from '../replica/speculative-table.ts'
import type { ReplicaState } from './replica-state.ts'
import type { Succession } from './succession.ts'

/** The leader rejects writes while it has more uncommitted entries than this. */
const MAX_UNCOMMITTED = 1_000_000
const MAX_UNCOMMITTED_BYTES = 512 * 1024 * 1024
/** The fraction of the disk quota that uncommitted entries may take. Compaction cannot remove them. */
const UNCOMMITTED_QUOTA_SHARE = 1 / 8
/** Entries that a new leader indexes for expiry and eviction in one turn of the event loop. */
const INDEXED_PER_TURN = 10_000

type Reason = Pick<Refused, 'code' | 'message'>

const TOO_MANY_WRITES: Reason = { code: 'ERR_LIMIT', message: 'this node has too many pending writes' }

/** What a sequencer needs from its `Leader`. */
interface LeaderState {
  readonly acceptsWrites: boolean
  readonly termStart: number
  readonly ready: boolean
  readonly hasStarted: boolean
  readonly followers: Followers
  readonly succession: Succession
}

/**
 * Decides what enters a leader's log: it appends, holds or refuses the requests of all nodes, and appends the removal of
 * expired, evicted and orphaned values. Only it writes to the log while this node leads.
 */
export class Sequencer {
  /** The last entry that must reach every node without delay: see `ReplicaOptions.lag`. */
  exactIndex = 0
  readonly #replica: ReplicaState
  readonly #leader: LeaderState
  readonly #keyLeases: ComputeLeaseTable
  readonly #backlog: RequestBacklog
  /** Each client's highest request that this leader has inherited, or has appended for a peer. */
  readonly #latestRequests = new Map<string, number>()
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

  constructor(replica: ReplicaState, leader: LeaderState) {
    const { log, now, options, owners, table } = replica
    const { cache, limits, wallOffset } = options
    this.#replica = replica
    this.#leader = leader
    this.#backlog = new RequestBacklog(limits)
    this.#expiries = new LeaderExpiries(table, wallOffset)
    this.#evictions = cache && new LruIndex(cache)
    this.#speculative = new SpeculativeTable(table)

    this.#keyLeases = new ComputeLeaseTable(
      limits.leases,
      (key) => table.live(key, this.#expiries.wallTime(replica.now))?.version,
      (node, message) => this.#reply(node, message),
    )

    this.#unindexed = table.entries()
    this.#indexNext()
    owners.lead(table.ephemeral, now)
    const unapplied = log.after(table.lastApplied.sequence)
    this.#speculative.lead(unapplied)
    for (const { client, outcomes } of table.sessions()) for (const [request] of outcomes) this.#track(client, request)
    for (const { client, request } of unapplied) this.#track(client, request)
  }

  // Requests

  /** @param node the sender, which may be this node */
  receive(node: string, message: ClientMessage): void {
    const { now, peers } = this.#replica
    if (message.kind === 'submit') {
      const client = peers.get(node)?.client
      // A node can submit requests only as itself.
      for (const request of message.requests) if (request.client === client) this.#accept(node, request)
    } else if (message.kind === 'used') {
      for (const key of message.keys) this.#evictions?.used(key)
    } else if (this.#heldRequests(node) !== undefined) {
      if (message.kind === 'lease-request') this.#keyLeases.request(node, message, now)
      else this.#keyLeases.end(node, message.request, message.failure, now)
    }
  }

  /**
   * Appends this node's requests, held requests that can now proceed, and removals of expired, evicted and orphaned
   * values.
   */
  takeRequests(): void {
    const { options, requests } = this.#replica
    const { self } = options
    this.#indexNext()
    if (this.#hasExpiryBacklog) this.#removeExpired()
    this.#removeOrphans()
    this.#appendHeld()
    for (const request of requests.takeWrites(true)) this.#accept(self, request)
    this.#evict()
    if (this.#leader.ready) this.#keyLeases.open(this.#replica.now)
    for (const request of requests.takeLeases()) this.#keyLeases.request(self, request, this.#replica.now)
  }

  /**
   * Appends a request, or holds it until it can be appended. Requests from non-followers are dropped, and resent later.
   */
  #accept(node: string, request: Request): void {
    const held = this.#heldRequests(node)
    if (held === undefined) return
    if (held.isEmpty && !this.#mustWait(node, request)) return this.#appendRequest(node, request)
    this.#hasHeld = true
    if (held.add(request, this.#replica.options.limits)) return
    this.#refuse(node, request, TOO_MANY_WRITES)
  }

  /** Appends a request to the log or rejects it. Ignores a request that is already in the log. */
  #appendRequest(node: string, request: Request): void {
    const { log, now, options } = this.#replica
    const { lease, operation } = request
    if (node !== options.self && this.#backlog.has(request)) return

    // An earlier leader appended this request. The client gets the outcome when that entry is applied.
    if (this.#speculative.has(request)) return this.#markWaiting(node, request)

    const refusal = this.#findRefusal(node, request)
    if (refusal !== undefined) return this.#refuse(node, request, refusal)
    if (node !== options.self) {
      if (!this.#backlog.add(request)) return this.#refuse(node, request, TOO_MANY_WRITES)
      this.#track(request.client, request.request)
    }

    const at = this.#expiries.wallTime(now)
    const appended =
      operation.kind === 'increment'
        ? this.#resolveIncrement(request, operation, at)
        : this.#keyLeases.screen(node, lease, keepExpiries(operation, this.#speculative, at))
    const isComputed = lease !== undefined && appended.kind === 'write'
    this.#append(request, isComputed ? { ...appended, isComputed } : appended, at)

    if (lease !== undefined) this.#keyLeases.completed(node, lease, log.last)
    if (lease !== undefined || isLagExempt(request)) this.exactIndex = log.last.sequence
    this.#markWaiting(node, request)
  }

  #track(client: string, request: number): void {
    setLatest(this.#latestRequests, client, Math.max(request, this.#latestRequests.get(client) ?? 0), MAX_SESSIONS)
  }

  /** @param at when the entry is ordered, in milliseconds since 1970 */
  #append(
    { client, request, floor }: Origin,
    operation: Operation,
    at = this.#expiries.wallTime(this.#replica.now),
  ): void {
    const { leaderTerm, log } = this.#replica
    const version = new Version(leaderTerm.epoch, leaderTerm.loader, log.last.sequence + 1)
    const entry = { version, at, client, request, floor, operation }
    log.append(entry)
    this.#speculative.appended(entry)
  }

  /** Appends an operation that originates from the leader rather than a client. */
  appendOwn(operation: Operation, at?: number): void {
    this.#append({ client: '', request: 0, floor: 0 }, operation, at)
    if (operation.kind !== 'expire') this.exactIndex = this.#replica.log.last.sequence
  }

  /** Called when an entry has been applied to this node's table. */
  applied(entry: LogEntry): void {
    if (compareTerms(entry.version, this.#replica.leaderTerm) === 0) this.#backlog.applied(entry)
    this.#speculative.applied(entry)
    if (entry.operation.kind !== 'write') return
    for (const { key } of entry.operation.writes) this.#keyLeases.applied(key, entry.version, this.#replica.now)
  }

  tableChanged(change: TableChange): void {
    const { entry, key, previous } = change
    this.#evictions?.changed(key, entry)
    this.#expiries.changed(change)
    this.#replica.owners.changed(previous, entry, this.#replica.now)
    if ((previous ?? entry)?.owner !== undefined) this.exactIndex = this.#replica.log.last.sequence
    this.#speculative.changed(previous, entry)
  }

  /** Why a request must not enter the log. Undefined if it may. */
  #findRefusal(node: string, request: Request): Reason | undefined {
    const { commitIndex, diskRefusal, log, options, quota, table } = this.#replica
    const { fence, enclosingFences, lease, operation } = request
    // A request that was already applied must get its original outcome, whatever has changed since.
    const isNew = (): boolean => !table.isOver(request.client, request.request)

    const tooLarge = this.#replica.tooLarge(operation)
    if (tooLarge !== undefined && isNew()) return { code: 'ERR_LIMIT', message: tooLarge }
    if (diskRefusal !== undefined) return { code: 'ERR_STORE_DISK', message: diskRefusal.message }
    const noRoom = quotaRefusal(operation, table, options.cache, quota)
    if (noRoom !== undefined && isNew()) return noRoom
    const missingCopy = request.all ? this.#explainMissingCopy() : undefined
    if (missingCopy !== undefined) return { code: 'ERR_NO_QUORUM', message: missingCopy }

    const uncommitted = log.last.sequence - commitIndex
    if (uncommitted > MAX_UNCOMMITTED || (uncommitted > 1000 && log.bytes > MAX_UNCOMMITTED_BYTES)) {
      return { code: 'ERR_LIMIT', message: 'the loader has too many uncommitted writes' }
    }

    const isLost =
      (fence !== undefined && !this.#speculative.hasFence(fence)) ||
      enclosingFences?.some((each) => !this.#speculative.hasFence(each))
    if (isLost && isNew()) {
      return {
        code: 'ERR_LOCK_LOST',
        message: 'the lock with this fence is no longer held, or belongs to another store',
      }
    }

    const key = operation.kind === 'write' ? operation.writes[0]?.key : undefined
    if (lease !== undefined && (key === undefined || !this.#keyLeases.isHeld(node, lease, key))) {
      return { code: 'ERR_COMPUTE_TIMEOUT', message: 'the lease expired before the value was written' }
    }
    return request.isResent && isNew() ? this.#findResendRefusal(request) : undefined
  }

  /** Why a resent request that this leader knows nothing of must not be applied now. */
  #findResendRefusal({ client, request }: Request): Reason | undefined {
    // A leader has refused it, and the client has missed that. Applying it now would undo the later write.
    if (request < (this.#latestRequests.get(client) ?? 0)) {
      return { code: 'ERR_STORE_REFUSED', message: 'a later write has overtaken it' }
    }
    if (!this.#replica.table.mayHaveForgotten(client)) return undefined
    return { code: 'ERR_STORE_REFUSED', message: "it has forgotten which of this node's writes are applied" }
  }

  /** A member that only lags is not missing, because it will catch up. Other voters are replaced if they are missing. */
  #explainMissingCopy(): string | undefined {
    const { peers, quota, voters } = this.#replica
    if (!voters.configuration?.isFixed) return undefined
    // A connected member with a new copy is about to be promoted.
    const isAbsent = !voters.areAllConnected && voters.missing.some((name) => !peers.has(name))
    if (isAbsent) return 'not all members are connected'
    return quota.failedMember && `not all members can store the write: the disk of ${quota.failedMember} is not working`
  }

  #refuse(node: string, { request }: Request, { code, message }: Reason): void {
    this.#reply(node, { kind: 'refused', request, code, message })
  }

  /** Sends a response to the requesting node, which may be this node. */
  #reply(node: string, message: Refused | LeaseAnswer | LeaseLost): void {
    const { options } = this.#replica
    if (node === options.self) return this.#replica.requests.answered(message)
    this.#replica.send(node, message)
    // The node is now waiting for this value, so `lag` must not delay it.
    if (options.lag && message.kind === 'lease-answer' && message.answer.kind === 'value') {
      this.#leader.followers.get(node)?.requested(message.answer.version.sequence, false)
    }
  }

  /** Records that the node is waiting for the last log entry to be replicated. */
  #markWaiting(node: string, { all }: Request): void {
    this.#waitsForAll ||= all
    this.#leader.followers.get(node)?.requested(this.#replica.log.last.sequence, all)
  }

  /** Whether a request has asked for `all` durability since the last call. */
  takeWaitsForAll(): boolean {
    const waitsForAll = this.#waitsForAll
    this.#waitsForAll = false
    return waitsForAll
  }

  /**
   * Turns an increment into a compare-and-set on the version that it read, so that no increment is lost or applied
   * twice, whatever else is in the log.
   */
  #resolveIncrement({ client, request }: Request, increment: Increment, at: number): Operation {
    const isOver = this.#replica.table.isOver(client, request)
    const write = isOver
      ? undefined
      : incrementToWrite(increment, liveAt(this.#speculative.read(increment.key), at), at)
    return write === undefined ? NO_WRITE : { kind: 'write', writes: [write] }
  }

  // Held requests

  /** Whether the log has every acknowledged write, and everything that a node has requested. */
  isComplete(node: string): boolean {
    return this.#leader.acceptsWrites && this.#leader.ready && this.#heldRequests(node)?.isEmpty === true
  }

  #heldRequests(node: string): HeldRequests | undefined {
    return node === this.#replica.options.self ? this.#held : this.#leader.followers.get(node)?.held
  }

  #mustWait(node: string, request: Request): boolean {
    const { commitIndex, log, options, quota } = this.#replica
    const { followers, hasStarted, succession, termStart } = this.#leader
    if (node !== options.self && followers.get(node)?.hasReplied !== true) return true
    if (!hasStarted || succession.isTransferring) return true

    const window = UNCOMMITTED_QUOTA_SHARE * quota.bytes
    if (window <= 0 || window === Number.POSITIVE_INFINITY) return false
    // The entries of earlier terms, and the first of this one, are committed without any room.
    const uncommitted = log.bytesAfter(Math.max(commitIndex, termStart))
    return uncommitted > 0 && uncommitted + sizeOf(request) > window
  }

  #appendHeld(): void {
    if (!this.#hasHeld) return
    this.#hasHeld = false
    for (const node of [this.#replica.options.self, ...this.#leader.followers.keys()]) {
      const held = this.#heldRequests(node)
      for (const request of held?.take((each) => this.#mustWait(node, each)) ?? []) {
        this.#appendRequest(node, request)
      }
      if (held?.isEmpty === false) this.#hasHeld = true
    }
  }

  // Removals

  /** Whether work is left for the next turn. */
  get busy(): boolean {
    return this.#unindexed !== undefined || this.#evictions?.isDue === true || this.#hasExpiryBacklog
  }

  get #hasExpiryBacklog(): boolean {
    // Like leases, a stream of removals has to wait during a handover, so that the successor can catch up.
    return this.#expiries.hasBacklog && this.#leader.ready
  }

  /** Whether no value or lease expires before this time. */
  isQuiet(until: number): boolean {
    return this.#keyLeases.isEmpty && !this.#replica.owners.hasAbsentOwners && !this.#expiries.isDue(until)
  }

  nodeDown(node: string): void {
    this.#keyLeases.nodeDown(node, this.#replica.now)
  }

  /** Revokes expired leases and removes expired values. */
  tick(): void {
    this.#keyLeases.tick(this.#replica.now)
    this.#replica.owners.tick(this.#replica.now)
    this.#removeExpired()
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
    const { at, expired } = this.#expiries.take(this.#replica.now, this.#replica.log.last.sequence + 1)
    for (let start = 0; start < expired.length; start += REMOVED_PER_ENTRY) {
      this.appendOwn({ kind: 'expire', expired: expired.slice(start, start + REMOVED_PER_ENTRY) }, at)
    }
  }

  /** Evicts the least recently used values while the store exceeds its limits. */
  #evict(): void {
    while (this.#evictions?.isDue) {
      const evicted = this.#evictions.take(REMOVED_PER_ENTRY).flatMap((key) => this.#replica.table.read(key) ?? [])
      this.appendOwn({ kind: 'expire', expired: evicted.map(({ key, version }) => ({ key, version })) })
    }
  }

  /** Removes the ephemeral values whose owners are gone. */
  #removeOrphans(): void {
    for (;;) {
      const expired = this.#replica.owners.takeOrphans(this.#replica.now, REMOVED_PER_ENTRY)
      if (expired.length === 0) return
      this.appendOwn({ kind: 'expire', expired })
    }
  }
}
