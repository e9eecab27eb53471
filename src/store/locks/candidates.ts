import { createHash } from 'node:crypto'
import { getOrAdd } from '../../base/maps.ts'
import { PauseDetector } from '../../base/pause-detector.ts'
import { candidateNode, isRoleKey, ROLE_PREFIX, tenureMs } from '../engine/role-rules.ts'
import { toFencingToken, type Version } from '../engine/version.ts'
import { type QueuedCandidate, RoleQueue } from './role-queue.ts'

/** The kinds of role. A role has one holder at a time, except for a lock with a `concurrency`. */
export type RoleKind = 'lock' | 'leader' | 'singleton'

/** Role names longer than this are replaced by their SHA-256 hash in keys. */
const MAX_NAME_LENGTH = 3000

/** Why a node no longer holds a role. */
export type LossReason =
  /** The loader lost its connection to this node and granted the role to another node. */
  | 'taken'
  /** This node was unresponsive for so long that another node may now hold the role. */
  | 'frozen'
  /** This node lost its loader and has not found a new one. */
  | 'no-loader'
  /** The store's history has diverged from this node's copy. */
  | 'split'
  /** Only in an embedded store: no lease renewal was confirmed in time. */
  | 'unconfirmed'
  /** Only on an external server: this node's session was not renewed in time. */
  | 'expired'

/** A side effect that the owner of {@link Candidates} must perform. */
export type CandidateAction =
  /** Write this key again, as after {@link Candidates.join}. */
  | { readonly kind: 'put'; readonly key: string }
  | { readonly kind: 'delete'; readonly key: string }
  /** Make a consistent read, then call {@link Candidates.renewed}. */
  | { readonly kind: 'renew' }
  /** The candidate holds the role. */
  | { readonly kind: 'granted'; readonly key: string; readonly fence: number }
  /** The candidate has lost the role. It must stop its work and then leave the queue. */
  | { readonly kind: 'lost'; readonly key: string; readonly loss: LossReason }
  /** The role that this queue belongs to has a new holder. */
  | { readonly kind: 'changed'; readonly queue: string }

/** The candidate at the head of a role's queue. */
export interface Holder {
  readonly node: string
  readonly fence: number
}

/** A role and its holder, as this node sees them. A lock with several holders has one of these for each. */
export interface Role extends Holder {
  readonly kind: RoleKind
  readonly name: string
  /** The number of candidates queued behind the holders. */
  readonly waiting: number
  /** The `concurrency` that this holder asked for. Absent if it is 1. */
  readonly concurrency?: number
}

/** A candidate on this node. */
interface LocalCandidate {
  readonly queue: string
  state: 'joining' | 'waiting' | 'holding' | 'lost'
  version: Version | undefined
  /** When this node requested the last renewal that succeeded while the candidate was queued. */
  confirmedAt: number
  /** The loader has been told that the holder may block its event loop. */
  isStarting: boolean
}

/** Options of {@link Candidates}. Times are in milliseconds. */
export interface CandidateOptions {
  /** Identifies this incarnation of the store on this node: the node name, `#`, and a unique ID. */
  readonly client: string
  readonly heartbeat: number
  readonly lease: number
  /** Reads the node's monotonic clock. */
  readonly now: () => number
  /** Returns the current version of a key in the local table. */
  readonly read: (key: string) => Version | undefined
  /**
   * Whether the store is embedded. If so, a write appears in the table only after a majority has it, so a candidate
   * does not need to wait for the acknowledgment.
   */
  readonly hasQuorum: boolean
  /** Whether every change to the table has been delivered. A snapshot's changes are delivered in several steps. */
  readonly isCurrent: () => boolean
  /** Whether an external server may be about to expire this node's session, and with it all local candidates. */
  readonly isSessionExpiring?: () => boolean
}

/**
 * Tracks the candidate queues for locks, leaders and singletons. Each candidate is an ephemeral key in the store, and
 * candidates are queued in log order. The head of the queue holds the role. Every node derives the queue from its local
 * table, so only the next candidate reacts when a key is deleted. Candidates with a `concurrency` can hold a lock
 * together: see {@link RoleQueue}.
 *
 * In an embedded store, a role is a lease that the holder renews with one consistent read per heartbeat. Without that, the
 * holder steps down before any leader is allowed to revoke the role (see `role-rules.ts`). Receiving heartbeats is not
 * enough, because it proves neither that the leader can hear the holder nor that it is still the leader.
 *
 * This state machine has no timers and does no I/O. Its owner feeds it every table change and executes `actions`.
 */
export class Candidates {
  /** Pending actions, in order. The caller removes them as it executes them. */
  actions: CandidateAction[] = []
  readonly #options: CandidateOptions
  readonly #queues = new Map<string, RoleQueue>()
  readonly #localCandidates = new Map<string, LocalCandidate>()
  /** The keys of this node's candidates that hold their roles. */
  readonly #held = new Set<string>()
  /** The candidates in all queues, by key. */
  readonly #queued = new Map<string, QueuedCandidate>()
  #lastId = 0
  /** A grant was postponed, because changes were still undelivered or the lease had to be renewed first. */
  #isGrantDue = false
  /** When the loader was lost, or undefined while there is a loader. */
  #noLoaderSince: number | undefined = Number.NEGATIVE_INFINITY
  readonly #pauses: PauseDetector
  /** When the renewal that is in flight was requested. */
  #renewingSince: number | undefined

  constructor(options: CandidateOptions) {
    this.#options = options
    // The loader may have last heard from this node one heartbeat plus one tick before a freeze began.
    this.#pauses = new PauseDetector(options.lease, options.lease - 1.25 * options.heartbeat)
  }

  /** The number of candidate keys in the table. */
  get size(): number {
    return this.#queued.size
  }

  /** Whether this process has recently been frozen for long enough to lose its roles. */
  get wasRecentlyFrozen(): boolean {
    return this.#pauses.wasRecentlyPaused(this.#options.now())
  }

  /**
   * The precondition for writing a candidate's key. A write that was reported as failed may still commit. Retrying it
   * must not move a holder to the back of the queue, because the successor would start before the holder found out. If
   * the precondition fails, the key is treated as written.
   */
  get expected(): 'absent' | undefined {
    return this.#options.hasQuorum ? 'absent' : undefined
  }

  /** Queues a local candidate. The caller must write the returned key as an ephemeral value and then call `written`. */
  join(kind: RoleKind, name: string, concurrency = 1): string {
    const queue = queueId(kind, name)
    const id = concurrency === 1 ? ++this.#lastId : `${++this.#lastId}/${concurrency}`
    const key = `${ROLE_PREFIX}${queue}\0${id}\0${this.#options.client}`
    const confirmedAt = this.#options.now()
    this.#localCandidates.set(key, { queue, state: 'joining', version: undefined, confirmedAt, isStarting: false })
    return key
  }

  /** Removes a local candidate. If it holds the role, the role passes to the next candidate. */
  leave(key: string): void {
    const own = this.#localCandidates.get(key)
    if (own === undefined) return
    this.#localCandidates.delete(key)
    this.actions.push({ kind: 'delete', key })
    // A leader must stop leading now, because its successor can start before the deletion is applied here.
    if (this.#held.delete(key) && own.queue.startsWith('leader'))
      this.actions.push({ kind: 'changed', queue: own.queue })
  }

  /** Records that a candidate's key has been written. */
  written(key: string): void {
    const own = this.#localCandidates.get(key)
    if (own?.state !== 'joining') return
    own.state = 'waiting'
    if (this.#options.read(key) === undefined) return this.#rejoin(key, own)
    this.#grant(own.queue, this.isAdmitted(key) ? [this.#queued.get(key) as QueuedCandidate] : [])
  }

  /**
   * Records a changed or existing key. The same state may be reported more than once. Returns false if the key does not
   * belong to a candidate.
   *
   * @param version undefined if the key was deleted
   */
  changed(key: string, version: Version | undefined): boolean {
    const queue = parseQueueId(key)
    if (queue === undefined) return false

    const removed = this.#queued.get(key)
    this.#queued.delete(key)
    const added = version && { key, version, concurrency: parseConcurrency(key, queue) }
    if (added !== undefined) this.#queued.set(key, added)

    const roleQueue = getOrAdd(this.#queues, queue, () => new RoleQueue())
    const first = roleQueue.candidates[0]
    const admitted = roleQueue.replace(removed, added)
    if (roleQueue.candidates.length === 0) this.#queues.delete(queue)

    this.#localCandidateChanged(key, version)
    const hasNewHead = roleQueue.candidates[0] !== first
    // Behind a head that shares the role, any change can admit another candidate.
    const isGranted = (hasNewHead || first?.concurrency !== 1) && this.#grant(queue, admitted)
    if (hasNewHead && !isGranted) this.actions.push({ kind: 'changed', queue })
    return true
  }

  /** Records a loader change. `name` is undefined if no loader is known. */
  loaderChanged(name: string | undefined): void {
    if (name === undefined) {
      this.#noLoaderSince ??= this.#options.now()
      // After a failover, the server can grant a new lease before the next tick.
      if (this.#options.isSessionExpiring?.()) this.tick()
      return
    }
    this.#noLoaderSince = undefined
    this.#grantAll()
  }

  /** Checks the leases of held roles. Must be called four times per heartbeat. */
  tick(): void {
    const { hasQuorum, heartbeat } = this.#options
    const now = this.#options.now()
    const wasFrozen = this.#pauses.tick(now)
    if (this.#isGrantDue) this.#grantAll()

    const hasNoLoader = this.#noLoaderSince !== undefined && now - this.#noLoaderSince >= 3 * heartbeat
    for (const key of this.#held) {
      const own = this.#localCandidates.get(key) as LocalCandidate
      // The loader allows for a slow startup. If it revoked the role anyway, the holder's next fenced write fails
      // before it starts serving.
      if (wasFrozen && own.isStarting) own.confirmedAt = now

      const hasExpired = hasQuorum ? this.#age(own) >= tenureMs(this.#options) : wasFrozen && !own.isStarting
      if (hasExpired) this.#lose(key, own, wasFrozen ? 'frozen' : 'unconfirmed')
      else if (this.#options.isSessionExpiring?.()) this.#lose(key, own, 'expired')
      else if (hasNoLoader) this.#lose(key, own, 'no-loader')
      else if (hasQuorum && this.#age(own) >= heartbeat) this.#renew()
    }
  }

  /** Records that the read for a `renew` action has succeeded or failed. */
  renewed(isCommitted: boolean): void {
    const sentAt = this.#renewingSince
    this.#renewingSince = undefined
    if (!isCommitted || sentAt === undefined) return

    for (const [key, own] of this.#localCandidates) {
      // The table can be ahead of the changes delivered so far.
      if (own.version?.equals(this.#options.read(key))) own.confirmedAt = Math.max(own.confirmedAt, sentAt)
    }
    if (this.#isGrantDue) this.#grantAll()
  }

  /** Marks a holder as starting. A starting holder keeps its role even if this node freezes. */
  setStarting(key: string, isStarting: boolean): void {
    // Evaluate any freeze that has just ended under the previous setting.
    this.tick()
    const own = this.#localCandidates.get(key)
    if (own !== undefined) own.isStarting = isStarting
  }

  /** Returns a role's oldest holder, or undefined if there is none or this node has lost the role but is still queued. */
  holder(kind: RoleKind, name: string): Holder | undefined {
    const first = this.#queues.get(queueId(kind, name))?.candidates[0]
    return first && this.#asHolder(first)
  }

  /** The number of candidates that a role's queue admits. */
  admittedCount(kind: RoleKind, name: string): number {
    return this.#queues.get(queueId(kind, name))?.admittedCount ?? 0
  }

  /** Whether a role's holder has this node's name, but belongs to another process or an earlier store. */
  isHeldByNamesake(kind: RoleKind, name: string): boolean {
    const key = this.#queues.get(queueId(kind, name))?.candidates[0]?.key
    return key !== undefined && !this.#isOwn(key) && candidateNode(key) === candidateNode(this.#options.client)
  }

  /** Whether a local candidate's queue admits it. Its grant may still be postponed. */
  isAdmitted(key: string): boolean {
    const [own, candidate] = [this.#localCandidates.get(key), this.#queued.get(key)]
    return own !== undefined && candidate !== undefined && this.#queues.get(own.queue)?.admits(candidate) === true
  }

  /** Whether a node is queued for a role behind the holder. */
  waits(kind: RoleKind, name: string, node: string): boolean {
    const [, ...waiting] = this.#queues.get(queueId(kind, name))?.candidates ?? []
    return waiting.some(({ key }) => candidateNode(key) === node)
  }

  /** Yields every role that currently has a holder, once for each holder and oldest first. */
  *roles(): Generator<Role, void, undefined> {
    for (const [queue, { admitted, candidates }] of this.#queues) {
      const [kind, name] = queue.split('\0') as [RoleKind, string]
      const waiting = candidates.length - admitted.length
      for (const candidate of admitted) {
        const { concurrency } = candidate
        const holder = this.#asHolder(candidate)
        if (holder !== undefined) yield { kind, name, ...holder, waiting, ...(concurrency > 1 && { concurrency }) }
      }
    }
  }

  #isOwn(key: string): boolean {
    return key.endsWith(`\0${this.#options.client}`)
  }

  /** Describes an admitted candidate, unless it is a local one that does not hold its role. */
  #asHolder({ key, version }: QueuedCandidate): Holder | undefined {
    if (this.#isOwn(key) && this.#localCandidates.get(key)?.state !== 'holding') return undefined
    return { node: candidateNode(key), fence: toFencingToken(version) }
  }

  #localCandidateChanged(key: string, version: Version | undefined): void {
    const own = this.#localCandidates.get(key)
    if (own === undefined) {
      // The candidate left while its key was being written.
      if (version !== undefined && this.#isOwn(key)) this.actions.push({ kind: 'delete', key })
      return
    }

    const known = own.version
    own.version = version
    if (own.state === 'joining' && version !== undefined && this.#options.hasQuorum) own.state = 'waiting'

    // A key that is written again gets a newer version, which moves it back in the queue.
    if (known !== undefined && !known.equals(version)) this.#lose(key, own, 'taken')
    if (version === undefined && own.state === 'waiting') this.#rejoin(key, own)
  }

  #rejoin(key: string, own: LocalCandidate): void {
    own.state = 'joining'
    this.actions.push({ kind: 'put', key })
  }

  #grantAll(): void {
    this.#isGrantDue = false
    const queues = new Set(Array.from(this.#localCandidates.values(), ({ queue }) => queue))
    for (const queue of queues) this.#grant(queue, this.#queues.get(queue)?.admitted ?? [])
  }

  /**
   * Grants a role to the local ones among some admitted candidates, and retries the queue's postponed grants. Returns
   * whether it was granted to any.
   */
  #grant(queue: string, admitted: readonly QueuedCandidate[]): boolean {
    const due = this.#isGrantDue ? (this.#queues.get(queue)?.admitted ?? []) : admitted
    let isGranted = false
    for (const candidate of due) if (this.#grantTo(candidate)) isGranted = true
    return isGranted
  }

  #grantTo({ key, version }: QueuedCandidate): boolean {
    const own = this.#localCandidates.get(key)
    if (own?.state !== 'waiting' || this.#noLoaderSince !== undefined) return false

    if (!this.#options.isCurrent() || this.#options.isSessionExpiring?.()) {
      this.#isGrantDue = true
      return false
    }
    if (!version.equals(this.#options.read(key))) return false

    // Waiting candidates do not renew their lease, so the loader may be about to remove this candidate.
    if (this.#options.hasQuorum && this.#age(own) >= tenureMs(this.#options) / 2) {
      this.#isGrantDue = true
      this.#renew()
      return false
    }

    own.state = 'holding'
    this.#held.add(key)
    this.actions.push({ kind: 'granted', key, fence: toFencingToken(version) })
    this.actions.push({ kind: 'changed', queue: own.queue })
    return true
  }

  #age({ confirmedAt }: LocalCandidate): number {
    return this.#options.now() - confirmedAt
  }

  #renew(): void {
    if (this.#renewingSince !== undefined) return
    this.#renewingSince = this.#options.now()
    this.actions.push({ kind: 'renew' })
  }

  #lose(key: string, own: LocalCandidate, loss: LossReason): void {
    if (own.state !== 'holding') return
    own.state = 'lost'
    this.#held.delete(key)
    this.actions.push({ kind: 'lost', key, loss })
    this.actions.push({ kind: 'changed', queue: own.queue })
  }
}

/** Returns the ID of a role's queue. */
export function queueId(kind: RoleKind, name: string): string {
  return `${kind}\0${name.length > MAX_NAME_LENGTH ? createHash('sha256').update(name).digest('hex') : name}`
}

/** Reads the concurrency that follows a candidate's number in its key, as in `17/5`. */
function parseConcurrency(key: string, queue: string): number {
  const start = ROLE_PREFIX.length + queue.length + 1
  const id = key.slice(start, key.indexOf('\0', start))
  const slash = id.indexOf('/')
  return slash === -1 ? 1 : Math.max(1, Number(id.slice(slash + 1)) || 1)
}

function parseQueueId(key: string): string | undefined {
  if (!isRoleKey(key)) return undefined
  const name = key.indexOf('\0', ROLE_PREFIX.length) + 1
  return key.slice(ROLE_PREFIX.length, key.indexOf('\0', name))
}
