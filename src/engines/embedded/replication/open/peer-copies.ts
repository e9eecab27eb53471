import { setLatest } from '../../../../base/maps.ts'
import { isRoleKey, isStartupKey } from '../../../../store/engine/role-rules.ts'
import { Version } from '../../../../store/engine/version.ts'
import { isSizeKey } from '../log/side-size.ts'
import type { Table } from '../log/table.ts'
import type { Tombstones } from '../merge/merge-history.ts'

/** Peers that crash on another machine are never known to have exited. The oldest is dropped first. */
const MAX_PEERS = 1000
const NOTHING = new Version(0, '', 0)

/**
 * Remembers how much of this replica's data each peer has, even after the peer has disconnected. That distinguishes the
 * last node of a cluster from the last node on its side of a partition.
 */
export class PeerCopies {
  readonly #copies = new Map<string, { readonly version: Version; readonly hasSuccessors: boolean }>()

  /**
   * @param version undefined if the peer is out of sync, in which case what was known about it still applies
   * @param hasSuccessors whether nodes that this replica has never met may outlive the peer
   */
  record(peer: string, version: Version | undefined, hasSuccessors: boolean): void {
    const known = version === undefined ? this.#copies.get(peer) : undefined
    const copy = { version: version ?? known?.version ?? NOTHING, hasSuccessors: known?.hasSuccessors || hasSuccessors }
    setLatest(this.#copies, peer, copy, MAX_PEERS)
  }

  exited(peer: string): void {
    if (!this.#copies.get(peer)?.hasSuccessors) this.#copies.delete(peer)
  }

  /** Lists the peers that are behind, and counts the keys that have changed since. Ephemeral keys are not counted. */
  behind(table: Table, tombstones: Tombstones): { readonly nodes: string[]; readonly keys: number } {
    const behind = [...this.#copies].filter(([, { version }]) => version.compare(table.lastApplied) < 0)
    const [since] = behind.map(([, { version }]) => version).sort((a, b) => a.compare(b))
    if (since === undefined) return { nodes: [], keys: 0 }

    let keys = 0
    for (const [key, { owner, version }] of table.entries()) {
      if (owner === undefined && !isSizeKey(key) && version.compare(since) > 0) keys++
    }
    for (const [key, { version }] of tombstones.entries()) {
      if (isRoleKey(key) || isStartupKey(key)) continue
      if (version.compare(since) > 0 && table.read(key) === undefined) keys++
    }
    return { nodes: behind.map(([peer]) => peer), keys }
  }
}
