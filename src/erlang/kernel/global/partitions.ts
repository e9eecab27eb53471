import type { Clock, Timer } from '../../../base/clock.ts'
import { setLatest } from '../../../base/maps.ts'
import type { Atom } from '../../term/index.ts'
import type { GlobalState } from './global-state.ts'
import { OLDEST_VERSION, type ServerMessage } from './messages.ts'
import type { PartitionJoin } from './partition-join.ts'

/** Why a node is removed: the connection was lost, one side has asked for a disconnect, or this node ignores it. */
type Reason = 'disconnected' | 'remove_connection' | 'ignore_node'

/** How long a node has to comply with a request to disconnect. */
const DISCONNECT_GRACE_MS = 5000

/** OTP uses 60-bit integers here, starting at a negative value (`?MIN_64BIT_SMALL_INT`). */
const CREATION_OFFSET = 1n << 59n

/**
 * Prevents overlapping partitions ("Prevent Overlapping Partitions Algorithm" in lib/kernel/src/global.erl): a node
 * that loses a connection notifies all other nodes, and they disconnect from the lost node as well. The remaining nodes
 * are fully connected.
 *
 * Unlike OTP, this node never sends a report that could separate BEAM nodes from each other. The cause of a loss is
 * often local: a blocked event loop, a short tick time, a limit, a firewall, a cookie, or a call to `disconnect`. The
 * report is not needed either. A BEAM node that is still running reports the same loss from its side, which removes
 * this node from the cluster instead, and a node that has stopped is lost by everyone.
 */
export class PartitionGuard {
  readonly #state: GlobalState
  readonly #join: PartitionJoin
  readonly #lost: LostConnections
  readonly #creation: bigint
  #operations = 0
  /** Once set, the cluster may contain BEAM nodes that this node no longer knows. */
  #hasLostBeamNode = false
  /** The unreachable newcomers that this node expects to leave. */
  readonly #newcomers = new Map<Atom, { readonly timer: Timer; readonly retry: () => void }>()

  constructor(state: GlobalState, join: PartitionJoin) {
    this.#state = state
    this.#join = join
    this.#lost = new LostConnections(state.clock)
    // The random part distinguishes two runs of a node that were assigned the same creation.
    const extension = crypto.getRandomValues(new BigUint64Array(1))[0] as bigint
    this.#creation = ((extension >> 36n) << 32n) + BigInt(state.core.creation) + CREATION_OFFSET
  }

  /** Handles a lost connection. `mayReport` is false for a BEAM node. */
  nodeDown(node: Atom, mayReport: boolean): void {
    this.#hasLostBeamNode ||= !mayReport
    this.#state.syncers.call(node)
    this.#remove(node, mayReport ? 'disconnected' : 'ignore_node')
  }

  /** Handles a report that another node has lost a connection. */
  lostConnection({ from, creation, operation, to }: ServerMessage & { kind: 'lost_connection' }): void {
    const { connectAll, known, self } = this.#state
    if (!connectAll || from === self || !this.#lost.isNew(from, creation, operation, to)) return

    // Relay the report, because the connection it arrived on may be the reporter's only working connection.
    this.#broadcast({ kind: 'lost_connection', from, creation, operation, to }, from)

    // If we are the lost node, ask only the reporter to disconnect. The other nodes disconnect when they get the
    // report.
    const node = to === self ? from : to
    if (!known.isKnownOrPending(node)) return
    if (known.versionOf(node) < OLDEST_VERSION) this.#state.disconnect(node)
    else this.#state.send(node, { kind: 'remove_connection', node: self })
    this.#warn('requested disconnect from', node)
    this.#remove(node, 'remove_connection')
    this.#forceDisconnectLater(node)
  }

  /**
   * Disconnects from a node after a grace period. In OTP, a node that does not know us yet ignores our request to
   * disconnect, and would stay connected without being part of our cluster. A node that does know us has read the
   * request by then and expects the disconnect.
   */
  #forceDisconnectLater(node: Atom): void {
    const { core, known } = this.#state
    const link = core.peers.linkTo(node)
    if (link === undefined) return
    this.#state.later(DISCONNECT_GRACE_MS, () => {
      // The node may have rejoined our partition through another node.
      const isStillRemoved = known.removing.has(node) && !known.isKnownOrPending(node)
      if (isStillRemoved && core.peers.linkTo(node) === link) this.#state.disconnect(node)
    })
  }

  /**
   * Handles a request to disconnect. We comply even if we do not know the node yet: it has already forgotten us, and
   * only a new connection can start another join.
   */
  removeConnection({ node }: ServerMessage & { kind: 'remove_connection' }): void {
    this.#remove(node, 'remove_connection')
    this.#state.disconnect(node)
    this.#warn('disconnected', node)
  }

  /** Disconnects from nodes without reporting a loss to the rest of the cluster (`global:disconnect/0`). */
  disconnectAll(nodes: readonly Atom[]): void {
    for (const node of nodes) {
      this.#state.syncers.call(node)
      this.#remove(node, 'remove_connection')
      this.#state.disconnect(node)
    }
  }

  /**
   * Handles a member that this node cannot or may not connect to. The member may be a BEAM node, so it is reported only
   * if all other members are Tsunagi nodes. Otherwise, and after a local refusal, this node leaves the cluster.
   *
   * The other node is in the same position, and the one that has just joined should go. If that is not this node, it
   * waits until the newcomer's own dial must have failed, and leaves only if the newcomer is still a member then.
   */
  unreachable(node: Atom, isRefused: boolean, retry?: () => void): void {
    const { core, known, self } = this.#state
    const others = [...known.nodes, ...known.pending.keys()].filter((other) => other !== node)
    const hasOnlyTsunagi = !this.#hasLostBeamNode && others.every((other) => core.peers.linkTo(other)?.hasPeerFeatures)
    if (!isRefused && hasOnlyTsunagi) return this.nodeDown(node, true)
    if (!isRefused && retry !== undefined) {
      this.stopWaitingFor(node)
      // The newcomer's EPMD lookup, connection and handshake can each time out.
      const timer = this.#state.clock.after(3 * core.options.setupTimeout, () => this.stopWaitingFor(node)?.())
      return void this.#newcomers.set(node, { timer, retry })
    }

    const why = `${isRefused ? 'may not' : 'cannot'} connect to ${node.name}, which is in the same cluster`
    const text = `global: ${self.name} ${why}; leaving the cluster. Let it reach every visible node, or make it hidden`
    this.#state.logOccasionally('error', text, { node: node.name })
    this.#state.syncers.call(node)
    this.#remove(node, 'ignore_node')
    this.disconnectAll(known.nodes.filter((other) => core.peers.linkTo(other) !== undefined))
  }

  /** Ends the wait for an unreachable newcomer, if there is one, and returns the function that connects to it. */
  stopWaitingFor(node: Atom): (() => void) | undefined {
    const waiting = this.#newcomers.get(node)
    this.#newcomers.delete(node)
    waiting?.timer.cancel()
    return waiting?.retry
  }

  close(): void {
    for (const node of this.#newcomers.keys()) this.stopWaitingFor(node)
  }

  /** Removes a node from our partition (`handle_nodedown`). */
  #remove(node: Atom, reason: Reason): void {
    const { core, known } = this.#state
    this.stopWaitingFor(node)
    this.#join.nodeDown(node)
    if (reason === 'remove_connection') {
      // The connection is still up, but we expect it to close.
      if (core.peers.linkTo(node) !== undefined) known.removing.add(node)
    } else if (!known.removing.delete(node) && reason === 'disconnected') this.#report(node)

    const isLoss = known.has(node)
    known.remove(node)
    if (isLoss) this.#join.restartAllStale()
  }

  #report(node: Atom): void {
    if (!this.#state.connectAll) return
    const { self: from } = this.#state
    const operation = ++this.#operations
    this.#broadcast({ kind: 'lost_connection', from, creation: this.#creation, operation, to: node }, node)
  }

  #broadcast(message: ServerMessage, except: Atom): void {
    const { known } = this.#state
    for (const node of [...known.nodes, ...known.pending.keys()]) {
      if (node !== except && known.versionOf(node) >= OLDEST_VERSION) this.#state.send(node, message)
    }
  }

  #warn(what: string, node: Atom): void {
    const { core, self } = this.#state
    // A leaving node closes its links one by one, so some peers hear of the loss from others first.
    if (core.peers.leaving || core.peers.find(node)?.leaving !== undefined) return
    const text = `'global' at node ${self.name} ${what} node ${node.name} in order to prevent overlapping partitions`
    this.#state.log('warn', text, { node: node.name })
  }
}

type Integer = number | bigint

interface Report {
  readonly creation: Integer
  readonly operation: Integer
  readonly expiresAt: number
}

/** How long a report is remembered: one hour, like OTP's `?lost_conn_info_cleanup_time`. */
const REPORT_TTL_MS = 60 * 60 * 1000
/** Maximum number of remembered reports. Beyond that, the oldest is evicted. */
const MAX_REPORTS = 10_000

/** Deduplicates `lost_connection` reports, so that each is relayed only once. */
export class LostConnections {
  readonly #clock: Clock
  readonly #reports = new Map<string, Report>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /**
   * Records a report. Returns false if this report, or a later one for the same connection, was already seen.
   *
   * @param creation the reporter's incarnation
   * @param operation increases with each report from that node
   */
  isNew(from: Atom, creation: Integer, operation: Integer, to: Atom): boolean {
    // Node names contain no line feeds.
    const key = `${from.name}\n${to.name}`
    const now = this.#clock.now()
    const seen = this.#reports.get(key)
    if (seen?.creation === creation && operation <= seen.operation && now < seen.expiresAt) return false

    setLatest(this.#reports, key, { creation, operation, expiresAt: now + REPORT_TTL_MS }, MAX_REPORTS)
    return true
  }
}
