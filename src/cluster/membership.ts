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
  readonly #lost: LostNodes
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
    this.#lost = new LostNodes(pruneAfter, internals.limits.topologyNames)
  }

  get names(): string[] {
    return [...this.#found.keys()]
  }

  /**
   * Returns the time in ms until the next node is due for pruning, or `retryMs` if a node is already overdue. Returns
   * undefined if there is nothing to prune.
   */
  pruneIn(retryMs: number): number | undefined {
    return this.#lost.nextIn(this.#internals.clock.now(), retryMs)
  }

  /** Sets how long a node must be missing before it is pruned, in ms. */
  prune(after: number): void {
    this.#lost.prune(after)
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
      this.#lost.delete(name)
    }
    for (const name of gone) this.#lost.add(name, now)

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

    for (const node of this.#lost.due(clock.now())) {
      signal.throwIfAborted()
      const startedAt = clock.now()
      try {
        const outcome = await this.#connections.cut(node, signal)
        if (outcome !== 'wanted') this.#lost.delete(node)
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

/** The nodes that a topology no longer discovers, with the time each was lost. */
class LostNodes {
  #pruneAfterMs: number
  readonly #max: number
  readonly #lostAt = new Map<string, number>()

  /** `after` is the pruning delay in ms, or `Infinity`. Beyond `max` nodes, the oldest entries are evicted. */
  constructor(after: number, max: number) {
    this.#pruneAfterMs = after
    this.#max = max
  }

  add(name: string, now: number): void {
    if (this.#pruneAfterMs === Number.POSITIVE_INFINITY) return
    setLatest(this.#lostAt, name, now, this.#max)
  }

  delete(name: string): void {
    this.#lostAt.delete(name)
  }

  /** The nodes that can be pruned now. They stay in the list until they are deleted. */
  due(now: number): string[] {
    return [...this.#lostAt].filter(([, since]) => now - since >= this.#pruneAfterMs).map(([name]) => name)
  }

  /** Time in ms until the next node is due, or `retryMs` if one is overdue. Undefined if the list is empty. */
  nextIn(now: number, retryMs: number): number | undefined {
    let next: number | undefined
    for (const since of this.#lostAt.values()) {
      const wait = since + this.#pruneAfterMs - now
      next = Math.min(next ?? Number.POSITIVE_INFINITY, wait > 0 ? wait : retryMs)
    }
    return next
  }

  /** Sets the pruning delay, in ms. */
  prune(after: number): void {
    this.#pruneAfterMs = after
    if (after === Number.POSITIVE_INFINITY) this.#lostAt.clear()
  }
}
