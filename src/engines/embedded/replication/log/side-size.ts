// A merge prefers the larger side of a partition. A store without members has no list of nodes to count, and a side's
// nodes may have restarted or left by the time it merges. So each side keeps the proof of its size in its table.
//
// A *size record* says that N nodes have stored the write V. Its key ends in N, and V is its origin. The size of a
// side is the largest N whose V the other side lacks, because all of those nodes were on this side after the split.
// Records are ordinary entries, so they survive restarts and failovers.
import { encode } from '../../../../erlang/term/index.ts'
import { statePrefix } from '../../../../store/engine/service-keys.ts'
import type { Version } from '../../../../store/engine/version.ts'
import type { Operation, VersionVector } from './log.ts'

/** No service has an empty name, so these keys are hidden, and left out of backups and merges. */
const SIZE_PREFIX = `${statePrefix('')}side\0`
/** Larger sides count as this many nodes, which bounds the number of records. */
const MAX_NODES = 1024

interface SideSize {
  readonly nodes: number
  /** A write that all of these nodes have stored. */
  readonly stored: Version
}

export function isSizeKey(key: string): boolean {
  // Every change passes through here, and the first test is much faster.
  return key.charCodeAt(0) === 0 && key.startsWith(SIZE_PREFIX)
}

export function* withoutSizeRecords<T>(entries: Iterable<[string, T]>): Generator<[string, T], void, undefined> {
  for (const entry of entries) if (!isSizeKey(entry[0])) yield entry
}

/** The operation that writes a size record. Only a merge operation can set an origin. */
export function sizeRecord({ nodes, stored }: SideSize): Operation {
  const key = SIZE_PREFIX + Math.min(nodes, MAX_NODES)
  const writes = [{ key, bytes: encode(true), staleAt: undefined, expiresAt: undefined, origin: stored }]
  return { kind: 'merge', writes, discarded: [], vector: [], sessions: [] }
}

/** A side's largest record of an entry that the other side lacks. Undefined for a lone node, which writes none. */
export function sideSize(originOf: (key: string) => Version | undefined, other: VersionVector): SideSize | undefined {
  for (let nodes = MAX_NODES; nodes > 1; nodes--) {
    const stored = originOf(SIZE_PREFIX + nodes)
    if (stored !== undefined && !other.covers(stored)) return { nodes, stored }
  }
  return undefined
}

/**
 * Measures a leader's side after its followers have changed. It counts the copies of the last request, and then those of
 * the next one, which no former follower can have. Only committed requests count, because a side that has acknowledged
 * nothing must not outrank a node that has every acknowledged write.
 *
 * After a network outage, new connections work at once, while old ones stay silent until TCP's next retransmission. A
 * node that starts in between reaches both sides, and may join the smaller one. So an outnumbered side counts an empty
 * node that joins it only after a while, and not as long as that node reports a connection to an absent peer. Any other
 * side counts it at once, because it may be replacing a node that the side has lost.
 */
export class RollCall {
  /** The request whose copies are being counted, and the count so far. */
  #counted: SideSize | undefined
  #awaitsRequest = false
  /**
   * The empty nodes that do not count yet, and when each joined or last reached an absent peer. Undefined unless this
   * side is outnumbered.
   */
  #newcomers: Map<string, number> | undefined
  #absent: readonly string[] = []

  /**
   * Takes stock of the connected peers that have data. A side stays outnumbered until none of them is absent, because
   * the other side keeps its size when it loses a node. Returns whether the side must be counted again.
   */
  takeAttendance(peers: Iterable<string>, isPresent: (peer: string) => boolean): boolean {
    const veterans = [...peers].filter((peer) => !this.isNewcomer(peer))
    this.#absent = veterans.filter((peer) => !isPresent(peer))
    const absent = this.#absent.length
    const present = veterans.length - absent
    if (absent > 1 + present) this.#newcomers ??= new Map()
    if (absent > 0 || this.#newcomers === undefined) return false

    const hasGrown = this.#newcomers.size > 0
    this.#newcomers = undefined
    return hasGrown
  }

  emptyNodeJoined(peer: string, now: number): void {
    this.#newcomers?.set(peer, now)
  }

  isNewcomer(peer: string): boolean {
    return this.#newcomers?.has(peer) === true
  }

  peerListReceived(peer: string, reached: readonly string[], now: number): void {
    if (this.isNewcomer(peer) && this.#absent.some((it) => reached.includes(it))) this.#newcomers?.set(peer, now)
  }

  /** Counts a newcomer from now on, unless it has joined or reached an absent peer since then. Returns whether it did. */
  admit(peer: string, since: number): boolean {
    return (this.#newcomers?.get(peer) ?? since) <= since && this.#newcomers?.delete(peer) === true
  }

  restart(lastRequest: Version | undefined): void {
    this.#counted = lastRequest && { nodes: 1, stored: lastRequest }
    this.#awaitsRequest = true
  }

  /** Returns whether all followers should acknowledge this request. */
  requestAppended(version: Version): boolean {
    if (!this.#awaitsRequest) return false
    this.#awaitsRequest = false
    this.#counted = { nodes: 1, stored: version }
    return true
  }

  /** Returns a size to record. While a follower is slow or still copying, each heartbeat records the others. */
  count(
    followers: ReadonlyMap<string, { readonly matchIndex: number }>,
    commitIndex: number,
    isHeartbeat: boolean,
  ): SideSize | undefined {
    if (this.#counted === undefined || commitIndex < this.#counted.stored.sequence) return undefined
    const { nodes: recorded, stored } = this.#counted
    const veterans = [...followers].filter(([peer]) => !this.isNewcomer(peer))
    const nodes = 1 + veterans.filter(([, { matchIndex }]) => matchIndex >= stored.sequence).length
    const isComplete = nodes > veterans.length
    if (!isComplete && !isHeartbeat) return undefined

    this.#counted = isComplete ? undefined : { nodes, stored }
    return nodes > recorded ? { nodes, stored } : undefined
  }
}
