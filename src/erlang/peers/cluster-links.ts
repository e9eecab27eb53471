// Decides which Tsunagi peers share stores, actors and modules with this node. A cluster is identified by its *tag*,
// which is its name, plus a suffix in test runs. Clusters that share are *linked*.
//
// Sharing must be transitive: if A shared a store with B and B with C, but A did not with C, then A and C would each
// elect a loader. So nodes do not decide pair by pair. Each node keeps a set of cluster tags, which starts with its own
// tag and only grows, and announces the set whenever it changes. Peers whose sets overlap take the union. Once the
// announcements have arrived, two connected nodes have either the same set, and share, or disjoint sets.
//
// A node announces a change before it acts on the change, and a connection delivers messages in order. The peer has
// therefore reached the same decision by the time that the first shared data arrives.
//
// Two kinds of nodes cannot say where they belong: those without a name, and legacy nodes (up to 0.6.0), which share
// with every peer. Existing applications rely on them joining whichever cluster they connect to, which is unambiguous
// if there is only one.
//
// A node has *chosen* a peer if the application asked for the connection, as with `connectTo`. Any other connection,
// such as through a BEAM node, is *by chance*, and has an effect only after discovery has found no separate clusters. A
// *bridge* is a legacy node without a name that replicates a store with this node.
//
// | This node    | The peer     | This node adds the peer's tags                                                   |
// |--------------|--------------|----------------------------------------------------------------------------------|
// | has a name   | has a name   | if the sets overlap, this node chose the peer, or they have a bridge in common   |
// | has a name   | has no name  | never, so that a script cannot link two clusters                                 |
// | has a name   | is legacy    | also if the peer already shares with a member, or by chance                      |
// | has no tags  | has tags     | if either chose the other, or by chance                                          |
// | has joined   | has tags     | if the sets overlap, or the peer is legacy and already shares with a member      |
//
// An isolated node (one with `imports`) has opted out of all that: no choice or chance links it. It only follows the links
// that its cluster already has, and nodes without a name can still join it on purpose. They are then isolated too.
//
// The CLI only looks. It joins a cluster like any node without a name, but its announcements affect no other node.
import { isCliNode } from '../../base/node-name.ts'

/** The maximum length of each list in an announcement. */
export const MAX_LINKED_CLUSTERS = 1000

/** What a node announces about its cluster. */
export interface Affiliation {
  /** How the node got its cluster: from the `cluster` option, by a deliberate connection, by chance, or not yet. */
  readonly origin: 'named' | 'joined' | 'chance' | 'none'
  /** Whether the node has `imports` or has joined a node that does, and so never links to another cluster. */
  readonly isIsolated: boolean
  /** The tag of the node's own cluster, followed by the tags of the linked clusters. */
  readonly tags: readonly string[]
  /** The tags of clusters that are known to be separate from it. New nodes inherit them. */
  readonly apart: readonly string[]
  /**
   * Peers without a cluster that the node admits to its own: peers that it chose, and legacy peers that it saw first.
   */
  readonly guests: readonly string[]
  /** Legacy peers without a name that replicate a store with the node, and so carry its data to their other peers. */
  readonly bridges: readonly string[]
}

/** `pending`: this node or the peer has not decided yet. Nothing is shared meanwhile. */
export type Relation = 'shared' | 'foreign' | 'pending'

/** Why tags were added. `overlap`: the peer had already linked them. */
export type LinkCause = 'joined' | 'chance' | 'overlap' | 'chosen' | 'legacy'

/**
 * How much is known about a legacy peer's cluster.
 *
 * - `identifying`: EPMD has not returned the peer's tag yet.
 * - `identified`: the lookup is over, but another cluster's announcement of the peer as its guest may be in transit.
 * - `settled`: such an announcement would have arrived by now.
 * - `unidentifiable`: the peer's tag cannot be read. It could not have connected to this node before the upgrade either, so
 *   the two have never shared data.
 */
export type LegacyStage = 'identifying' | 'identified' | 'settled' | 'unidentifiable'

/**
 * What {@link ClusterLinks} needs from its node. Call {@link ClusterLinks.evaluate} when any of these results changes.
 */
export interface ClusterLinksHost {
  /** This node's name. */
  readonly name: string
  readonly isIsolated: boolean
  /** Whether the application has asked to connect to this peer. */
  isChosen(peer: string): boolean
  /** Whether the application made the connection by pinging the peer. */
  isVisited(peer: string): boolean
  /** Whether a legacy peer is known to be connected to a node that this node shares with. */
  isNeighborOfLegacyMember(peer: string): boolean
  /** Whether this node's initial search for peers has finished. */
  isDiscovered(): boolean
  /** Whether this node has a store on disk, whose data may come from another cluster. */
  hasDirectory(): boolean
  /** Sends {@link ClusterLinks.affiliation} to all peers. */
  announce(): void
  linked(peer: string, cause: LinkCause): void
  relationChanged(peer: string): void
}

interface Peer {
  readonly name: string
  affiliation: Affiliation
  /** Undefined unless the peer is a legacy node. */
  legacy: LegacyStage | undefined
  relation: Relation
  isGuest: boolean
  isBridge: boolean
}

/** The affiliation of a node that has met no other node. */
export function initialAffiliation(tag: string | undefined): Affiliation {
  const tags = tag === undefined ? [] : [tag]
  return { origin: tag === undefined ? 'none' : 'named', isIsolated: false, tags, apart: [], guests: [], bridges: [] }
}

export class ClusterLinks {
  /** The latest announcement. */
  affiliation: Affiliation
  readonly #host: ClusterLinksHost
  readonly #tags: string[]
  readonly #apart = new Set<string>()
  readonly #peers = new Map<string, Peer>()
  #origin: Affiliation['origin']
  #isIsolated: boolean

  constructor(tag: string | undefined, host: ClusterLinksHost) {
    this.affiliation = { ...initialAffiliation(tag), isIsolated: host.isIsolated }
    this.#origin = this.affiliation.origin
    this.#tags = [...this.affiliation.tags]
    this.#isIsolated = host.isIsolated
    this.#host = host
  }

  get isNamed(): boolean {
    return this.#origin === 'named'
  }

  get tags(): readonly string[] {
    return this.#tags
  }

  /** Undefined unless the peer is connected and has identified itself as a Tsunagi node. */
  peer(name: string): Readonly<Peer> | undefined {
    return this.#peers.get(name)
  }

  /** Whether a tag belongs to this node's cluster or to a linked one. */
  includes(tag: string): boolean {
    return hasTag(this.#tags, tag)
  }

  /** Records a peer's first or latest announcement. */
  update(name: string, affiliation: Affiliation, legacy?: LegacyStage): void {
    const peer = this.#peers.get(name) ?? { name, relation: 'pending' as const, isGuest: false, isBridge: false }
    this.#peers.set(name, Object.assign(peer, { affiliation, legacy }))
    this.evaluate()
  }

  /** Records that a peer replicates a store with this node. */
  replicatesWith(name: string): void {
    const peer = this.#peers.get(name)
    if (!this.isNamed || peer?.legacy === undefined || homeOf(peer) !== undefined) return
    peer.isBridge = true
    this.evaluate()
  }

  disconnected(name: string): void {
    if (this.#peers.delete(name)) this.evaluate()
  }

  /** Applies the rules to all peers: first to this node's affiliation, which it announces, and then to the relations. */
  evaluate(): void {
    const peers = [...this.#peers.values()]
    while (this.#some((peer) => this.#addTags(peer)));
    for (const peer of this.#residents) this.#noteSeparation(peer)
    for (const peer of peers) peer.isGuest = homeOf(peer) === undefined && this.#takesIn(peer)

    const affiliation = {
      origin: this.#origin,
      isIsolated: this.#isIsolated,
      tags: [...this.#tags],
      apart: [...this.#apart].filter((tag) => !this.includes(tag)),
      guests: peers.filter(({ isGuest }) => isGuest).map(({ name }) => name),
      bridges: peers.filter(({ isBridge }) => isBridge).map(({ name }) => name),
    }
    if (JSON.stringify(affiliation) !== JSON.stringify(this.affiliation)) {
      this.affiliation = affiliation
      this.#host.announce()
    }

    for (const peer of this.#peers.values()) {
      const relation = this.#relationTo(peer)
      if (relation === peer.relation) continue
      peer.relation = relation
      this.#host.relationChanged(peer.name)
    }
  }

  /** Returns whether the set has grown. */
  #addTags(peer: Peer): boolean {
    const room = MAX_LINKED_CLUSTERS - this.#tags.length
    const added = peer.affiliation.tags.filter((tag) => !this.#tags.includes(tag)).slice(0, room)
    if (added.length === 0) return false
    const cause = this.#origin === 'none' ? this.#joinCause(peer) : this.#linkCause(peer)
    if (cause === undefined) return false

    if (cause === 'joined' || cause === 'chance') {
      this.#origin = cause
      this.#isIsolated ||= peer.affiliation.isIsolated
      this.#apart.clear()
    }
    this.#tags.push(...added)
    this.#host.linked(peer.name, cause)
    return true
  }

  #joinCause({ affiliation, name, relation }: Peer): LinkCause | undefined {
    const host = this.#host
    if (host.isChosen(name) || host.isVisited(name) || affiliation.guests.includes(host.name)) return 'joined'
    // Neither node had a cluster, so they share data. The peer has now joined a cluster, and this node must follow it.
    if (relation === 'shared' && !this.#isSeparated) return 'chance'
    if (!host.isDiscovered()) return undefined

    // The instances of a service stay together, even if a second cluster has appeared since the first one joined.
    if (affiliation.origin === 'chance' && this.#apart.size === 0) return 'chance'
    if (this.#isSeparated) return undefined
    if (this.#hasLegacyPeer) return 'chance'
    const seesAnother = this.#some((other) => other.affiliation.tags.some((tag) => !hasTag(affiliation.tags, tag)))
    return seesAnother || host.hasDirectory() ? undefined : 'chance'
  }

  #linkCause({ affiliation, legacy, name }: Peer): LinkCause | undefined {
    if (this.isNamed && affiliation.origin !== 'named') return undefined
    if (affiliation.tags.some((tag) => this.includes(tag))) return 'overlap'
    if (this.isNamed && this.#wants(name) && !affiliation.isIsolated) return 'chosen'
    if (legacy === undefined) return affiliation.bridges.some((it) => this.peer(it)?.isBridge) ? 'legacy' : undefined

    const isByChance = this.isNamed && this.#host.isDiscovered() && !this.#isSeparated
    return isByChance || this.#host.isNeighborOfLegacyMember(name) ? 'legacy' : undefined
  }

  /**
   * Records the clusters that stay separate. A node without a name stops recording them once it has joined a cluster.
   */
  #noteSeparation({ affiliation: { apart, origin, tags } }: Peer): void {
    if (this.isNamed ? origin !== 'named' : this.#origin !== 'none') return
    const others = [...tags, ...apart].filter((tag) => !this.includes(tag) && !this.#apart.has(tag))
    if (others.length === 0) return

    // During an upgrade, the first new nodes of two clusters can meet before the legacy nodes have linked them.
    const isInherited = this.isNamed && apart.length > 0
    if (!isInherited && (!this.#host.isDiscovered() || (this.isNamed && this.#hasLegacyPeer))) return
    for (const tag of others) if (this.#apart.size < MAX_LINKED_CLUSTERS) this.#apart.add(tag)
  }

  /**
   * Whether separate or isolated clusters are known to exist. If so, a connection by chance must not link or join any.
   */
  get #isSeparated(): boolean {
    const isOther = (tag: string): boolean => !this.includes(tag)
    return (
      this.#isIsolated ||
      this.#some(({ affiliation }) => affiliation.isIsolated) ||
      [...this.#apart].some(isOther) ||
      this.#some(({ affiliation: { apart, tags } }) => apart.length > 0 && [...tags, ...apart].some(isOther))
    )
  }

  get #hasLegacyPeer(): boolean {
    return this.#some(({ legacy }) => legacy !== undefined)
  }

  #takesIn(peer: Peer): boolean {
    const { legacy, name } = peer
    // A 0.7.0 node would accept the CLI's invitation.
    if (isCliNode(this.#host.name)) return false
    if (legacy === undefined) return this.#origin !== 'none' && this.#wants(name)
    const mayClaim = legacy !== 'identifying' && this.#isSeparated && this.#host.isDiscovered()
    return mayClaim && this.#relationTo(peer) !== 'foreign'
  }

  /** Whether this node has chosen a peer in order to share with it. */
  #wants(name: string): boolean {
    return !this.#isIsolated && this.#host.isChosen(name)
  }

  #isBridgeOfMember(name: string): boolean {
    return this.#some((peer) => peer.affiliation.bridges.includes(name) && this.#relationTo(peer) === 'shared')
  }

  #isClaimedElsewhere(guest: string): boolean {
    return this.#some((peer) => peer.affiliation.guests.includes(guest) && this.#relationTo(peer) !== 'shared')
  }

  #relationTo(peer: Peer): Relation {
    const { affiliation, legacy, relation } = peer
    const [own] = this.#tags
    const theirs = homeOf(peer)
    if (theirs === undefined && legacy !== undefined) return this.#relationToUnnamedLegacy(peer)
    if (theirs === undefined) {
      if (own === undefined) return 'shared'
      // Unless the peer has decided to stay apart, it is about to join, and two nodes that already share keep doing so.
      return affiliation.apart.length > 0 && !peer.isGuest ? 'foreign' : relation
    }

    if (own === undefined || !this.includes(theirs)) {
      const mayLinkByChance = own === undefined || legacy !== undefined
      return mayLinkByChance && !this.#host.isDiscovered() ? 'pending' : 'foreign'
    }
    // A named peer ignores the links that an unnamed node announces, so it shares only if it already has this node's
    // tag.
    const peerAgrees = this.isNamed || affiliation.origin !== 'named' || legacy || hasTag(affiliation.tags, own)
    return peerAgrees ? 'shared' : 'foreign'
  }

  /**
   * A legacy node without a name dials every cluster that it learns of. It belongs to the first cluster that announces
   * it as a guest, or to none if two do so concurrently.
   */
  #relationToUnnamedLegacy({ legacy, name, relation }: Peer): Relation {
    if (relation === 'shared' || this.#wants(name)) return 'shared'
    if (this.#host.isIsolated && legacy === 'identifying') return 'pending'
    if (this.#host.isIsolated || legacy === 'unidentifiable')
      return this.#host.isNeighborOfLegacyMember(name) || this.#isBridgeOfMember(name) ? 'shared' : 'foreign'
    if (!this.#isSeparated) return !this.isNamed || this.#host.isDiscovered() ? 'shared' : 'pending'
    if (relation === 'foreign' || this.#isClaimedElsewhere(name)) return 'foreign'
    return legacy === 'settled' && this.#host.isDiscovered() ? 'shared' : 'pending'
  }

  #some(test: (peer: Peer) => boolean): boolean {
    return this.#residents.some(test)
  }

  /** The peers whose announcements count. */
  get #residents(): Peer[] {
    return [...this.#peers.values()].filter(({ name }) => !isCliNode(name))
  }
}

/** The tag of a peer's own cluster. */
function homeOf({ affiliation }: Peer): string | undefined {
  return affiliation.tags[0]
}

function hasTag(tags: readonly string[], tag: string): boolean {
  return tags.some((it) => tagsMatch(it, tag))
}

/** The `cluster` name in a tag. `cluster/test-run.ts` defines the format of tags. */
export function clusterName(tag: string): string {
  return tag.split('/')[0] as string
}

/**
 * Whether nodes with these tags discover each other. An empty worker matches every worker, because such a node was
 * started for the whole test run. An empty checkout matches every checkout, because a test may have started the node in
 * a temporary directory.
 */
export function tagsMatch(a: string, b: string): boolean {
  if (a === b) return true
  const [name, , checkout, worker] = a.split('/')
  const [otherName, , otherCheckout, otherWorker] = b.split('/')
  return name === otherName && partsMatch(checkout, otherCheckout) && partsMatch(worker, otherWorker)
}

function partsMatch(a: string | undefined, b: string | undefined): boolean {
  return a !== undefined && b !== undefined && (a === b || a === '' || b === '')
}
