import type { Timer } from '../../base/clock.ts'
import { Callbacks } from '../../base/events.ts'
import { LogThrottle } from '../../base/log-throttle.ts'
import { getOrAdd, setLatest } from '../../base/maps.ts'
import { isCliNode } from '../../base/node-name.ts'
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

/** A topology's interest in a peer is this prefix and the topology's name. */
export const TOPOLOGY_INTEREST = 'topology:'

const DISCOVERY_POLL_MS = 20
/** How many disconnected peers' clusters are remembered. */
const MAX_FORMER_PEERS = 1000

/** Without `imports`, a named script would link all the clusters that it connects to. */
const OWN_NAME_ADVICE = 'give it a name and `imports`, as in `cluster: { name, imports: {} }`'

/** Knows the cluster of each peer. Everything that is shared only within a cluster asks {@link Clusters.shares}. */
export class Clusters {
  /** Called when the answer of {@link Clusters.shares} or {@link Clusters.isForeign} for a peer has changed. */
  readonly changed = new Callbacks<[peer: string]>()
  readonly links: ClusterLinks
  /** Set by the mesh, which carries the announcements. */
  announce = (): void => {}
  /** Set by the node: whether its first search for peers is over. */
  hasSearched: () => boolean = () => true
  /** Set by the stores; see `ClusterLinksHost.hasDirectory`. */
  hasDirectory = false
  /** The peers that `node.ping` is connecting to. */
  readonly visiting = new Set<string>()
  readonly #options: ResolvedNodeOptions
  readonly #peers: Peers
  /** By peer, and then by the owner of the intent. */
  readonly #intents = new Map<string, Map<string, PeerIntent>>()
  /** The cluster tags of peers that have disconnected. The tag is empty for an outsider without a name. */
  readonly #formerPeers = new Map<string, string>()
  readonly #logThrottle = new LogThrottle()
  #isDiscovered = false
  #timer: Timer | undefined

  constructor(options: ResolvedNodeOptions, peers: Peers) {
    this.#options = options
    this.#peers = peers
    this.links = new ClusterLinks(options.cluster, {
      name: options.name.full,
      isIsolated: options.imports !== undefined,
      isVisited: (peer) => this.visiting.has(peer),
      isDiscovered: () => this.#checkDiscovery(),
      hasDirectory: () => this.hasDirectory,
      isChosen: (peer) => this.#hasIntent(peer, 'chosen'),
      announce: () => this.announce(),
      linked: (peer, cause) => this.#reportLink(peer, cause),
      relationChanged: (peer) => {
        this.#reportForeign(peer)
        this.changed.call(peer)
      },
    })
  }

  /** The names of this node's cluster and of the linked ones. Empty if it has no name and has met no named cluster. */
  get names(): string[] {
    return [...new Set(this.links.tags.map(clusterName))]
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

  /** Whether a connected peer runs a version of Tsunagi before 0.7.0. Such a peer is always foreign. */
  isOutdated(peer: string): boolean {
    return this.links.peer(peer)?.isOutdated === true
  }

  /** Whether this node has yet to decide if a connected peer is in its cluster. */
  isDeciding(peer: string): boolean {
    const known = this.links.peer(peer)
    return known?.relation === 'pending' && known.affiliation.origin !== 'none'
  }

  /** The names of a connected peer's cluster and of the clusters that are linked to it, for messages. */
  describe(peer: string, unnamed = 'without a name'): string {
    return [...new Set(this.links.peer(peer)?.affiliation.tags.map(clusterName))].sort().join(' and ') || unnamed
  }

  /**
   * Whether this node may report one peer to another, which makes them connect. If they are in different clusters, a
   * peer without a cluster could join the wrong one. Nor may a script without a cluster name introduce them, because
   * they would stay connected after it has exited.
   */
  introduces(a: string, b: string): boolean {
    if (this.shares(a) && this.shares(b)) return true
    return this.links.isNamed && [a, b].every((peer) => this.#keepsToItsCluster(peer))
  }

  /** Records what `owner` expects of a peer. `any` withdraws an earlier intent, but does not undo a link. */
  intend(peer: string, owner: string, intent: PeerIntent): void {
    const intents = getOrAdd(this.#intents, peer, () => new Map())
    if (intent === 'any') intents.delete(owner)
    else intents.set(owner, intent)
    if (intents.size === 0) this.#intents.delete(peer)

    if (!this.shares(peer)) this.links.evaluate()
    this.#reportForeign(peer)
  }

  /**
   * Returns an error if this node expects the peer to be in its cluster, but EPMD lists it with another `tag`. A
   * visible node connects anyway, because `global` would otherwise disconnect other nodes.
   */
  refusal(peer: string, tag: string | undefined): ConnectError | undefined {
    if (tag === undefined || this.links.includes(tag) || this.#options.visible) return undefined

    const former = this.#formerPeers.get(peer)
    const isRedial = former !== undefined && this.links.includes(former) && this.#peers.find(atom(peer))?.wanted
    if (this.#hasIntent(peer, 'chosen') || !(isRedial || this.#hasIntent(peer, 'member'))) return undefined

    const [own] = this.links.tags
    const reason = `${peer} now belongs to the cluster ${tag} instead of ${own}, probably because its address was reused`
    return new ConnectError('ERR_CONNECT_OTHER_CLUSTER', peer, reason, { permanent: true })
  }

  /** Whether a peer is in another named cluster, and neither node has confirmed that by setting `imports`. */
  isApartByDefault(peer: string): boolean {
    const known = this.links.peer(peer)
    if (known?.relation !== 'foreign' || !this.links.isNamed || this.#options.imports !== undefined) return false
    return known.affiliation.origin === 'named' && !known.affiliation.isIsolated
  }

  /** Warns that such a peer has its own copy of a store, if a topology has found it. */
  reportSeparateStore(peer: string, store: string): void {
    const interests = [...(this.#peers.find(atom(peer))?.interests ?? [])]
    if (!interests.some((interest) => interest.startsWith(TOPOLOGY_INTEREST))) return

    const other = this.describe(peer)
    const what = `the clusters ${this.names[0]} and ${other} both use the store ${store}, but each has its own data and locks`
    const advice = 'To share them, give both one `cluster` name. To keep them apart, set `cluster.imports`, even to {}'
    this.#warnOnce(`store of ${other}`, peer, `${what}, although a topology has found ${peer}. ${advice}`)
  }

  disconnected(peer: string): void {
    const known = this.links.peer(peer)
    const tag = known?.affiliation.tags[0] ?? (known?.relation === 'foreign' ? '' : undefined)
    if (tag !== undefined) setLatest(this.#formerPeers, peer, tag, MAX_FORMER_PEERS)
    else if (known !== undefined) this.#formerPeers.delete(peer)
    this.links.disconnected(peer)
  }

  #keepsToItsCluster(peer: string): boolean {
    const known = this.links.peer(peer)
    return known === undefined || known.affiliation.origin !== 'none'
  }

  #hasIntent(peer: string, intent: PeerIntent): boolean {
    return [...(this.#intents.get(peer)?.values() ?? [])].includes(intent)
  }

  /** The answer changes only in a timer, so that it is the same throughout one evaluation of the links. */
  #checkDiscovery(): boolean {
    if (this.#isDiscovered) return true
    this.#timer ??= this.#options.clock.after(DISCOVERY_POLL_MS, () => {
      this.#timer = undefined
      this.#isDiscovered = this.hasSearched()
      this.links.evaluate()
    })
    return false
  }

  #reportLink(peer: string, cause: LinkCause): void {
    const { names } = this
    const list = names.toSorted().join(' and ')
    if (cause === 'joined') this.#options.logger.info({ node: peer }, `joined the cluster ${list} through ${peer}`)
    if (cause === 'chance') {
      const what = `this node has no \`cluster\` name, and now shares its stores with ${list}, which it met at ${peer}`
      this.#warnOnce(cause, peer, `${what}. ${namingAdvice(names[0] as string)}`)
    }
    if (names.length < 2 || !this.links.isNamed) return

    const why = cause === 'chosen' ? `this node's options or topologies list ${peer}` : `${peer} has linked them`
    const advice =
      'If that is intended, give them one name. To separate them, see docs/clusters/several-applications.md'
    const text = `the clusters ${list} are linked, and share stores, actors and modules, because ${why}. ${advice}`
    this.#warnOnce(list, peer, text)
  }

  /** Warns about a peer in another cluster that a program may expect to share with. */
  #reportForeign(peer: string): void {
    const known = this.links.peer(peer)
    if (known?.relation !== 'foreign' || known.isOutdated || isCliNode(peer)) return

    const other = this.describe(peer)
    const apart = `${peer} shares no store with this node`
    if (known.affiliation.origin === 'none' && hasInheritedIsolation(this.links.affiliation)) {
      if (!this.#hasIntent(peer, 'chosen') || isCliNode(this.#options.name.full)) return
      this.#warnOnce('left behind', peer, `${apart}. ${leftBehind('This node', peer, this.names[0] as string)}`)
    } else if (this.names.length === 0 && hasInheritedIsolation(known.affiliation)) {
      this.#warnOnce('left behind', peer, `${apart}. ${leftBehind(peer, 'this node', other)}`)
    } else if (this.names.length === 0) {
      const advice = namingAdvice(other)
      this.#warnOnce('unnamed', peer, `${apart}, which cannot tell whether it belongs to ${other}. ${advice}`)
    } else if (this.#hasIntent(peer, 'chosen') && known.affiliation.origin !== 'none' && !this.#options.imports) {
      const unnamed = this.links.isNamed ? peer : 'this node'
      const why =
        this.links.isNamed && known.affiliation.isIsolated
          ? 'It sets `imports`, so connecting to it links no clusters'
          : `Without a \`cluster\` name, ${unnamed} joined the first cluster that it met: ${OWN_NAME_ADVICE}`
      this.#warnOnce(`apart from ${other}`, peer, `${apart}, because it is in ${other}, not ${this.names[0]}. ${why}`)
    }
  }

  #warnOnce(key: string, peer: string, text: string): void {
    if (this.#logThrottle.once(key)) this.#options.logger.warn({ node: peer, clusters: this.names }, text)
  }
}

/** Explains why nothing is shared with an outdated peer. */
export function outdatedPeer(peer: string): string {
  return `${peer} runs a version of Tsunagi before 0.7.0, so it counts as a node of a separate cluster`
}

function hasInheritedIsolation({ isIsolated, origin }: Affiliation): boolean {
  return isIsolated && origin !== 'named'
}

/** Explains why two nodes without a cluster name are apart. The one that joins a cluster does not bring the other along. */
function leftBehind(joined: string, other: string, cluster: string): string {
  const what = `${joined} has no \`cluster\` name and has joined ${cluster}, which sets \`imports\`, without ${other}`
  const advice =
    'To share them, give both nodes one `cluster` name, or make each list the other: see docs/clusters/several-applications.md'
  return `${what}, so each has its own data and locks. ${advice}`
}

function namingAdvice(cluster: string): string {
  const other = 'Under any other name it is separate and starts with empty in-memory stores, so move its data first'
  return `Set \`cluster\` to ${cluster} if this node belongs there, and set \`cluster.imports\`. ${other}: see docs/clusters/several-applications.md`
}
