import type { Clock } from '../base/clock.ts'
import type { Limits } from '../base/limits.ts'
import type { Logger } from '../base/logger.ts'
import type { NodeName } from '../base/node-name.ts'
import type { ConnectError } from '../link/errors.ts'
import type { Welcome } from '../link/handshake-state.ts'
import type { Link, LinkDownReason } from '../link/link.ts'
import type { Connector, ConnectorState } from '../node/connector.ts'
import type { Nameless } from '../node/nameless.ts'
import type { NodeCore, NodeService } from '../node/node-core.ts'
import type { ProcessSystem } from '../process/process-system.ts'
import type { ServiceHandler, ServiceProcess } from '../process/service-process.ts'
import { type Atom, atom, type DecodeOptions, type TermOptions } from '../term/index.ts'
import { MESH_INTEREST } from './mesh/learned-names.ts'
import type { Mesh } from './mesh/mesh.ts'
import { ReplicatedData } from './replicated-data.ts'
import { Surroundings } from './surroundings.ts'

/** The state of the connection to a peer. */
export interface LinkState {
  readonly state: ConnectorState
  /** Why the last dial failed; undefined after a success, and before the first dial has ended. */
  readonly error: ConnectError | undefined
  /** How the peer answered our dial; undefined when the peer dialled, and without a link. */
  readonly welcome?: Welcome | undefined
}

/** How a link has ended. */
export interface LostLink {
  readonly reason: LinkDownReason
  /**
   * Whether it was on purpose: this node disconnected, or the peer had announced its end. BEAM nodes don't announce it.
   */
  readonly announced: boolean
  /** Whether the peer is known to be a Tsunagi node. */
  readonly ours: boolean
  readonly hidden: boolean
  /** The peer's process, if the peer has no name of its own. */
  readonly nameless: Nameless | undefined
}

/** Called when links or dials of a node change. Must not throw. */
export interface LinkObserver {
  /** A link has come up. No message of the peer has been handled yet. */
  up?(peer: Atom): void
  /** The peer of a link has identified itself as a Tsunagi node, and listed its features. */
  greeted?(peer: Atom): void
  /** A link is gone, and monitors over it have fired. */
  down?(peer: Atom, end: LostLink): void
  /** A dial failed. */
  failed?(peer: Atom, error: ConnectError): void
}

/**
 * The functions of a node that topologies, pub/sub, stores and reports need besides its public methods: processes
 * without a mailbox, links as they come and go, and the peers to keep connected.
 */
export class ServiceHost implements NodeService {
  /** The node's name. */
  readonly self: Atom
  /** The same name, split into its parts. */
  readonly name: NodeName
  /** The incarnation of the node. */
  readonly creation: number
  readonly clock: Clock
  readonly logger: Logger
  readonly limits: Limits
  /** How the node encodes and decodes terms by default. */
  readonly terms: TermOptions
  /** The node's `netTickTime`, in milliseconds. */
  readonly netTickTime: number
  /** Whether the node is a visible member of the cluster. */
  readonly visible: boolean
  /** The EPMD that the node uses; undefined when it uses none. */
  readonly epmd: { readonly host: string; readonly port: number } | undefined
  readonly processes: ProcessSystem
  readonly surroundings: Surroundings
  readonly data: ReplicatedData
  readonly #core: NodeCore
  readonly #mesh: Mesh
  readonly #observers = new Set<LinkObserver>()
  readonly #closers = new Set<() => Promise<void> | void>()
  /** The owners that set ports of connectors, and the ports that were set before. */
  readonly #ports = new Map<string, { readonly owner: string; readonly before: number | undefined }>()

  constructor(core: NodeCore, mesh: Mesh) {
    const { clock, limits, logger, name, netTickTime, resolvedEpmd, terms, visible } = core.options
    this.self = core.self
    this.name = name
    this.creation = core.creation
    this.clock = clock
    this.logger = logger
    this.limits = limits
    this.terms = terms
    this.netTickTime = netTickTime
    this.visible = visible
    this.epmd = resolvedEpmd
    this.processes = core.processes
    this.surroundings = core.add(new Surroundings(core))
    this.data = core.add(new ReplicatedData(core, mesh))
    this.#core = core
    this.#mesh = mesh
    mesh.onGreeted = (peer) => {
      for (const observer of [...this.#observers]) observer.greeted?.(peer)
    }
  }

  /**
   * Starts a process that handles each message as soon as it arrives, and gets the name of the peer that sent it.
   *
   * @throws TsunagiError `ERR_NAME_TAKEN`, `ERR_CLOSED`
   */
  serve(name: string | undefined, terms: DecodeOptions, handler: ServiceHandler): ServiceProcess {
    return this.processes.serve(name, terms, handler)
  }

  /**
   * Calls the observer for each link that is up, and for all changes from now on, until the returned function is
   * called.
   */
  follow(observer: LinkObserver): () => void {
    this.#observers.add(observer)
    for (const link of [...this.#core.peers.links]) observer.up?.(link.peer)
    return () => this.#observers.delete(observer)
  }

  /**
   * Calls `closer` and waits for it when the node closes, before its links and processes end. `closer` must not reject.
   * The returned function removes it.
   */
  closeFirst(closer: () => Promise<void> | void): () => void {
    this.#closers.add(closer)
    return () => this.#closers.delete(closer)
  }

  /** Whether a peer is connected. */
  isConnected(peer: Atom): boolean {
    return this.#core.peers.linkTo(peer) !== undefined
  }

  /**
   * Whether no node is connected, being dialled or wanted, and there is no topology. Others may still connect to this
   * node.
   */
  get isAlone(): boolean {
    const { connectors, discovered } = this.#core.peers
    if (discovered.isFiltered) return false
    for (const { link, pending, wanted } of connectors) if (link !== undefined || pending || wanted) return false
    return true
  }

  /** Whether a peer is known to be a Tsunagi node. That may become known only after the link is up. */
  isOurs(peer: Atom): boolean {
    return this.#core.peers.find(peer)?.ours === true
  }

  /** The process of a peer or of this node, if the node has no name of its own. */
  namelessOf(node: Atom): Nameless | undefined {
    return node === this.self ? this.#mesh.nameless : this.#core.peers.find(node)?.nameless
  }

  /** The link to a peer, if there is one. Does not dial. */
  linkTo(peer: Atom): Link | undefined {
    return this.#core.peers.linkTo(peer)
  }

  /** The node's cookie. Secret. */
  get cookie(): string {
    return this.#core.cookies.own
  }

  /**
   * Keeps a peer connected on behalf of `owner`, or dials it `once`. To change the `port` or the `kind`, call it again.
   */
  want(name: string, owner: string, port?: number, kind?: 'firm' | 'once'): void {
    const connector = this.#core.peers.connector(name)
    this.#setPort(connector, owner, port)
    connector.want(owner, kind)
  }

  /**
   * Names that other nodes report are dialled only if the filter of an owner includes them. Undefined removes the
   * filter.
   */
  filterLearned(owner: string, includes: ((name: string) => boolean) | undefined): void {
    this.#core.peers.discovered.filter(owner, includes)
  }

  /** Discovery has found a peer again: dials now instead of at the end of the backoff. */
  retryNow(name: string): void {
    this.#find(name)?.retryNow()
  }

  /** Withdraws the interest of `owner`. A link that is up stays. */
  unwant(name: string, owner: string): void {
    const connector = this.#find(name)
    if (connector === undefined) {
      this.#ports.delete(name)
      return
    }
    this.#setPort(connector, owner, undefined)
    connector.unwant(owner)
  }

  /**
   * Disconnects from a peer, unless an owner wants it. `absent`: there is no link. An interest of the mesh does not
   * count; the mesh wants the peer again when the peer has come up again.
   */
  cut(name: string): 'cut' | 'wanted' | 'absent' {
    const connector = this.#find(name)
    // A dial that is under way may still bring a link.
    if (connector?.link === undefined) return connector?.pending === true ? 'wanted' : 'absent'
    // In a mesh, others report the node until they have lost it as well. If that counted, no node could be the first.
    if ([...connector.interests].some((interest) => interest !== MESH_INTEREST)) return 'wanted'
    this.#mesh.release(connector.peer)
    connector.link.close('disconnect')
    return 'cut'
  }

  linkState(name: string): LinkState {
    const connector = this.#find(name)
    if (connector === undefined) return { state: 'idle', error: undefined }
    return { state: connector.state, error: connector.lastError, welcome: connector.link?.welcome }
  }

  beforeClose(): Promise<void> | undefined {
    if (this.#closers.size === 0) return undefined
    return Promise.all(Array.from(this.#closers, (closer) => closer())).then(() => {})
  }

  up({ peer }: Link): void {
    for (const observer of [...this.#observers]) observer.up?.(peer)
  }

  down(peer: Atom, { hidden }: Link, reason: LinkDownReason): void {
    const connector = this.#core.peers.find(peer)
    const announced = reason === 'disconnect' || connector?.leaving !== undefined
    const end = { reason, announced, ours: connector?.ours === true, hidden, nameless: connector?.nameless }
    for (const observer of [...this.#observers]) observer.down?.(peer, end)
  }

  failed({ peer }: Connector, error: ConnectError): void {
    for (const observer of [...this.#observers]) observer.failed?.(peer, error)
  }

  /** Sets the port that an owner found. When the owner does not find it any more, the port from before is restored. */
  #setPort(connector: Connector, owner: string, port: number | undefined): void {
    const { name } = connector.peer
    const found = this.#ports.get(name)
    if (port !== undefined) {
      this.#ports.set(name, { owner, before: found === undefined ? connector.port : found.before })
      connector.port = port
    } else if (found?.owner === owner) {
      this.#ports.delete(name)
      connector.port = found.before
    }
  }

  #find(name: string): Connector | undefined {
    return this.#core.peers.find(atom(name))
  }
}
