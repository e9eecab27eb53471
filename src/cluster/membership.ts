import { setLatest } from '../base/maps.ts'
import type { NodeInternals } from '../node/node-internals.ts'
import type { SelectedNodes } from './answer.ts'
import type { ConnectionStates, TopologyConnections } from './connections.ts'
import type { FoundNode } from './strategy.ts'
import type { FailedNode, TopologyReports } from './topology-reports.ts'

/** The result of pruning. */
export interface PruneResult {
  readonly pruned: readonly string[]
  readonly failed: readonly FailedNode[]
}

/** Tracks a topology's nodes: connects to newly discovered nodes, and forgets or disconnects lost ones. */
export class Membership {
  readonly #internals: NodeInternals
  readonly #reports: TopologyReports
  #connections: TopologyConnections
  /** How long a node must be missing before it is pruned, or `Infinity`. */
  #pruneAfterMs: number
  /** The nodes that are waiting to be pruned, with the time each was lost. */
  readonly #lostAt = new Map<string, number>()
  #found: ReadonlyMap<string, FoundNode> = new Map()
  /** True until `#connections` has received the nodes found so far. */
  #fresh = true

  constructor(
    internals: NodeInternals,
    reports: TopologyReports,
    connections: TopologyConnections,
    pruneAfter: number,
  ) {
    this.#internals = internals
    this.#reports = reports
    this.#connections = connections
    this.#pruneAfterMs = pruneAfter
  }

  get names(): string[] {
    return [...this.#found.keys()]
  }

  /**
   * Returns the time in ms until the next node is due for pruning, or `retryMs` if a node is already overdue. Returns
   * undefined if there is nothing to prune.
   */
  pruneIn(retryMs: number): number | undefined {
    const now = this.#internals.clock.now()
    const waits = Array.from(this.#lostAt.values(), (since) => since + this.#pruneAfterMs - now)
    return waits.length === 0 ? undefined : waits.map((ms) => (ms > 0 ? ms : retryMs)).reduce((a, b) => Math.min(a, b))
  }

  /** Sets how long a node must be missing before it is pruned, in ms. */
  prune(after: number): void {
    this.#pruneAfterMs = after
    if (after === Number.POSITIVE_INFINITY) this.#lostAt.clear()
  }

  /** Switches to another `TopologyConnections` implementation, starting with the next answer. */
  replace(connections: TopologyConnections): void {
    this.#connections.close()
    this.#connections = connections
    this.#fresh = true
  }

  /**
   * Applies an answer: connects to its nodes, stops reconnecting to lost nodes, and prunes. Errors from `#connections`
   * are propagated.
   */
  async apply(selected: SelectedNodes, immediate: boolean, signal: AbortSignal): Promise<PruneResult> {
    const before = this.#found
    const now = this.#internals.clock.now()
    this.#found = selected.nodes

    const gone = [...before.keys()].filter((name) => !this.#found.has(name))
    const fresh = this.#fresh
    this.#fresh = false

    const changed = new Set<string>()
    for (const [name, { port }] of this.#found) {
      const known = before.get(name)
      if (fresh || known === undefined || known.port !== port) changed.add(name)
      this.#lostAt.delete(name)
    }
    if (this.#pruneAfterMs !== Number.POSITIVE_INFINITY) {
      for (const name of gone) setLatest(this.#lostAt, name, now, this.#internals.limits.topologyNames)
    }

    // Started before the events are emitted, because a listener may pause or close the topology.
    const applied = this.#connections.apply({ nodes: this.#found, changed, gone, immediate }, signal)
    for (const [name, node] of this.#found) if (!before.has(name)) this.#reports.found(node)
    for (const name of gone) this.#reports.lost(name)

    await applied
    signal.throwIfAborted()
    return selected.whole ? await this.#prune(signal) : { pruned: [], failed: [] }
  }

  /** Resolves when the dials started by {@link apply} have finished, or when the signal aborts. */
  settled(signal: AbortSignal): Promise<void> {
    return this.#connections.settled(signal)
  }

  states(signal: AbortSignal): Promise<ConnectionStates> {
    return this.#connections.states(this.#found.keys(), signal)
  }

  answerHeartbeat(name: string): void {
    this.#connections.answerHeartbeat?.(name)
  }

  close(): void {
    this.#connections.close()
  }

  async #prune(signal: AbortSignal): Promise<PruneResult> {
    const { clock } = this.#internals
    const pruned: string[] = []
    const failed: FailedNode[] = []

    const due = [...this.#lostAt].filter(([, since]) => clock.now() - since >= this.#pruneAfterMs)
    for (const [node] of due) {
      signal.throwIfAborted()
      const startedAt = clock.now()
      try {
        const outcome = await this.#connections.cut(node, signal)
        if (outcome !== 'wanted') this.#lostAt.delete(node)
        if (outcome !== 'cut') continue
        pruned.push(node)
        this.#reports.ended('disconnect', node, clock.now() - startedAt)
      } catch (error) {
        signal.throwIfAborted()
        failed.push({ node, action: 'disconnect', error })
        this.#reports.ended('disconnect', node, clock.now() - startedAt, { error })
      }
    }
    return { pruned, failed }
  }
}
