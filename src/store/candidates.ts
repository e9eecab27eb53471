import { createHash } from 'node:crypto'
import { fenceOf } from './replication/ephemeral.ts'
import { candidateNode, isRoleKey, ROLE_PREFIX, tenureMs } from './replication/role-rules.ts'
import type { Version } from './version.ts'

/** What only one node does at a time. */
export type RoleKind = 'lock' | 'leader' | 'singleton'

/** The longest name in a key. Of a longer one, the key has only the SHA-256. */
const LONGEST_NAME = 3000

/** Why a node no longer holds a role. */
export type Loss =
  /** The loader has given the role to another node, because it lost the connection to this one. */
  | 'taken'
  /** This node was frozen for so long that another one can hold the role. */
  | 'frozen'
  /** This node has lost its loader, and has found no other one. */
  | 'no-loader'
  /** With members: no renewal was committed in time. */
  | 'unconfirmed'

/** What the owner of {@link Candidates} has to do. */
export type CandidateAction =
  /** Write this key again, as after {@link Candidates.join}. */
  | { readonly kind: 'put'; readonly key: string }
  | { readonly kind: 'delete'; readonly key: string }
  /** Commit a write that changes nothing, and then call {@link Candidates.renewed}. */
  | { readonly kind: 'renew' }
  /** The candidate holds the role. */
  | { readonly kind: 'granted'; readonly key: string; readonly fence: number }
  /** The candidate holds the role no longer. It must stop what it does, and then leave. */
  | { readonly kind: 'lost'; readonly key: string; readonly loss: Loss }
  /** The holder of the role with this queue has changed. */
  | { readonly kind: 'changed'; readonly queue: string }

/** The first of a queue. */
export interface Holder {
  readonly node: string
  readonly fence: number
}

/** A role and its holder, as this node sees them. */
export interface Role extends Holder {
  readonly kind: RoleKind
  readonly name: string
  /** How many candidates wait behind it. */
  readonly waiting: number
}

interface Queued {
  readonly key: string
  readonly version: Version
}

/** A candidate of this node. */
interface Own {
  readonly queue: string
  state: 'joining' | 'waiting' | 'holding' | 'lost'
  version: Version | undefined
  /** When this node sent the last write that was committed while the candidate was in the queue. */
  confirmedAt: number
  /** The loader has been told that the holder may block its event loop. */
  isStarting: boolean
}

/** Options of {@link Candidates}. Times are in milliseconds. */
export interface CandidateOptions {
  /** Names this incarnation of the store on this node: the node's name, `#`, and an id that is never used twice. */
  readonly client: string
  readonly heartbeat: number
  readonly lease: number
  /** Reads the node's monotonic clock. */
  readonly now: () => number
  /** The current version of a key in the table. */
  readonly read: (key: string) => Version | undefined
  /**
   * Whether a write is in the table only when a majority has it, so that a candidate need not wait until its write is
   * acknowledged.
   */
  readonly hasMembers: boolean
  /** Whether all changes of the table have been passed on. Those of a snapshot come in several steps. */
  readonly isCurrent: () => boolean
}

/**
 * The queues of candidates for locks, leaders and singletons. Each candidate is an ephemeral key of the store, and the
 * order of the log is the order of the queue. The first candidate holds the role. Every node sees this in its own
 * table, so that only the next candidate acts when a key is deleted.
 *
 * With members, a role is a lease that its holder renews with a write in each heartbeat. Without a committed renewal,
 * the holder gives up before any leader may revoke the role: see `role-rules.ts`. Receiving heartbeats would not be
 * enough, because it does not show that the leader hears the holder, or that it still is the leader.
 *
 * This is a state machine without timers or a network. Its owner passes it each change of the table, and carries out
 * `actions`.
 */
export class Candidates {
  /** What there is to do, in this order. The caller removes what it takes. */
  actions: CandidateAction[] = []
  readonly #options: CandidateOptions
  /** The candidates of each role, the first one first. */
  readonly #queues = new Map<string, Queued[]>()
  readonly #own = new Map<string, Own>()
  /** The keys of this node's candidates that hold their roles. */
  readonly #held = new Set<string>()
  /** All keys in the queues. */
  readonly #keys = new Set<string>()
  #lastId = 0
  /** A candidate could not get its role because changes were missing. */
  #isGrantDue = false
  /** Since when there is no loader. Undefined if there is one. */
  #noLoaderSince: number | undefined = Number.NEGATIVE_INFINITY
  #tickedAt = Number.POSITIVE_INFINITY
  /** When the renewal that is in flight was requested. */
  #renewingSince: number | undefined

  constructor(options: CandidateOptions) {
    this.#options = options
  }

  /** The number of keys that candidates have in the table. */
  get size(): number {
    return this.#keys.size
  }

  /**
   * The condition for writing a candidate's key. A write that was reported as failed can still be committed. Repeating
   * it must not move a holder to the end of the queue, because its successor would start before it knows. If the
   * condition fails, the key counts as written.
   */
  get expected(): 'absent' | undefined {
    return this.#options.hasMembers ? 'absent' : undefined
  }

  /**
   * Adds a candidate of this node to a queue. Returns the key to write, as an ephemeral value. Then `written` must be
   * called.
   */
  join(kind: RoleKind, name: string): string {
    const queue = queueOf(kind, name)
    const key = `${ROLE_PREFIX}${queue}\0${++this.#lastId}\0${this.#options.client}`
    const confirmedAt = this.#options.now()
    this.#own.set(key, { queue, state: 'joining', version: undefined, confirmedAt, isStarting: false })
    return key
  }

  /** Removes a candidate of this node. If it holds the role, the next one gets it. */
  leave(key: string): void {
    this.#held.delete(key)
    if (this.#own.delete(key)) this.#do({ kind: 'delete', key })
  }

  /** The key of a candidate was written. */
  written(key: string): void {
    const own = this.#own.get(key)
    if (own?.state !== 'joining') return
    own.state = 'waiting'
    if (this.#options.read(key) === undefined) return this.#joinAgain(key, own)
    this.#grant(own.queue)
  }

  /**
   * A key of the table has changed, or is there: that can be said more than once. Returns false if it does not belong
   * to a candidate.
   *
   * @param version undefined: the key was deleted
   */
  changed(key: string, version: Version | undefined): boolean {
    const queue = queueIn(key)
    if (queue === undefined) return false
    const queued = this.#queues.get(queue) ?? []
    const first = queued[0]
    if (this.#keys.delete(key)) {
      queued.splice(
        queued.findIndex((other) => other.key === key),
        1,
      )
    }
    if (version !== undefined) {
      this.#keys.add(key)
      let place = queued.length
      while (place > 0 && (queued[place - 1] as Queued).version.compare(version) > 0) place--
      queued.splice(place, 0, { key, version })
    }
    if (queued.length === 0) this.#queues.delete(queue)
    else this.#queues.set(queue, queued)
    this.#ownChanged(key, version)
    if (queued[0] !== first && !this.#grant(queue)) this.#do({ kind: 'changed', queue })
    return true
  }

  /** The loader has changed; undefined: none is known. */
  loaderChanged(name: string | undefined): void {
    if (name === undefined) {
      this.#noLoaderSince ??= this.#options.now()
      return
    }
    this.#noLoaderSince = undefined
    this.#grantAll()
  }

  /** To be called four times per heartbeat. */
  tick(): void {
    const { hasMembers, heartbeat, lease } = this.#options
    const now = this.#options.now()
    // The loader may have heard from this node a heartbeat and a tick before it was frozen.
    const wasFrozen = now - this.#tickedAt >= lease - 1.25 * heartbeat
    this.#tickedAt = now
    if (this.#isGrantDue) this.#grantAll()

    const hasNoLoader = this.#noLoaderSince !== undefined && now - this.#noLoaderSince >= 3 * heartbeat
    for (const key of this.#held) {
      const own = this.#own.get(key) as Own
      // The loader has waited. If not, the holder finds out before it serves: its next write needs the fence.
      if (wasFrozen && own.isStarting) own.confirmedAt = now

      const hasExpired = hasMembers ? this.#age(own) >= tenureMs(this.#options) : wasFrozen && !own.isStarting
      if (hasExpired) this.#lose(key, own, wasFrozen ? 'frozen' : 'unconfirmed')
      else if (hasNoLoader) this.#lose(key, own, 'no-loader')
      else if (hasMembers && this.#age(own) >= heartbeat) this.#renew()
    }
  }

  /** The write of a `renew` action is committed and applied here, or has failed. */
  renewed(isCommitted: boolean): void {
    const sentAt = this.#renewingSince
    this.#renewingSince = undefined
    if (!isCommitted || sentAt === undefined) return

    for (const [key, own] of this.#own) {
      // The table can be ahead of the changes that were passed on.
      if (own.version?.equals(this.#options.read(key))) own.confirmedAt = Math.max(own.confirmedAt, sentAt)
    }
    if (this.#isGrantDue) this.#grantAll()
  }

  /** While a holder is starting, it keeps its role if this node freezes. */
  setStarting(key: string, isStarting: boolean): void {
    // A freeze that has just ended is judged by the previous setting.
    this.tick()
    const own = this.#own.get(key)
    if (own !== undefined) own.isStarting = isStarting
  }

  /** Who holds a role. Undefined if nobody does, or if this node has lost it and not left yet. */
  holder(kind: RoleKind, name: string): Holder | undefined {
    return this.#holderOf(queueOf(kind, name))
  }

  /** Whether a node is a candidate for a role and does not hold it. */
  waits(kind: RoleKind, name: string, node: string): boolean {
    const [, ...waiting] = this.#queues.get(queueOf(kind, name)) ?? []
    return waiting.some(({ key }) => candidateNode(key) === node)
  }

  /** All roles that a node holds. */
  *roles(): Generator<Role, void, undefined> {
    for (const [queue, { length }] of this.#queues) {
      const holder = this.#holderOf(queue)
      if (holder === undefined) continue
      const [kind, name] = queue.split('\0') as [RoleKind, string]
      yield { kind, name, ...holder, waiting: length - 1 }
    }
  }

  #holderOf(queue: string): Holder | undefined {
    const first = this.#queues.get(queue)?.[0]
    if (first === undefined) return undefined
    const isOwn = first.key.endsWith(`\0${this.#options.client}`)
    if (isOwn && this.#own.get(first.key)?.state !== 'holding') return undefined
    return { node: candidateNode(first.key), fence: fenceOf(first.version) }
  }

  #ownChanged(key: string, version: Version | undefined): void {
    const own = this.#own.get(key)
    if (own === undefined) {
      // It left while its key was being written.
      if (version !== undefined && key.endsWith(`\0${this.#options.client}`)) this.#do({ kind: 'delete', key })
      return
    }
    const known = own.version
    own.version = version
    if (own.state === 'joining' && version !== undefined && this.#options.hasMembers) own.state = 'waiting'
    // After a partition, a key can have a later version, and with it a later place in the queue.
    if (known !== undefined && !known.equals(version)) this.#lose(key, own, 'taken')
    if (version === undefined && own.state === 'waiting') this.#joinAgain(key, own)
  }

  #joinAgain(key: string, own: Own): void {
    own.state = 'joining'
    this.#do({ kind: 'put', key })
  }

  #grantAll(): void {
    this.#isGrantDue = false
    for (const { queue } of this.#own.values()) this.#grant(queue)
  }

  /** Gives a role to the first candidate, if that is one of this node. Returns whether it got it. */
  #grant(queue: string): boolean {
    const first = this.#queues.get(queue)?.[0]
    const own = first && this.#own.get(first.key)
    if (first === undefined || own?.state !== 'waiting' || this.#noLoaderSince !== undefined) return false
    if (!this.#options.isCurrent()) {
      this.#isGrantDue = true
      return false
    }
    if (!first.version.equals(this.#options.read(first.key))) return false
    // Candidates do not renew while they wait, so the loader may be about to remove this one.
    if (this.#options.hasMembers && this.#age(own) >= tenureMs(this.#options) / 2) {
      this.#isGrantDue = true
      this.#renew()
      return false
    }
    own.state = 'holding'
    this.#held.add(first.key)
    this.#do({ kind: 'granted', key: first.key, fence: fenceOf(first.version) })
    this.#do({ kind: 'changed', queue })
    return true
  }

  #age({ confirmedAt }: Own): number {
    return this.#options.now() - confirmedAt
  }

  #renew(): void {
    if (this.#renewingSince !== undefined) return
    this.#renewingSince = this.#options.now()
    this.#do({ kind: 'renew' })
  }

  #lose(key: string, own: Own, loss: Loss): void {
    if (own.state !== 'holding') return
    own.state = 'lost'
    this.#held.delete(key)
    this.#do({ kind: 'lost', key, loss })
    this.#do({ kind: 'changed', queue: own.queue })
  }

  #do(action: CandidateAction): void {
    this.actions.push(action)
  }
}

/** Identifies the queue of a role. */
export function queueOf(kind: RoleKind, name: string): string {
  return `${kind}\0${name.length > LONGEST_NAME ? createHash('sha256').update(name).digest('hex') : name}`
}

function queueIn(key: string): string | undefined {
  if (!isRoleKey(key)) return undefined
  const name = key.indexOf('\0', ROLE_PREFIX.length) + 1
  return key.slice(ROLE_PREFIX.length, key.indexOf('\0', name))
}
