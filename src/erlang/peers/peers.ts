import { TsunagiError } from '../../base/errors.ts'
import { queueMicrotask } from '../../base/timers.ts'
import type { SignalHandler } from '../link/control-reader.ts'
import { ConnectError } from '../link/errors.ts'
import { type Decision, resolveCollision } from '../link/handshake-config.ts'
import type { Link, LinkDownReason, LinkOptions } from '../link/link.ts'
import type { Established } from '../link/setup.ts'
import type { ProcessSystem } from '../process/process-system.ts'
import { Decoder } from '../term/decoder.ts'
import { encodeTerm } from '../term/encode.ts'
import { type Atom, atom, type Term } from '../term/index.ts'
import { withTypes } from '../term/type-registry.ts'
import { AllowList } from './access.ts'
import {
  Connector,
  type ConnectorEvents,
  type ConnectorOptions,
  type ConnectorState,
  type QueuedSignal,
} from './connector.ts'
import { DialGate, type DialResult } from './dial.ts'
import type { ResolvedNodeOptions } from './node-options.ts'
import type { Dialer } from './peer-dial.ts'

/** Called when a node's links change. */
export interface PeersEvents extends ConnectorEvents {
  /** Called when a link drops back below its high-water mark. */
  onDrained(peer: Atom): void
  /** Returns the handler for a peer's signals. */
  handlerFor(peer: Atom): SignalHandler
}

/** Creates connections and links. Tests substitute a fake to avoid the network. */
export interface Transport extends Dialer {
  /** Creates a link from a connection; `open` starts it. */
  link(options: LinkOptions): Link
}

/** A node's peers: one {@link Connector} for each peer that is connected, being dialed, or wanted. */
export class Peers {
  readonly allowed: AllowList
  readonly discovered = new DiscoveredNames()
  /** Receives the signals of peers. Set once, before anything connects. */
  processes!: ProcessSystem
  /** See `map-set-layout.ts`. Replaced by the RPC service. */
  probeMapSets = async (_peer: Atom): Promise<boolean> => false
  readonly #options: ResolvedNodeOptions
  readonly #transport: Transport
  readonly #events: PeersEvents
  readonly #connectors = new Map<Atom, Connector>()
  readonly #links = new Map<Atom, Link>()
  readonly #connectorOptions: ConnectorOptions
  /** Peers that have been connected: `distAutoConnect: 'once'` does not dial them again. */
  readonly #everConnected = new Set<Atom>()
  #leaving = false
  #closed = false

  constructor(options: ResolvedNodeOptions, transport: Transport, events: PeersEvents) {
    this.#options = options
    this.#transport = transport
    this.#events = events
    this.allowed = new AllowList(options.allow, options.logger)
    this.#connectorOptions = {
      dialler: transport,
      clock: options.clock,
      gate: new DialGate(options.clock),
      dialQueue: options.limits.dialQueue,
      dialQueueBytes: options.limits.linkMax,
      yieldTimeoutMs: options.setupTimeout * 2,
      refusal: ({ peer: { name } }) => (this.allowed.allows(name) ? undefined : notAllowed(name)),
      createLink: (dialled, connector) => this.#createLink(dialled, connector),
      onUp: (connector, link) => this.#onUp(connector, link),
      onDown: (connector, link, reason, error) => this.#onDown(connector, link, reason, error),
      onFailed: (connector, error, dropped) => events.onFailed(connector, error, dropped),
      onUnsent: (connector, error) => events.onUnsent(connector, error),
      onIdle: (connector) => this.#connectors.delete(connector.peer),
    }
  }

  get links(): Iterable<Link> {
    return this.#links.values()
  }

  get connectors(): Iterable<Connector> {
    return this.#connectors.values()
  }

  linkTo(peer: Atom): Link | undefined {
    return this.#links.get(peer)
  }

  find(peer: Atom): Connector | undefined {
    return this.#connectors.get(peer)
  }

  /** Whether there is a link to a peer, or a dial in progress. */
  isConnecting(peer: Atom): boolean {
    return this.#links.has(peer) || this.#connectors.get(peer)?.pending === true
  }

  /**
   * Returns a peer's connector, creating it if necessary.
   *
   * @param port the port to dial from now on, skipping the EPMD lookup
   */
  connector(name: string, port?: number): Connector {
    const peer = atom(name)
    let connector = this.#connectors.get(peer)
    if (connector === undefined) {
      connector = new Connector(name, this.#connectorOptions)
      this.#connectors.set(peer, connector)
    }
    if (port !== undefined) connector.port = port
    return connector
  }

  /**
   * Queues a signal and dials the peer. Returns false if `distAutoConnect` forbids that. See {@link Connector.hold} for
   * `force`.
   *
   * @throws TsunagiError `ERR_LINK_FULL`
   */
  hold(peer: Atom, signal: QueuedSignal, force = false, bytes = 0): boolean {
    const { distAutoConnect } = this.#options
    const connector = this.#connectors.get(peer)
    const barred =
      this.#closed ||
      distAutoConnect === 'never' ||
      (distAutoConnect === 'once' && this.#everConnected.has(peer)) ||
      connector?.barred === true

    if (barred && connector?.pending !== true) {
      // Report the failure asynchronously, so that the caller has its promise or monitor first.
      queueMicrotask(() => this.processes.linkDown(peer))
      return false
    }

    if (this.connector(peer.name).hold(signal, force, bytes)) return true
    throw new TsunagiError('ERR_LINK_FULL', `too many messages are queued while connecting to ${peer.name}`)
  }

  /**
   * Rejects a term that no peer could decode, as the link would. Terms that only BEAM nodes cannot decode fail later,
   * once the peer's type is known. `read` returns the term as it is now, even if its owner changes it during the dial.
   *
   * @throws EncodeError
   */
  snapshot<T extends Term>(term: T): { readonly size: number; read(): T } {
    const { terms, types } = this.#options
    const encode = (): Buffer =>
      encodeTerm(term, { keys: terms.keys ?? 'atoms', forTsunagi: true, isSnapshot: true }, types).bytes
    const bytes = encode()
    const read = (): T => {
      // The bytes only suit a Tsunagi peer, and decoding them loses some marks, so an unchanged original is better.
      if (encode().equals(bytes)) return term
      const decoder = new Decoder(withTypes({ floats: 'exact' }, types))
      decoder.reset(bytes, 0, bytes.length)
      return decoder.read() as T
    }
    return { size: bytes.length, read }
  }

  /** Queues a signal for a peer only if a dial is pending. The signal must not throw. */
  holdIfDialing(peer: Atom, signal: QueuedSignal): void {
    const connector = this.#connectors.get(peer)
    if (connector?.pending === true) connector.hold(signal, true)
  }

  /** Whether a peer that other nodes reported may be dialed. */
  allowsLearned(peerName: string): boolean {
    return this.allowed.allows(peerName) && this.discovered.includes(peerName)
  }

  /** Decides whether to admit an incoming dial. The peer has not been authenticated yet. */
  decide(peerName: string): Decision {
    if (this.#leaving || this.#closed || peerName === this.#options.name.full) return 'not_allowed'
    if (!this.allowed.allows(peerName)) return 'not_allowed'

    const connector = this.#connectors.get(atom(peerName))
    const state = connector?.link !== undefined ? 'up' : connector?.dial.mayBeSeen === true ? 'dialling' : 'none'
    const decision = resolveCollision(this.#options.name.full, peerName, state)
    if (decision === 'ok' || decision === 'ok_simultaneous') connector?.dial.yield()
    return decision
  }

  /** Called when an admitted peer fails to complete its handshake. */
  onHandshakeAbandoned(peerName: string): void {
    this.#connectors.get(atom(peerName))?.dial.onPeerDialFailed()
  }

  /** Called when an incoming connection completes its handshake. */
  accepted(established: Established): void {
    if (this.#closed) return established.carrier.destroy()
    this.connector(established.peer.name).adopt({ established, ours: false })
  }

  /** Closes a peer's current link because a new connection is about to replace it. */
  replaced(peerName: string): void {
    this.#links.get(atom(peerName))?.close('replaced')
  }

  /** Whether this node is leaving, or has left. */
  get leaving(): boolean {
    return this.#leaving
  }

  /** Withdraws all interests and rejects further incoming dials. Existing links stay up. */
  leave(): void {
    this.#leaving = true
    for (const connector of [...this.#connectors.values()]) connector.unwantAll()
  }

  close(): void {
    this.#closed = true
    for (const connector of [...this.#connectors.values()]) connector.close()
    this.#connectors.clear()
  }

  #createLink({ established }: DialResult, connector: Connector): Link {
    const { clock, limits, netTickTime, terms } = this.#options
    const { peer } = connector
    const link: Link = this.#transport.link({
      established,
      handler: this.#events.handlerFor(peer),
      clock,
      limits,
      netTickTime,
      terms,
      probeMapSets: () => this.probeMapSets(connector.peer),
      stringKeys: terms.keys === 'strings',
      ours: connector.ours,
      onDown: (reason, error) => connector.linkDown(link, reason, error),
      onDrained: () => this.#events.onDrained(peer),
    })
    return link
  }

  #onUp(connector: Connector, link: Link): void {
    this.#links.set(connector.peer, link)
    if (this.#options.distAutoConnect === 'once') this.#everConnected.add(connector.peer)
    this.#events.onUp(connector, link)
    // Open the link last, because bytes left over from the handshake are processed immediately.
    link.open()
  }

  #onDown(connector: Connector, link: Link, reason: LinkDownReason, error: Error | undefined): void {
    this.#links.delete(connector.peer)
    this.#events.onDown(connector, link, reason, error)
  }
}

function notAllowed(name: string): ConnectError {
  const reason = `${name} is not in this node's allow list (the allow option)`
  return new ConnectError('ERR_CONNECT_NOT_ALLOWED', name, reason, { permanent: true })
}

/** Restricts which learned names are dialed: if any topology is configured, one of them must include the name. */
export class DiscoveredNames {
  readonly #filters = new Map<string, (name: string) => boolean>()

  /** Sets the filter of a topology; undefined removes it. It must not throw. */
  filter(owner: string, includes: ((name: string) => boolean) | undefined): void {
    if (includes === undefined) this.#filters.delete(owner)
    else this.#filters.set(owner, includes)
  }

  includes(name: string): boolean {
    if (this.#filters.size === 0) return true
    for (const includes of this.#filters.values()) if (includes(name)) return true
    return false
  }
}

/** The state of a known node, whether connected or not. Times are in milliseconds. */
export interface PeerInfo {
  readonly node: string
  readonly state: ConnectorState
  /** Whether it is known to be a Tsunagi node. */
  readonly ours: boolean
  /** The reasons it is kept connected, such as `connectTo`, `mesh` or `topology:app`. */
  readonly wantedBy: readonly string[]
  /** How long the connection has been up. */
  readonly upFor: number | undefined
  /** Whether this node initiated the connection; undefined while disconnected. */
  readonly dialled: boolean | undefined
  /** The number of connections so far, including the current one. */
  readonly ups: number
  readonly retryIn: number | undefined
  /** Why the last connection attempt failed; undefined after a success. */
  readonly error: ConnectError | undefined
  /** Why the last connection was lost, and how long ago; undefined while the node is connected. */
  readonly lost: { readonly reason: LinkDownReason; readonly ago: number } | undefined
}

/** @param now the current time on the connector's clock */
export function peerInfo(connector: Connector, now: number): PeerInfo {
  const { interests, lastError, link, lost, ours, peer, retryIn, state, ups, upSince } = connector
  return {
    node: peer.name,
    state,
    ours,
    wantedBy: interests,
    upFor: upSince === undefined ? undefined : now - upSince,
    dialled: link === undefined ? undefined : link.welcome !== undefined,
    ups,
    retryIn,
    error: lastError,
    lost: lost === undefined ? undefined : { reason: lost.reason, ago: now - lost.at },
  }
}
