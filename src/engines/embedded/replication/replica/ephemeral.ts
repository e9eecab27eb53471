import { setLatest } from '../../../../base/maps.ts'
import { PauseDetector } from '../../../../base/pause-detector.ts'
import { isRoleKey, isStartupKey, revocationDelayMs, startupKey } from '../../../../store/engine/role-rules.ts'
import { ownerId, type StoredEntry } from '../../../../store/engine/stored-entry.ts'
import type { Version } from '../../../../store/engine/version.ts'
import { toFencingToken } from '../../../../store/engine/version.ts'

/** Maximum number of disconnected owners to remember. The oldest is dropped first. */
const MAX_DISCONNECTED_OWNERS = 10_000

/** One incarnation of a node's store, as the owner of its ephemeral values. */
interface Peer {
  readonly owner: number
  contactedAt: number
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
 * Role keys can stay longer. A starting holder may be unresponsive while its startup key exists. A holder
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
  readonly #revocationDelayMs: number
  /** The owners whose stores are known to have closed, or whose processes have exited. */
  readonly #exited = new Map<number, true>()

  /** @param self this node's owner ID */
  constructor(self: number, timing: { readonly heartbeat: number; readonly lease: number }) {
    const { lease } = timing
    this.#revocationDelayMs = revocationDelayMs(timing)
    this.#self = self
    this.#leaseMs = lease
    this.#pauses = new PauseDetector(lease)
  }

  connected(peer: string, client: string, now: number): void {
    const owner = ownerId(client)
    this.#exited.delete(owner)
    if (this.#peers.get(peer)?.owner === owner) return this.contacted(peer, now)

    this.#peers.set(peer, { owner, contactedAt: now })
    this.#disconnected.delete(owner)
    this.#isCheckDue = true
  }

  /**
   * An incarnation has closed its store, or its process has exited or lost its directory. A reused name proves none of
   * that. A connected process is still running, so its directory was copied, or taken while it was frozen.
   */
  exited(client: string): void {
    const owner = ownerId(client)
    if ([...this.#peers.values()].some((peer) => peer.owner === owner)) return
    setLatest(this.#exited, owner, true, MAX_DISCONNECTED_OWNERS)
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
   * Called when this node becomes the leader. Every delay starts again, because roles are renewed by reads, which leave no
   * trace in the log.
   */
  lead(entries: Iterable<readonly [string, StoredEntry]>, now: number): void {
    for (const peer of [...this.#peers.values(), ...this.#disconnected.values()]) peer.contactedAt = now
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
      const isDisconnected = this.#disconnected.has(owner) || this.#exited.has(owner)
      if (!isDisconnected && silence < this.#leaseMs) continue

      for (const [key, version] of owned.versions) {
        if (orphans.length >= limit) return orphans
        const isConnected = peer !== undefined && !isDisconnected
        if ((isConnected && isStarting(key, version, owned)) || this.#mayStillHold(key, owner, silence)) {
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
  #mayStillHold(key: string, owner: number, silence: number): boolean {
    return isRoleKey(key) && silence < this.#revocationDelayMs && !this.#exited.has(owner)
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
