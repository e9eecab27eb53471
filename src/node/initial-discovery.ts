import { pause } from '../base/wait.ts'
import { hasTsunagiFlags } from '../erlang/kernel/mesh/mesh.ts'
import type { NodeCore, NodeService } from '../erlang/peers/node-core.ts'
import type { Atom } from '../erlang/term/index.ts'

/** How long a starting node waits for nodes that it has not reached yet. */
const SEARCH_TIMEOUT_MS = 2_000
const POLL_INTERVAL_MS = 20
/** How long a new node without connections distrusts its discovery. CoreDNS caches answers for 30 s by default. */
export const DISCOVERY_TIMEOUT_MS = 35_000

const ignore = (): void => {}

/**
 * `stale`: the latest answer does not list this node, so it predates the node and may be missing other new nodes too.
 */
export type DiscoveryState = 'unanswered' | 'stale' | 'complete'

/** The first refresh of a topology. Neither promise rejects. */
export interface FirstRefresh {
  /** Resolves when the nodes that it found are being dialed. */
  readonly found: Promise<void>
  /** Resolves when those dials have succeeded or failed. */
  readonly settled: Promise<void>
}

/**
 * Tracks a starting node's first search for peers: the nodes in `connectTo`, the nodes that its topologies find, and
 * the nodes that those are connected to. The search waits for one dial per node, and for at most 2 s.
 */
export class InitialDiscovery implements NodeService {
  readonly #core: NodeCore
  readonly #lookups = new Set<Promise<void>>()
  readonly #refreshes = new Set<Promise<void>>()
  readonly #closing = new AbortController()
  /** The topologies whose discovery is not complete, by name. */
  readonly #incomplete = new Map<string, DiscoveryState>()
  /** When a topology's discovery last became complete. */
  #discoveredAt = Number.NEGATIVE_INFINITY
  #hasConnected = false

  constructor(core: NodeCore) {
    this.#core = core
  }

  /** Includes a new topology's first refresh in the search. */
  add({ found, settled }: FirstRefresh): void {
    const hold = (set: Set<Promise<void>>, promise: Promise<void>): void => {
      set.add(promise)
      void promise.then(() => set.delete(promise))
    }
    hold(this.#lookups, found)
    hold(this.#refreshes, settled)
  }

  /** Records the progress of a topology's discovery. */
  setDiscovery(topology: string, state: DiscoveryState): void {
    if (state !== 'complete') this.#incomplete.set(topology, state)
    else if (this.#incomplete.delete(topology)) this.#discoveredAt = this.#core.options.clock.now()
  }

  /** Whether this node can tell that it is the first one. Always `complete` once it has connected, and after 35 s. */
  get discovery(): DiscoveryState {
    if (this.#hasConnected || this.#incomplete.size === 0 || this.#core.age >= DISCOVERY_TIMEOUT_MS) return 'complete'
    return [...this.#incomplete.values()].includes('unanswered') ? 'unanswered' : 'stale'
  }

  /**
   * Lists the peers that may be Tsunagi nodes and have not responded since a given time. Peers that are still being
   * dialed are included for the first 2 s, and so are peers whose cluster is undecided.
   * `onAnswer` is called when a connected one responds or disconnects.
   */
  silentSince(time: number, onAnswer: () => void): string[] {
    const { clusters } = this.#core
    const undecided = this.#core.nodes('connected').filter((peer) => clusters.isDeciding(peer))
    return [...new Set([...undecided, ...this.#silentSince(time, onAnswer)])]
  }

  #silentSince(time: number, onAnswer: () => void): string[] {
    const isRecent = this.#core.options.clock.now() - Math.max(time, this.#discoveredAt) < SEARCH_TIMEOUT_MS
    const { clusters, health, peers } = this.#core
    return [...peers.connectors]
      .filter(({ awaitsFirstAttempt, isUnresponsive, link, ours, peer }) => {
        if (clusters.isForeign(peer.name)) return false
        if (link === undefined) return isUnresponsive || (isRecent && awaitsFirstAttempt)
        if (ours) return !link.hasPeerFeatures || !health.hasAnswered(peer.name, time, onAnswer)
        // A Tsunagi node lists its features before anything else, so any answer shows that this peer is not one.
        return hasTsunagiFlags(link) && !health.hasAnswered(peer.name, Number.NEGATIVE_INFINITY, onAnswer)
      })
      .map(({ peer }) => peer.name)
  }

  /** Whether the nodes that the first search has found have introduced themselves, or have had time to. */
  get hasSearched(): boolean {
    if (this.#core.age >= 2 * SEARCH_TIMEOUT_MS) return true
    return !this.unexplored && this.#silentSince(Number.NEGATIVE_INFINITY, ignore).length === 0
  }

  /** Whether every running node of this cluster has been found and has responded, or has had 35 s to do so. */
  get hasMetCluster(): boolean {
    if (this.#core.age >= DISCOVERY_TIMEOUT_MS) return true
    if (this.#incomplete.size > 0 || this.#lookups.size > 0 || this.unexplored) return false
    return this.silentSince(Number.NEGATIVE_INFINITY, ignore).length === 0
  }

  up(): void {
    this.#hasConnected = true
  }

  /** Whether there may be peers that this node has not tried to reach yet. */
  get unexplored(): boolean {
    return this.#core.age < SEARCH_TIMEOUT_MS && (this.#lookups.size > 0 || this.#isSearching)
  }

  /**
   * Resolves when this node has tried to reach every discovered node, and `meet` has resolved for the connected ones.
   *
   * @param meet resolves when enough is known about the given peers. By default it waits for their process groups.
   */
  async explore(meet = (peers: readonly Atom[]): Promise<unknown> => this.#ping(peers)): Promise<void> {
    const { clock } = this.#core.options
    await Promise.all(this.#lookups)

    const until = clock.now() + SEARCH_TIMEOUT_MS
    const asked = new Set<Atom>()
    for (;;) {
      while (this.#isSearching && clock.now() < until) await pause(POLL_INTERVAL_MS, clock, this.#closing.signal)
      const others = Array.from(this.#core.peers.links, ({ peer }) => peer).filter((peer) => !asked.has(peer))
      if (others.length === 0) break
      for (const peer of others) asked.add(peer)
      // A peer reports its own peers right after connecting, before it replies to any request.
      await meet(others)
    }

    const undecided = (): Atom[] => [...asked].filter(({ name }) => this.#core.clusters.isDeciding(name))
    const late = undecided()
    while (undecided().length > 0) await pause(POLL_INTERVAL_MS, clock, this.#closing.signal)
    if (late.length > 0) await meet(late)
  }

  /** Peers send their process groups right after connecting, so a ping reply implies that the groups have arrived. */
  async #ping(peers: readonly Atom[]): Promise<void> {
    await Promise.all(peers.map((peer) => this.#core.ping(peer, {}).catch(() => false)))
  }

  close(): void {
    this.#closing.abort()
  }

  get #isSearching(): boolean {
    return this.#refreshes.size > 0 || this.#core.isSearching
  }
}
