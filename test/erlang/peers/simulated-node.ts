import { ClusterLinks } from '../../../src/erlang/peers/cluster-links.ts'

/** A node with a store that is a set of the cluster names whose data it holds. */
export class SimulatedNode {
  readonly name: string
  readonly tag: string | undefined
  readonly links: ClusterLinks
  isDiscovered = false
  readonly chosen = new Set<string>()
  readonly data = new Set<string>()
  /** The messages in transit to each peer, which arrive in order. */
  readonly outboxes = new Map<SimulatedNode, (() => void)[]>()

  constructor(name: string, tag: string | undefined, isIsolated = tag === 'mail') {
    this.name = name
    this.tag = tag
    if (tag !== undefined) this.data.add(tag)
    this.links = new ClusterLinks(tag, {
      name,
      isIsolated,
      isVisited: () => false,
      isDiscovered: () => this.isDiscovered,
      hasDirectory: () => name === 'n0',
      isChosen: (peer) => this.chosen.has(peer),
      announce: () => {
        for (const peer of this.outboxes.keys()) this.#announce(peer)
      },
      linked() {},
      relationChanged: () => this.replicate(),
    })
  }

  shares(peer: SimulatedNode): boolean {
    return this.links.peer(peer.name)?.relation === 'shared'
  }

  finishDiscovery(): void {
    this.isDiscovered = true
    this.links.evaluate()
  }

  connect(peer: SimulatedNode): void {
    if (this.outboxes.has(peer) || peer === this) return
    this.outboxes.set(peer, [])
    this.#announce(peer)
    peer.connect(this)
  }

  disconnect(peer: SimulatedNode): void {
    if (!this.outboxes.delete(peer)) return
    this.links.disconnected(peer.name)
    peer.disconnect(this)
  }

  replicate(): void {
    const data = [...this.data]
    for (const [peer, outbox] of this.outboxes) if (this.shares(peer)) outbox.push(() => peer.#receive(this, data))
  }

  #receive(from: SimulatedNode, data: string[]): void {
    if (!this.shares(from) || data.every((it) => this.data.has(it))) return
    for (const it of data) this.data.add(it)
    this.replicate()
  }

  #announce(peer: SimulatedNode): void {
    const { affiliation } = this.links
    this.outboxes.get(peer)?.push(() => peer.links.update(this.name, affiliation))
  }
}
