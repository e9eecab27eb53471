import { setLatest } from '../../../../base/maps.ts'
import { PauseDetector } from '../../../../base/pause-detector.ts'
import {
  candidateNode,
  isRoleKey,
  isStartupKey,
  revocationDelayMs,
  startupKey,
} from '../../../../store/engine/role-rules.ts'
import { ownerId, type StoredEntry } from '../../../../store/engine/stored-entry.ts'
import type { Version } from '../../../../store/engine/version.ts'
import { toFencingToken } from '../../../../store/engine/version.ts'

/** Maximum number of disconnected owners to remember. The oldest is dropped first. */
const MAX_DISCONNECTED_OWNERS = 10_000

/** One incarnation of a node's store, as the owner of its ephemeral values. */
interface Peer {
  readonly name: string
  readonly owner: number
  readonly connectedAt: number
  contactedAt: number
  /** The store is known to have closed, or its process to have exited. */
  hasExited: boolean
}

interface OwnedValues {
  /** When this leader first saw a value with this owner. */
  readonly since: number
  readonly versions: Map<string, Version>
}

/**
 * Finds ephemeral values whose owners are gone, so that the leader can remove them: immediately if the owner has
 * disconnected, and after `lease` if the owner is unresponsive or was never seen.
 *
 * Role keys can stay longer. A starting holder may be unresponsive while its startup key exists. With members, a holder
 * that may still be running gets time to notice that it has lost its role: see `role-rules.ts`.
 */
export class EphemeralOwners {
  readonly #self: number
  readonly #leaseMs: number
  readonly #peers = new Map<string, Peer>()
  /** Disconnected owners. */
  readonly #disconnected = new Map<number, Peer>()
  /** The ephemeral values of each owner. Tracked only on the leader. */
  readonly #values = new Map<number, OwnedValues>()
  readonly #pauses: PauseDetector
  #isCheckDue = false
  /** The last check kept a role key whose owner otherwise appears to be gone. */
  #isDeferringRevocation = false
  /** Set only in stores with members. */
  #roles: { readonly self: string; readonly revocationDelayMs: number } | undefined
  /** When this node last received log entries or a snapshot. */
  #logReceivedAt = Number.NEGATIVE_INFINITY

  /** @param self this node's owner ID */
  constructor(self: number, lease: number) {
    this.#self = self
    this.#leaseMs = lease
    this.#pauses = new PauseDetector(lease)
  }

  connected(peer: string, client: string, now: number): void {
    const owner = ownerId(client)
    if (this.#peers.get(peer)?.owner === owner) return this.contacted(peer, now)

    this.#peers.set(peer, { name: peer, owner, connectedAt: now, contactedAt: now, hasExited: false })
    this.#disconnected.delete(owner)
    // A node has one incarnation at a time.
    for (const earlier of this.#disconnected.values()) if (earlier.name === peer) earlier.hasExited = true
    this.#isCheckDue = true
  }

  /** Delays the revocation of a role until its holder must have noticed the loss. Used in stores with members. */
  protectRoles({ self, heartbeat }: { readonly self: string; readonly heartbeat: number }): void {
    this.#roles = { self, revocationDelayMs: revocationDelayMs({ heartbeat, lease: this.#leaseMs }) }
  }

  logReceived(now: number): void {
    this.#logReceivedAt = now
  }

  /** A disconnected incarnation has closed its store, or its process has exited. */
  exited(client: string): void {
    const known = this.#disconnected.get(ownerId(client))
    if (known === undefined) return
    known.hasExited = true
    this.#isCheckDue = true
  }

  contacted(peer: string, now: number): void {
    const known = this.#peers.get(peer)
    if (known !== undefined) known.contactedAt = now
  }

  disconnected(peer: string): void {
    const known = this.#peers.get(peer)
    if (known === undefined) return
    this.#peers.delete(peer)
    setLatest(this.#disconnected, known.owner, known, MAX_DISCONNECTED_OWNERS)
    this.#isCheckDue = true
  }

  /**
   * Called when this node becomes the leader.
   *
   * @param previous the previous leader, which may already have been unresponsive for a while. All other nodes get a
   *   fresh timeout, because they do not send anything to a follower
   */
  lead(entries: Iterable<readonly [string, StoredEntry]>, previous: string | undefined, now: number): void {
    for (const peer of [...this.#peers.values(), ...this.#disconnected.values()]) {
      // The previous leader's last renewal may have arrived through another node.
      peer.contactedAt = peer.name === previous ? Math.max(peer.contactedAt, this.#logReceivedAt) : now
    }
    this.#pauses.tick(now)
    this.#isCheckDue = true
    for (const [, entry] of entries) this.changed(undefined, entry, now)
  }

  stopLeading(): void {
    this.#values.clear()
  }

  /** Called when the leader's table changes. */
  changed(previous: StoredEntry | undefined, entry: StoredEntry | undefined, now: number): void {
    if (previous?.owner !== undefined) this.#forget(previous.owner, previous.key)
    if (entry?.owner === undefined) return
    const owned = this.#values.get(entry.owner) ?? { since: now, versions: new Map<string, Version>() }
    this.#values.set(entry.owner, owned)
    owned.versions.set(entry.key, entry.version)
    if (this.#disconnected.has(entry.owner)) this.#isCheckDue = true
  }

  tick(now: number): void {
    // This node could not receive anything while it was paused, so restart every peer's timeout.
    if (this.#pauses.tick(now)) for (const peer of this.#peers.values()) peer.contactedAt = now
    this.#isCheckDue = true
  }

  /** Whether some values belong to an owner that is unresponsive or not currently connected. */
  get hasAbsentOwners(): boolean {
    if (this.#isDeferringRevocation) return true
    const known = new Set<number>([this.#self])
    for (const { owner } of this.#peers.values()) known.add(owner)
    for (const owner of this.#values.keys()) if (!known.has(owner)) return true
    return false
  }

  /** Removes and returns up to `limit` values whose owners are gone. */
  takeOrphans(now: number, limit: number): { readonly key: string; readonly version: Version }[] {
    const orphans: { readonly key: string; readonly version: Version }[] = []
    if (!this.#isCheckDue) return orphans

    this.#isDeferringRevocation = false
    for (const [owner, owned] of this.#values) {
      if (owner === this.#self) continue
      const peer = this.#disconnected.get(owner) ?? [...this.#peers.values()].find((other) => other.owner === owner)
      const silence = now - (peer?.contactedAt ?? owned.since)
      const isDisconnected = this.#disconnected.has(owner)
      if (!isDisconnected && silence < this.#leaseMs) continue

      for (const [key, version] of owned.versions) {
        if (orphans.length >= limit) return orphans
        const isConnected = peer !== undefined && !isDisconnected
        if ((isConnected && isStarting(key, version, owned)) || this.#mayStillHold(key, peer, silence)) {
          this.#isDeferringRevocation = true
          continue
        }
        orphans.push({ key, version })
        this.#forget(owner, key)
      }
    }
    this.#isCheckDue = false
    return orphans
  }

  /** Whether a key belongs to a role, and its owner may believe that it holds the role. */
  #mayStillHold(key: string, owner: Peer | undefined, silence: number): boolean {
    if (this.#roles === undefined || !isRoleKey(key) || silence >= this.#roles.revocationDelayMs) return false
    if (owner !== undefined) return !owner.hasExited

    // This node never met the owner. An incarnation that connected after the key had arrived here must be a later one.
    const node = candidateNode(key)
    const connectedAt = this.#peers.get(node)?.connectedAt ?? Number.NEGATIVE_INFINITY
    return node !== this.#roles.self && connectedAt <= this.#logReceivedAt
  }

  #forget(owner: number, key: string): void {
    const owned = this.#values.get(owner)
    if (owned?.versions.delete(key) && owned.versions.size === 0) this.#values.delete(owner)
  }
}

/** Whether a key belongs to a role holder that has announced that it is starting. */
function isStarting(key: string, version: Version, { versions }: OwnedValues): boolean {
  return isStartupKey(key) || (isRoleKey(key) && versions.has(startupKey(toFencingToken(version))))
}
