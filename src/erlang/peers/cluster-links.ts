// Decides which Tsunagi peers share stores, actors and modules with this node.
//
// Sharing must be an equivalence: if A shared a store with B and B with C, but A did not with C, then A and C would each
// elect a loader. So nodes do not decide pair by pair. Each node keeps a set of cluster tags, which starts with its own
// tag and only grows, and announces the set whenever it changes. Peers whose sets overlap take the union. Once the
// announcements have arrived, two connected nodes have either the same set, and share, or disjoint sets.
//
// | This node    | The peer                          | This node adds the peer's tags                                |
// |--------------|-----------------------------------|---------------------------------------------------------------|
// | has no tags  | has tags                          | always: a node without a name joins the first cluster it meets |
// | has a name   | has a name                        | if the sets overlap, this node chose the peer, or both have a bridge |
// | has a name   | has no name                       | never, so that a script cannot link two clusters              |
// | has a name   | is legacy                         | always, because a legacy node shares with all of its peers    |
// | has no name  | has tags                          | if the sets overlap, or the peer is legacy and already shares |
//
// A node announces a change before it acts on the change, and a connection delivers messages in order. The peer has
// therefore reached the same decision by the time that the first shared data arrives.

/** The maximum number of tags in one set, and of bridges in one announcement. */
export const MAX_LINKED_CLUSTERS = 1000

/** What a node announces about its cluster. */
export interface Affiliation {
  /** Whether the node was started with a `cluster` name. */
  readonly isNamed: boolean
  /** The tag of the node's own cluster, followed by those of the linked clusters. Empty until it has a cluster. */
  readonly tags: readonly string[]
  /** Legacy peers of unknown cluster that replicate a store with the node, and so carry its data to their other peers. */
  readonly bridges: readonly string[]
}

/** `pending`: the peer has no cluster yet, and is about to join either this node's or one that it has met earlier. */
export type Relation = 'shared' | 'foreign' | 'pending'

/** Why tags were added. `overlap`: the peer had already linked them. */
export type LinkCause = 'joined' | 'overlap' | 'chosen' | 'legacy'

export interface ClusterLinksHost {
  /** Whether the application has asked to connect to this peer. */
  isChosen(peer: string): boolean
  /** Whether a legacy peer is known to be connected to a node that this node shares with. */
  isVouchedFor(peer: string): boolean
  /** Sends {@link ClusterLinks.affiliation} to all peers. */
  announce(): void
  linked(peer: string, cause: LinkCause): void
  relationChanged(peer: string): void
}

interface Peer {
  affiliation: Affiliation
  /** Versions up to 0.6.0 announce nothing. Their tag, if it is known, comes from EPMD. */
  readonly isLegacy: boolean
  relation: Relation
}

export class ClusterLinks {
  readonly isNamed: boolean
  readonly #host: ClusterLinksHost
  readonly #tags: string[]
  readonly #bridges = new Set<string>()
  readonly #peers = new Map<string, Peer>()

  constructor(tag: string | undefined, host: ClusterLinksHost) {
    this.isNamed = tag !== undefined
    this.#tags = tag === undefined ? [] : [tag]
    this.#host = host
  }

  get affiliation(): Affiliation {
    return { isNamed: this.isNamed, tags: [...this.#tags], bridges: [...this.#bridges] }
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
  update(name: string, affiliation: Affiliation, isLegacy = false): void {
    const peer = this.#peers.get(name)
    if (peer === undefined) this.#peers.set(name, { affiliation, isLegacy, relation: 'pending' })
    else peer.affiliation = affiliation
    this.reconsider(name)
  }

  /** Records that a peer replicates a store with this node. */
  replicatesWith(name: string): void {
    const peer = this.#peers.get(name)
    if (!this.isNamed || !peer?.isLegacy || peer.affiliation.isNamed || this.#bridges.has(name)) return
    this.#bridges.add(name)
    this.#propagate()
  }

  disconnected(name: string): void {
    this.#peers.delete(name)
    if (this.#bridges.delete(name)) this.#host.announce()
  }

  /** Call it when the host's answers about a peer may have changed. */
  reconsider(name: string): void {
    const peer = this.#peers.get(name)
    if (peer === undefined) return
    if (this.#addTags(name, peer)) this.#propagate()
    else this.#decide(name, peer)
  }

  /** Follows a change of this node's affiliation, which may now overlap with other peers' sets. */
  #propagate(): void {
    while ([...this.#peers].some(([name, peer]) => this.#addTags(name, peer)));
    this.#host.announce()
    for (const [name, peer] of this.#peers) this.#decide(name, peer)
  }

  /** Returns whether the set has grown. */
  #addTags(name: string, peer: Peer): boolean {
    const room = MAX_LINKED_CLUSTERS - this.#tags.length
    const added = peer.affiliation.tags.filter((tag) => !this.#tags.includes(tag)).slice(0, room)
    const cause = added.length === 0 ? undefined : this.#linkCause(name, peer)
    if (cause === undefined) return false

    this.#tags.push(...added)
    this.#host.linked(name, cause)
    return true
  }

  #linkCause(name: string, { affiliation, isLegacy }: Peer): LinkCause | undefined {
    if (this.#tags.length === 0) return 'joined'
    if (this.isNamed && !affiliation.isNamed) return undefined
    if (affiliation.tags.some((tag) => this.includes(tag))) return 'overlap'
    if (!this.isNamed) return isLegacy && this.#host.isVouchedFor(name) ? 'legacy' : undefined
    if (this.#host.isChosen(name)) return 'chosen'
    return isLegacy || affiliation.bridges.some((bridge) => this.#bridges.has(bridge)) ? 'legacy' : undefined
  }

  #decide(name: string, peer: Peer): void {
    const relation = this.#relationTo(peer)
    if (relation === peer.relation) return
    peer.relation = relation
    this.#host.relationChanged(name)
  }

  #relationTo({ affiliation, isLegacy, relation }: Peer): Relation {
    const [own] = this.#tags
    const [theirs] = affiliation.tags
    if (own === undefined) return 'shared'
    // Two nodes without a name keep sharing while the second follows the first into a cluster.
    if (theirs === undefined) return isLegacy ? 'shared' : relation

    // A named peer does not take this node's word for a link unless this node has a name too.
    const peerAgrees = this.isNamed || !affiliation.isNamed || isLegacy || hasTag(affiliation.tags, own)
    return this.includes(theirs) && peerAgrees ? 'shared' : 'foreign'
  }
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
