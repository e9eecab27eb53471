import { Callbacks } from '../../base/events.ts'
import { getOrAdd, setLatest } from '../../base/maps.ts'
import { ConnectError } from '../link/errors.ts'
import { atom } from '../term/index.ts'
import { type Affiliation, ClusterLinks, clusterName, type LinkCause } from './cluster-links.ts'
import type { ResolvedNodeOptions } from './node-options.ts'
import type { Peers } from './peers.ts'

/**
 * What a node expects of a peer that it connects to.
 *
 * - `chosen`: the application asked for the peer, so the two clusters are linked.
 * - `member`: the `cluster` option found the peer, so a node of another cluster is refused.
 * - `any`: the peer was merely nearby, so the nodes connect, and their clusters stay apart.
 */
export type PeerIntent = 'chosen' | 'member' | 'any'

/** How many disconnected peers' clusters are remembered. */
const MAX_FORMER_PEERS = 1000

/** Knows the cluster of each peer. Everything that is shared only within a cluster asks {@link Clusters.shares}. */
export class Clusters {
  /** Called when the answer of {@link Clusters.shares} or {@link Clusters.isForeign} for a peer has changed. */
  readonly changed = new Callbacks<[peer: string]>()
  readonly links: ClusterLinks
  /** Set by the mesh, which carries the announcements. */
  mesh = { announce: (): void => {}, reportersOf: (_peer: string): string[] => [] }
  readonly #options: ResolvedNodeOptions
  readonly #peers: Peers
  /** By peer, and then by the owner of the intent. */
  readonly #intents = new Map<string, Map<string, PeerIntent>>()
  /** The cluster tags of peers that have disconnected. */
  readonly #formerPeers = new Map<string, string>()
  readonly #warnings = new Set<string>()

  constructor(options: ResolvedNodeOptions, peers: Peers) {
    this.#options = options
    this.#peers = peers
    this.links = new ClusterLinks(options.cluster, {
      isChosen: (peer) => this.#hasIntent(peer, 'chosen'),
      // `global` connects all visible nodes.
      isVouchedFor: (peer) => this.#isVisible(peer) || this.mesh.reportersOf(peer).some((it) => this.isMember(it)),
      announce: () => this.mesh.announce(),
      linked: (peer, cause) => this.#reportLink(peer, cause),
      relationChanged: (peer) => {
        this.#reportUnlinkable(peer)
        this.changed.call(peer)
      },
    })
  }

  /** The names of this node's cluster and of the linked ones. Empty if it has no name and has met no named cluster. */
  get names(): string[] {
    return [...new Set(this.links.affiliation.tags.map(clusterName))]
  }

  /** Whether a connected peer shares everything with this node. True for BEAM nodes, which belong to no cluster. */
  shares(peer: string): boolean {
    return (this.links.peer(peer)?.relation ?? 'shared') === 'shared'
  }

  /** Like {@link Clusters.shares}, but true only for connected Tsunagi nodes. */
  isMember(peer: string): boolean {
    return this.links.peer(peer)?.relation === 'shared'
  }

  /** Whether a node is known to belong to another cluster, or did so when it was last connected. */
  isForeign(peer: string): boolean {
    const connected = this.links.peer(peer)
    if (connected !== undefined) return connected.relation === 'foreign'
    const tag = this.#formerPeers.get(peer)
    return tag !== undefined && !this.links.includes(tag) && !this.#hasIntent(peer, 'member')
  }

  /** The names of a connected peer's cluster and of the clusters that are linked to it, for messages. */
  describe(peer: string): string {
    return [...new Set(this.links.peer(peer)?.affiliation.tags.map(clusterName))].sort().join(' and ')
  }

  /**
   * Whether this node may tell one peer about another. Across clusters, a legacy node would link them, and a script that
   * visits both would leave them connected for good.
   */
  introduces(a: string, b: string): boolean {
    if (this.shares(a) && this.shares(b)) return true
    return this.links.isNamed && ![a, b].some((peer) => this.links.peer(peer)?.isLegacy)
  }

  /** Records what `owner` expects of a peer. `any` withdraws an earlier intent, but does not undo a link. */
  intend(peer: string, owner: string, intent: PeerIntent): void {
    const intents = getOrAdd(this.#intents, peer, () => new Map())
    if (intent === 'any') intents.delete(owner)
    else intents.set(owner, intent)
    if (intents.size === 0) this.#intents.delete(peer)

    this.links.reconsider(peer)
    this.#reportUnlinkable(peer)
  }

  /**
   * Returns an error if this node is dialing a node of its own cluster, and the name now belongs to a node with this tag.
   * A visible node refuses nobody, because `global` would then disconnect other nodes.
   */
  refusal(peer: string, tag: string | undefined): ConnectError | undefined {
    if (tag === undefined || this.links.includes(tag) || this.#options.visible) return undefined

    const former = this.#formerPeers.get(peer)
    const isRedial = former !== undefined && this.links.includes(former) && this.#peers.find(atom(peer))?.wanted
    if (this.#hasIntent(peer, 'chosen') || !(isRedial || this.#hasIntent(peer, 'member'))) return undefined

    const [own] = this.links.affiliation.tags
    const reason = `${peer} now belongs to the cluster ${tag} instead of ${own}, probably because its address was reused`
    return new ConnectError('ERR_CONNECT_OTHER_CLUSTER', peer, reason, { permanent: true })
  }

  /** Records the cluster that EPMD lists for a peer up to version 0.6.0. */
  updateLegacy(peer: string, tag: string | undefined): void {
    const affiliation: Affiliation = { isNamed: tag !== undefined, tags: tag === undefined ? [] : [tag], bridges: [] }
    this.links.update(peer, affiliation, true)
  }

  disconnected(peer: string): void {
    const known = this.links.peer(peer)
    const tag = known?.affiliation.tags[0]
    if (tag !== undefined) setLatest(this.#formerPeers, peer, tag, MAX_FORMER_PEERS)
    else if (known !== undefined) this.#formerPeers.delete(peer)
    this.links.disconnected(peer)
  }

  #hasIntent(peer: string, intent: PeerIntent): boolean {
    return [...(this.#intents.get(peer)?.values() ?? [])].includes(intent)
  }

  #isVisible(peer: string): boolean {
    return this.#options.visible && this.#peers.linkTo(atom(peer))?.hidden === false
  }

  #reportLink(peer: string, cause: LinkCause): void {
    const { names } = this
    const list = names.toSorted().join(' and ')
    if (cause === 'joined') this.#options.logger.info({ node: peer }, `joined the cluster ${list} through ${peer}`)
    if (names.length < 2 || !this.links.isNamed) return

    const why =
      cause === 'chosen'
        ? `this node was told to connect to ${peer}`
        : cause === 'legacy'
          ? `they are connected through a node of version 0.6.0 or earlier (noticed at ${peer})`
          : `${peer} has linked them`
    const advice = 'If that is intended, give them one name. To separate them, see docs/clusters.md'
    const text = `the clusters ${list} are linked, and share stores, actors and modules, because ${why}. ${advice}`
    this.#warnOnce(list, peer, text)
  }

  /** An application that connects to a peer expects to share with it, but a node without a name cannot link clusters. */
  #reportUnlinkable(peer: string): void {
    const known = this.links.peer(peer)
    if (known?.relation !== 'foreign' || !this.#hasIntent(peer, 'chosen')) return

    const other = this.describe(peer)
    const unnamed = this.links.isNamed ? peer : 'this node'
    const text =
      `${peer} is in the cluster ${other}, and shares no store with this node, which is in ${this.names[0]}. ` +
      `Without a \`cluster\` name, ${unnamed} joined the first cluster that it met: give it a name`
    this.#warnOnce(`apart from ${other}`, peer, text)
  }

  #warnOnce(key: string, peer: string, text: string): void {
    if (!this.#warnings.has(key)) this.#options.logger.warn({ node: peer, clusters: this.names }, text)
    this.#warnings.add(key)
  }
}
