import { setMaxListeners } from 'node:events'
import type { Clock } from '../base/clock.ts'
import { describe } from '../base/errors.ts'
import { inDialOrder } from '../base/node-name.ts'
import { abortable, withTimeout } from '../base/wait.ts'
import type { PeerIntent } from '../erlang/peers/clusters.ts'
import type { Atom } from '../erlang/term/index.ts'
import type { LinkObserver, NodeInternals } from '../node/node-internals.ts'
import type { FoundNode } from './strategy.ts'
import type { CustomFunctions } from './topology-options.ts'
import type { FailedNode, TopologyReports } from './topology-reports.ts'

/** The difference between two answers. */
export interface ConnectionChange {
  /** All nodes to keep connected. */
  readonly nodes: ReadonlyMap<string, FoundNode>
  /** Nodes that are new or whose port has changed. */
  readonly changed: ReadonlySet<string>
  /** Nodes that should no longer be kept connected. */
  readonly gone: Iterable<string>
  /** True for a user-requested refresh, which dials all nodes immediately instead of waiting out their backoff. */
  readonly immediate: boolean
}

/** The state of each node of a topology. */
export interface ConnectionStates {
  readonly connected: readonly string[]
  readonly connecting: readonly string[]
  readonly failed: readonly FailedNode[]
}

/**
 * Connects to the nodes that a topology has discovered, using either this node's own links or user-supplied functions.
 * Nodes are kept connected until they disappear from discovery or this object is closed. Closing it leaves existing
 * links open.
 */
export interface TopologyConnections {
  /** Applies a change. Rejects if the connected nodes cannot be listed. */
  apply(change: ConnectionChange, signal: AbortSignal): Promise<void>
  /** Resolves when the dials started by {@link apply} have finished, or when the signal aborts. */
  settled(signal: AbortSignal): Promise<void>
  /** Rejects if the connected nodes cannot be listed. */
  states(names: Iterable<string>, signal: AbortSignal): Promise<ConnectionStates>
  /** Disconnects a node unless something else needs the link. Rejects if that fails. */
  cut(name: string, signal: AbortSignal): Promise<'cut' | 'wanted' | 'absent'>
  /** Dials a node that is waiting out its backoff. Hooks are called only by lookups. */
  answerHeartbeat?(name: string): void
  close(): void
}

/** Reads a topology's settings, which can change while it runs. */
interface ConnectionSettings {
  /** Whether the topology would accept a node that was discovered by other means. */
  accepts(name: string): boolean
  intent(): PeerIntent
  kind(): 'discovered' | 'once'
}

/** Heartbeats can be forged, so this is the minimum time between two answers to a node that stays disconnected. */
const HEARTBEAT_ANSWER_INTERVAL_MS = 1_000

/** Connects to nodes over this node's own links. Lost links are reconnected unless `kind` is `once`. */
export class NodeConnections implements TopologyConnections, LinkObserver {
  readonly #internals: NodeInternals
  readonly #owner: string
  readonly #reports: TopologyReports
  readonly #settings: ConnectionSettings
  readonly #stopObserving: () => void
  /** The nodes to keep connected, each with the time at which it started waiting for its next link. */
  readonly #wanted = new Map<string, number>()
  /** The nodes whose dial {@link settled} waits for. */
  readonly #awaited = new Set<string>()
  /** When each disconnected node's heartbeat was last answered. */
  readonly #answeredAt = new Map<string, number>()
  #settle: (() => void) | undefined

  constructor(internals: NodeInternals, topology: string, reports: TopologyReports, settings: ConnectionSettings) {
    this.#internals = internals
    this.#settings = settings
    this.#owner = `topology:${topology}`
    this.#reports = reports
    this.#stopObserving = internals.follow(this)
    internals.filterLearned(this.#owner, settings.accepts)
  }

  async apply({ nodes, changed, gone, immediate }: ConnectionChange): Promise<void> {
    for (const name of gone) {
      this.#wanted.delete(name)
      this.#answeredAt.delete(name)
      this.#finished(name)
      this.#internals.unwant(name, this.#owner)
    }

    for (const { name, port } of inDialOrder(this.#internals.name.full, nodes.values())) {
      if (!this.#wanted.has(name)) this.#wanted.set(name, this.#internals.clock.now())
      this.#internals.want(name, this.#owner, port, this.#settings.kind(), this.#settings.intent())
      if (!immediate && !changed.has(name)) continue
      this.#internals.retryNow(name)
      if (this.#internals.linkState(name).state === 'connecting') this.#awaited.add(name)
    }
  }

  async settled(signal: AbortSignal): Promise<void> {
    if (this.#awaited.size === 0 || signal.aborted) return
    await untilCalled((settle) => (this.#settle = settle), signal)
    this.#awaited.clear()
  }

  async states(names: Iterable<string>): Promise<ConnectionStates> {
    const connected: string[] = []
    const connecting: string[] = []
    const failed: FailedNode[] = []
    for (const node of names) {
      const { state, error } = this.#internals.linkState(node)
      if (state === 'connected') connected.push(node)
      else if (error !== undefined) failed.push({ node, action: 'connect', error })
      else if (state !== 'idle' && state !== 'barred') connecting.push(node)
    }
    return { connected, connecting, failed }
  }

  async cut(name: string): Promise<'cut' | 'wanted' | 'absent'> {
    return this.#internals.cut(name)
  }

  answerHeartbeat(name: string): void {
    const now = this.#internals.clock.now()
    const isDue = now - (this.#answeredAt.get(name) ?? Number.NEGATIVE_INFINITY) >= HEARTBEAT_ANSWER_INTERVAL_MS
    if (!isDue || this.#internals.linkState(name).state !== 'waiting') return

    this.#answeredAt.set(name, now)
    this.#internals.dialNow(name)
  }

  close(): void {
    this.#stopObserving()
    this.#internals.filterLearned(this.#owner, undefined)
    for (const name of this.#wanted.keys()) this.#internals.unwant(name, this.#owner)
    this.#wanted.clear()
    this.#awaited.clear()
    this.#settle?.()
  }

  up({ name: peer }: Atom): void {
    this.#answeredAt.delete(peer)
    const duration = this.#elapsedFor(peer)
    if (duration !== undefined) this.#reports.ended('connect', peer, duration)
    this.#finished(peer)
  }

  down({ name: peer }: Atom): void {
    if (this.#wanted.has(peer)) this.#wanted.set(peer, this.#internals.clock.now())
  }

  failed({ name: peer }: Atom, error: unknown): void {
    const duration = this.#elapsedFor(peer)
    if (duration === undefined) return
    this.#wanted.set(peer, this.#internals.clock.now())
    this.#reports.ended('connect', peer, duration, { error })
    this.#finished(peer)
  }

  #elapsedFor(peer: string): number | undefined {
    const since = this.#wanted.get(peer)
    return since === undefined ? undefined : this.#internals.clock.now() - since
  }

  #finished(peer: string): void {
    if (this.#awaited.delete(peer) && this.#awaited.size === 0) this.#settle?.()
  }
}

/** Maximum number of concurrent calls to a user-supplied `connect`. */
const MAX_CONCURRENT_CONNECTS = 32

/**
 * Connects to nodes through user-supplied functions, to support other distribution protocols. Each refresh makes one
 * attempt per unconnected node.
 */
export class CustomConnections implements TopologyConnections {
  readonly #functions: CustomFunctions
  readonly #clock: Clock
  readonly #timeout: () => number
  readonly #reports: TopologyReports
  readonly #closed = new AbortController()
  /** Nodes that are waiting to be connected, in order. It is empty unless `#inFlight` is full. */
  readonly #queue = new Map<string, FoundNode>()
  readonly #inFlight = new Set<string>()
  readonly #errors = new Map<string, unknown>()
  #settle: (() => void) | undefined

  /** @param timeout returns the timeout for each call to a user-supplied function, in ms */
  constructor(functions: CustomFunctions, clock: Clock, timeout: () => number, reports: TopologyReports) {
    this.#functions = functions
    this.#clock = clock
    this.#timeout = timeout
    this.#reports = reports
    setMaxListeners(0, this.#closed.signal)
  }

  async apply({ nodes, gone }: ConnectionChange, signal: AbortSignal): Promise<void> {
    for (const name of gone) {
      this.#errors.delete(name)
      this.#queue.delete(name)
    }
    const members = await this.#members(signal)
    signal.throwIfAborted()

    for (const node of nodes.values()) {
      if (!members.has(node.name) && !this.#inFlight.has(node.name)) this.#queue.set(node.name, node)
    }

    this.#drainQueue()
  }

  async settled(signal: AbortSignal): Promise<void> {
    if (this.#inFlight.size > 0) await untilCalled((settle) => (this.#settle = settle), signal)
  }

  async states(names: Iterable<string>, signal: AbortSignal): Promise<ConnectionStates> {
    const members = await this.#members(signal)
    const connected: string[] = []
    const connecting: string[] = []
    const failed: FailedNode[] = []

    for (const node of names) {
      if (members.has(node)) connected.push(node)
      else if (this.#errors.has(node)) failed.push({ node, action: 'connect', error: this.#errors.get(node) })
      else if (this.#inFlight.has(node) || this.#queue.has(node)) connecting.push(node)
    }
    return { connected, connecting, failed }
  }

  async cut(name: string, signal: AbortSignal): Promise<'cut' | 'wanted' | 'absent'> {
    const { disconnect } = this.#functions
    if (disconnect === undefined || !(await this.#members(signal)).has(name)) return 'absent'
    await this.#call(signal, (limit) => disconnect(name, { signal: limit }), 'disconnect')
    return 'cut'
  }

  close(): void {
    this.#closed.abort()
    this.#queue.clear()
    this.#settle?.()
  }

  async #members(signal: AbortSignal): Promise<ReadonlySet<string>> {
    const list = (limit: AbortSignal): unknown => this.#functions.list({ signal: limit })
    const names = await this.#call(signal, list, 'list')
    if (typeof names === 'object' && names !== null && Symbol.iterator in names)
      return new Set(names as Iterable<string>)
    throw new TypeError(`list returned ${describe(names)} instead of a list of names`)
  }

  #drainQueue(): void {
    for (const [name, node] of this.#queue) {
      if (this.#inFlight.size >= MAX_CONCURRENT_CONNECTS) return
      this.#queue.delete(name)
      this.#inFlight.add(name)
      void this.#connect(node)
    }
    if (this.#inFlight.size === 0) this.#settle?.()
  }

  /** Never rejects. */
  async #connect(node: FoundNode): Promise<void> {
    const startedAt = this.#clock.now()
    const { signal } = this.#closed
    try {
      await this.#call(signal, (limit) => this.#functions.connect(node, { signal: limit }), 'connect')
      this.#errors.delete(node.name)
      this.#reports.ended('connect', node.name, this.#clock.now() - startedAt)
    } catch (error) {
      if (!signal.aborted) {
        this.#errors.set(node.name, error)
        this.#reports.ended('connect', node.name, this.#clock.now() - startedAt, { error })
      }
    }

    this.#inFlight.delete(node.name)
    if (!signal.aborted) this.#drainQueue()
  }

  async #call(signal: AbortSignal, call: (limit: AbortSignal) => unknown, what: string): Promise<unknown> {
    const limits = { clock: this.#clock, timeout: this.#timeout(), signal }
    const result = await withTimeout(limits, 'no answer', async (limit) => await call(limit))
    if (result === false) throw new Error(`${what} returned false`)
    return result
  }
}

/** Passes a callback to `take`, and resolves when that callback is called or the signal aborts. */
async function untilCalled(take: (resolve: () => void) => void, signal: AbortSignal): Promise<void> {
  await abortable(new Promise<void>(take), signal).catch(() => {})
}
