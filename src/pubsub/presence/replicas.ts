import { monotonicNow, timeOrigin } from '../../base/timers.ts'
import { type Atom, atom, isAtom, isTuple, type Term, tuple } from '../../erlang/term/index.ts'
import type { ResolvedPresenceOptions } from './presence-options.ts'

/** The tracker of another node. */
export interface PresenceReplica {
  readonly key: ReplicaKey
  readonly name: string
  /** Whether the tracker has been silent for `downPeriod`. */
  readonly down: boolean
  /** When the tracker's last message arrived, by this node's monotonic clock. */
  readonly lastSeen: number
}

/** A change of a replica's state. */
export interface ReplicaStep {
  /** `permdown` means that the replica is removed permanently. */
  readonly step: 'down' | 'up' | 'permdown'
  readonly replica: ReplicaKey
}

/** The failure detection periods, in milliseconds. */
export type ReplicaPeriods = Pick<ResolvedPresenceOptions, 'broadcastPeriod' | 'downPeriod' | 'permdownPeriod'>

/**
 * The trackers of the other nodes. There is one per node: a new version replaces the old one.
 *
 * | state | transitions |
 * |---|---|
 * | up | silent for longer than `downPeriod`: down |
 * | down | a message arrives: up. Silent for longer than `permdownPeriod`: removed |
 */
export class Replicas {
  readonly #periods: ReplicaPeriods
  readonly #replicas = new Map<string, PresenceReplica>()
  #checkedAt: number | undefined

  constructor(periods: ReplicaPeriods) {
    this.#periods = periods
  }

  get all(): Iterable<PresenceReplica> {
    return this.#replicas.values()
  }

  get(name: string): PresenceReplica | undefined {
    return this.#replicas.get(name)
  }

  /** Records that a replica has sent something. */
  received(key: ReplicaKey, now: number): ReplicaStep[] {
    const name = replicaName(key)
    const before = this.#replicas.get(name)
    this.#replicas.set(name, { key, name, down: false, lastSeen: now })
    if (before === undefined) return [{ step: 'up', replica: key }]
    if (before.key !== key) {
      return [
        { step: 'permdown', replica: before.key },
        { step: 'up', replica: key },
      ]
    }
    return before.down ? [{ step: 'up', replica: key }] : []
  }

  /** Returns the replicas that have been silent for too long. Called once in each broadcast period. */
  expire(now: number): ReplicaStep[] {
    this.#discountSuspension(now)
    const steps: ReplicaStep[] = []
    for (const replica of [...this.#replicas.values()]) {
      const silent = now - replica.lastSeen
      if (silent > this.#periods.permdownPeriod) {
        this.#replicas.delete(replica.name)
        steps.push({ step: 'permdown', replica: replica.key })
      } else if (silent > this.#periods.downPeriod && !replica.down) {
        this.#replicas.set(replica.name, { ...replica, down: true })
        steps.push({ step: 'down', replica: replica.key })
      }
    }

    return steps
  }

  /** Handles a replica's announcement that it is leaving permanently. */
  leave(key: ReplicaKey): ReplicaStep[] {
    const name = replicaName(key)
    if (this.#replicas.get(name)?.key !== key) return []
    this.#replicas.delete(name)
    return [{ step: 'permdown', replica: key }]
  }

  /**
   * This node cannot receive anything while it is suspended, so that time must not count as silence from other nodes.
   */
  #discountSuspension(now: number): void {
    const suspended = now - (this.#checkedAt ?? now) - this.#periods.broadcastPeriod
    this.#checkedAt = now
    if (suspended < this.#periods.broadcastPeriod) return
    for (const replica of this.#replicas.values()) {
      this.#replicas.set(replica.name, { ...replica, lastSeen: Math.min(now, replica.lastSeen + suspended) })
    }
  }
}

/**
 * Identifies one incarnation of a tracker on one node; `{Name, Vsn}` on the wire. A restarted tracker is a new replica
 * with the same name.
 */
export type ReplicaKey = string

let versionCounter = 0

/** A version that no earlier tracker of this node had: microseconds since 1970, plus a counter. */
export function freshVersion(): number {
  return Math.floor((timeOrigin + monotonicNow()) * 1000) + versionCounter++
}

export function replicaKey(name: string, version: number | bigint): ReplicaKey {
  return `${version} ${name}`
}

/** The name of the replica's node. */
export function replicaName(replica: ReplicaKey): string {
  return replica.slice(replica.indexOf(' ') + 1)
}

export function replicaTerm(replica: ReplicaKey): Term {
  const version = replica.slice(0, replica.indexOf(' '))
  // A small bigint would get a wire mark, which makes the maps that have it in their keys slow to encode.
  return tuple(atom(replicaName(replica)), Number.isSafeInteger(Number(version)) ? Number(version) : BigInt(version))
}

/** Reads `{Name, Vsn}`. Returns undefined for other terms. */
export function readReplica(term: Term): ReplicaKey | undefined {
  if (!isTuple(term) || term.length !== 2) return undefined
  const [name, version] = term as unknown as [Term, Term]
  if (!isAtom(name) || !isInteger(version)) return undefined
  return replicaKey((name as Atom).name, version)
}

function isInteger(term: Term): term is number | bigint {
  return typeof term === 'bigint' || (typeof term === 'number' && Number.isSafeInteger(term) && !Object.is(term, -0))
}
