// Keeps a node from using its cluster's data while a *rival* runs: a node of the same cluster with an incompatible version.
// Two versions cannot replicate, so each would have its own data and locks, and a rolling deploy would end by stopping the
// nodes that have the real ones. An unready node stops the deploy instead.
//
// A node that has been running for a while only reports a rival. It has the data, and going unready would let one old
// script take the whole cluster out of its load balancer.
import { every } from '../base/clock.ts'
import { isCliNode } from '../base/node-name.ts'
import { RIVAL_ADVICE } from '../base/protocol-version.ts'
import { nextTick } from '../base/timers.ts'
import type { Connector } from '../erlang/peers/connector.ts'
import type { NodeCore, NodeService } from '../erlang/peers/node-core.ts'
import { type Atom, atom } from '../erlang/term/index.ts'
import { mayBeRunning } from './bootstrap.ts'
import { DISCOVERY_TIMEOUT_MS, type InitialDiscovery, type Question } from './initial-discovery.ts'

/** How long a store waits for peers that have not said which version they run. It is well below a call's timeout. */
const GREETING_TIMEOUT_MS = 4_000
const POLL_INTERVAL_MS = 100
/** A longer gap between two polls means that the process was blocked, and could not have heard its peers. */
const MAX_POLL_GAP_MS = 400

/** A source that has failed to answer names no peer to wait for. */
const namesPeers = ({ kind }: Question): boolean => kind !== 'unanswered' && kind !== 'stale'

/** Tracks the rivals of a node, and tells its stores when they may open. */
export class VersionGate implements NodeService {
  readonly #core: NodeCore
  readonly #discovery: InitialDiscovery
  /** The rivals that may be running, each with a description of both versions. */
  readonly #rivals = new Map<string, string>()
  /** Discovery can lead to a rival until this age. It is infinite while a rival keeps the node from starting. */
  #startsAtAge = DISCOVERY_TIMEOUT_MS
  /** Whether the peers that discovery found have been heard since the start, or since the last rival left. */
  #hasHeardPeers = false

  constructor(core: NodeCore, discovery: InitialDiscovery) {
    this.#core = core
    this.#discovery = discovery
    core.clusters.changed.add((peer) => this.#greeted(peer))
  }

  /** Why no store may open. Undefined if there is no rival. */
  get problem(): string | undefined {
    for (const peer of this.#rivals.keys()) this.#forgetIfGone(peer)
    const [versions] = this.#rivals.values()
    return versions && `${versions}. ${RIVAL_ADVICE}`
  }

  /** Like {@link VersionGate.problem}, but only if a rival has kept this node from starting. */
  get startupProblem(): string | undefined {
    return this.isStarting ? this.problem : undefined
  }

  /** Whether discovery may still lead to the nodes that were running before this one. */
  get isStarting(): boolean {
    return this.#core.age < this.#startsAtAge
  }

  /** Whether a store may touch its data: the peers that discovery has found are known, and none of them is a rival. */
  get isOpen(): boolean {
    if (this.problem !== undefined) return false
    this.#hasHeardPeers ||= !this.isStarting || !this.#discovery.openQuestions().some(namesPeers)
    return this.#hasHeardPeers
  }

  /**
   * Calls `open`, never synchronously, once the gate {@link VersionGate.isOpen}. It waits for silent peers only briefly, and for
   * a rival without a limit. Returns a function that cancels the wait.
   *
   * @param waiting called repeatedly until then, with the current {@link VersionGate.problem}
   */
  wait(open: () => void, waiting: (problem: string | undefined) => void): () => void {
    const { clock } = this.#core.options
    let leftMs = GREETING_TIMEOUT_MS
    let polledAt = clock.now()
    let isWaiting = true

    const poll = (): void => {
      if (!isWaiting) return
      const { problem } = this
      const elapsedMs = clock.now() - polledAt
      polledAt += elapsedMs
      leftMs = problem === undefined ? leftMs - Math.min(elapsedMs, MAX_POLL_GAP_MS) : GREETING_TIMEOUT_MS
      if (leftMs <= 0) this.#hasHeardPeers = true
      if (!this.isOpen) return waiting(problem)
      stop()
      open()
    }
    const timer = every(POLL_INTERVAL_MS, clock, poll)
    const unsubscribe = this.#discovery.answered.add(() => nextTick(poll))
    const stop = (): void => {
      isWaiting = false
      timer.cancel()
      unsubscribe()
    }
    waiting(this.problem)
    return stop
  }

  down({ name }: Atom): void {
    this.#forgetIfGone(name)
  }

  failed({ peer }: Connector): void {
    this.#forgetIfGone(peer.name)
  }

  #greeted(peer: string): void {
    const { clusters, options, processes } = this.#core
    const message = clusters.incompatibility(peer)
    if (message === undefined || isCliNode(peer)) return this.#forgetIfGone(peer)
    if (!clusters.isRival(peer)) return options.logger.warn({ node: peer }, `${message}, so neither can call the other`)

    if (!this.#rivals.has(peer)) options.logger.error({ node: peer }, `${message}. ${RIVAL_ADVICE}`)
    this.#rivals.set(peer, message)
    this.#hasHeardPeers = false
    if (this.isStarting) this.#startsAtAge = Number.POSITIVE_INFINITY
    const timing = { after: 0, ttl: Number.POSITIVE_INFINITY }
    processes.conditions.report({
      kind: 'incompatible-version',
      subject: peer,
      message,
      advice: RIVAL_ADVICE,
      ...timing,
    })
  }

  #forgetIfGone(peer: string): void {
    if (!this.#rivals.has(peer) || this.#mayStillRun(peer)) return
    this.#rivals.delete(peer)
    this.#core.processes.conditions.clear('incompatible-version', peer)
    if (this.#rivals.size === 0 && this.isStarting) this.#startsAtAge = this.#core.age + DISCOVERY_TIMEOUT_MS
  }

  /** A lost connection proves nothing: the rival may be frozen or cut off, and still have the only copy of the data. */
  #mayStillRun(peer: string): boolean {
    const { clusters, options, peers } = this.#core
    if (clusters.isRival(peer)) return true
    const connector = peers.find(atom(peer))
    if (connector === undefined || connector.leaving !== undefined) return false
    return mayBeRunning(connector, options.epmd !== false)
  }
}
