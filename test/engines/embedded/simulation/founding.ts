import type { Replica } from '../../../../src/engines/embedded/replication/raft/replica.ts'

/**
 * Stands in for the founding service, which `founding/backing.test.ts` explores by itself. It lets the first candidate
 * found the store, with `members` once they are all connected, and nobody else until every copy of that store is gone.
 */
export class SimulatedFounding {
  #hasFounded = false

  /** Call it before each flush of a replica. */
  offer(replica: Replica, now: number): void {
    if (this.#hasFounded || !replica.lineage.isCandidate || replica.storeId !== undefined) return
    if (replica.options.members?.some((name) => !replica.isConnected(name))) return
    this.#hasFounded = true
    replica.lineage.found(now)
  }

  /** Allows another founding, as if discovery had found no other node. */
  reset(): void {
    this.#hasFounded = false
  }
}
