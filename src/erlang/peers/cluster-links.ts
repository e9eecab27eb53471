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
// A node without a name cannot say where it belongs. Existing applications rely on it joining whichever cluster it
// connects to, which is unambiguous if there is only one.
//
// A node has *chosen* a peer if the application asked for the connection, as with `connectTo`. Any other connection,
// such as through a BEAM node, is *by chance*, and has an effect only after discovery has found no separate clusters.
//
// | This node    | The peer     | This node adds the peer's tags                      |
// |--------------|--------------|-----------------------------------------------------|
// | has a name   | has a name   | if the sets overlap, or this node chose the peer    |
// | has a name   | has no name  | never, so that a script cannot link two clusters    |
// | has no tags  | has tags     | if either chose the other, or by chance             |
// | has joined   | has tags     | if the sets overlap                                 |
//
// An isolated node (one with `imports`) has opted out of all that: no choice or chance links it. It only follows the links
// that its cluster already has, and nodes without a name can still join it on purpose. They are then isolated too.
//
// The CLI only looks. It joins a cluster like any node without a name, but its announcements affect no other node.
//
// An *outdated* peer runs a version before 0.7.0. It announces nothing and would share with every peer, so it always
// counts as a node of a separate cluster. It stays connected, because `global` would otherwise disconnect other nodes.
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
  /** Peers without a cluster that the node has chosen, and so admits to its own. */
  readonly guests: readonly string[]
  /** Always empty. 0.7.0 requires the field, in which it lists peers of earlier versions. */
  readonly bridges: readonly string[]
}

/** `pending`: this node or the peer has not decided yet. Nothing is shared meanwhile. */
export type Relation = 'shared' | 'foreign' | 'pending'

/** Why tags were added. `overlap`: the peer had already linked them. */
export type LinkCause = 'joined' | 'chance' | 'overlap' | 'chosen'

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
  readonly isOutdated: boolean
  affiliation: Affiliation
  relation: Relation
  isGuest: boolean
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

  /** Records a peer's first or latest announcement. An outdated peer's hello has none. */
  update(name: string, affiliation: Affiliation | undefined): void {
    const peer = this.#peers.get(name) ?? {
      name,
      isOutdated: !affiliation,
      relation: 'pending' as const,
      isGuest: false,
    }
    this.#peers.set(name, Object.assign(peer, { affiliation: affiliation ?? initialAffiliation(undefined) }))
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
      bridges: [],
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
    const seesAnother = this.#some((other) => other.affiliation.tags.some((tag) => !hasTag(affiliation.tags, tag)))
    return seesAnother || host.hasDirectory() ? undefined : 'chance'
  }

  #linkCause({ affiliation, name }: Peer): LinkCause | undefined {
    if (this.isNamed && affiliation.origin !== 'named') return undefined
    if (affiliation.tags.some((tag) => this.includes(tag))) return 'overlap'
    return this.isNamed && this.#wants(name) && !affiliation.isIsolated ? 'chosen' : undefined
  }

  /**
   * Records the clusters that stay separate. A node without a name stops recording them once it has joined a cluster.
   */
  #noteSeparation({ affiliation: { apart, origin, tags } }: Peer): void {
    if (this.isNamed ? origin !== 'named' : this.#origin !== 'none') return
    const others = [...tags, ...apart].filter((tag) => !this.includes(tag) && !this.#apart.has(tag))
    if (others.length === 0) return

    const isInherited = this.isNamed && apart.length > 0
    if (!isInherited && !this.#host.isDiscovered()) return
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

  #takesIn({ isOutdated, name }: Peer): boolean {
    // A 0.7.0 node would accept the CLI's invitation.
    return !isOutdated && !isCliNode(this.#host.name) && this.#origin !== 'none' && this.#wants(name)
  }

  /** Whether this node has chosen a peer in order to share with it. */
  #wants(name: string): boolean {
    return !this.#isIsolated && this.#host.isChosen(name)
  }

  #relationTo(peer: Peer): Relation {
    const { affiliation, isOutdated, relation } = peer
    if (isOutdated) return 'foreign'

    const [own] = this.#tags
    const theirs = homeOf(peer)
    if (theirs === undefined) {
      if (own === undefined) return 'shared'
      // Unless the peer has decided to stay apart, it is about to join, and two nodes that already share keep doing so.
      return affiliation.apart.length > 0 && !peer.isGuest ? 'foreign' : relation
    }

    if (own === undefined) return this.#host.isDiscovered() ? 'foreign' : 'pending'
    if (!this.includes(theirs)) return 'foreign'
    // A named peer ignores the links that an unnamed node announces, so it shares only if it already has this node's
    // tag.
    const peerAgrees = this.isNamed || affiliation.origin !== 'named' || hasTag(affiliation.tags, own)
    return peerAgrees ? 'shared' : 'foreign'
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
