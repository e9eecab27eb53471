import type { Timer } from '../../../base/clock.ts'
import type { Link } from '../../link/link.ts'
import { outdatedPeer } from '../../peers/clusters.ts'
import type { NodeCore } from '../../peers/node-core.ts'
import type { Pid } from '../../term/index.ts'
import type { ClusterGroups } from './cluster-groups.ts'
import { type HelloMessage, type MeshMessage, RESEND_DELAY_MS, sendMeshMessage } from './messages.ts'

/** Keeps each message far below a peer's size limit. */
const FACTS_PER_MESSAGE = 50

/** Tells Tsunagi peers which cluster this node is in and what it provides. */
export class ClusterExchange {
  readonly #core: NodeCore
  readonly #groups: ClusterGroups
  readonly #sender: Pid
  /** The links whose peers have sent an affiliation, and so understand these messages, with the peer's tag. */
  readonly #greeted = new WeakMap<Link, string | undefined>()
  /** The links that have missed an affiliation or a fact, because they were full or the peer had not greeted yet. */
  readonly #behind = new WeakSet<Link>()
  #timer: Timer | undefined

  constructor(core: NodeCore, groups: ClusterGroups, sender: Pid) {
    this.#core = core
    this.#groups = groups
    this.#sender = sender
    groups.onDeclared = (facts) => this.#broadcast({ kind: 'facts', facts })
  }

  announceAffiliation(): void {
    this.#broadcast(this.#affiliation)
  }

  handleHello(link: Link, { affiliation }: HelloMessage): void {
    if (affiliation === undefined) this.#reportOutdated(link.peer.name)
    else {
      this.#greeted.set(link, affiliation.tags[0])
      this.#catchUp(link)
    }
    this.#core.clusters.links.update(link.peer.name, affiliation)
  }

  disconnected(peer: string): void {
    this.#core.processes.conditions.clear('outdated-peer', peer)
  }

  close(): void {
    this.#timer?.cancel()
  }

  #reportOutdated(subject: string): void {
    const { options, processes } = this.#core
    const message = outdatedPeer(subject)
    const advice = 'Upgrade every node to 0.7.0 first, and then to this version: see docs/operate/upgrading.md.'
    options.logger.error({ node: subject }, `${message}. ${advice}`)
    const ttl = Number.POSITIVE_INFINITY
    processes.conditions.report({ kind: 'outdated-peer', subject, message, advice, after: 0, ttl })
  }

  get #affiliation(): MeshMessage {
    return { kind: 'cluster', affiliation: this.#core.clusters.links.affiliation }
  }

  #broadcast(message: MeshMessage): void {
    for (const link of this.#core.peers.links) {
      if (this.#greeted.has(link)) this.#send(link, message)
      else this.#behind.add(link)
    }
  }

  #catchUp(link: Link): void {
    if (this.#behind.delete(link)) this.#send(link, this.#affiliation)
    const facts = this.#groups.factsFor(this.#greeted.get(link))
    while (facts.length > 0) this.#send(link, { kind: 'facts', facts: facts.splice(0, FACTS_PER_MESSAGE) })
  }

  #send(link: Link, message: MeshMessage): void {
    if (sendMeshMessage(link, this.#sender, message)) return
    this.#behind.add(link)
    this.#timer ??= this.#core.options.clock.after(RESEND_DELAY_MS, () => {
      this.#timer = undefined
      for (const it of this.#core.peers.links) if (this.#greeted.has(it) && this.#behind.has(it)) this.#catchUp(it)
    })
  }
}
