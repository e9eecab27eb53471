import { setMaxListeners } from 'node:events'
import type { Timer } from '../../../base/clock.ts'
import { hostOf, isLoopbackHost } from '../../../base/node-name.ts'
import type { Link } from '../../link/link.ts'
import { initialAffiliation, type LegacyStage } from '../../peers/cluster-links.ts'
import type { Connector } from '../../peers/connector.ts'
import type { NodeCore } from '../../peers/node-core.ts'
import type { Pid } from '../../term/index.ts'
import type { ClusterGroups } from './cluster-groups.ts'
import { type HelloMessage, type MeshMessage, RESEND_DELAY_MS, sendMeshMessage } from './messages.ts'

/** Keeps each message far below a peer's size limit. */
const FACTS_PER_MESSAGE = 50
/**
 * How long to wait for another cluster to claim a legacy node that has no name. It must be well below one second, after
 * which that node's stores start without any peer.
 */
const CLAIM_DELAY_MS = 250

/** Asks the EPMD on a node's host for the node's cluster tag. */
type TagLookup = (name: string, signal: AbortSignal) => Promise<string | undefined>

/**
 * Tells Tsunagi peers which cluster this node is in and what it provides. Legacy peers (0.6.0 or earlier) send no such
 * messages, so their cluster is looked up in EPMD.
 */
export class ClusterExchange {
  readonly #core: NodeCore
  readonly #groups: ClusterGroups
  readonly #sender: Pid
  readonly #lookUp: TagLookup
  /** The links whose peers have sent an affiliation, and so understand these messages, with the peer's tag. */
  readonly #greeted = new WeakMap<Link, string | undefined>()
  /** The links that have missed an affiliation or a fact, because they were full or the peer had not greeted yet. */
  readonly #behind = new WeakSet<Link>()
  readonly #closing = new AbortController()
  #timer: Timer | undefined

  constructor(core: NodeCore, groups: ClusterGroups, sender: Pid, lookUp: TagLookup) {
    this.#core = core
    this.#groups = groups
    this.#sender = sender
    this.#lookUp = lookUp
    setMaxListeners(0, this.#closing.signal)
    groups.onDeclared = (facts) => this.#broadcast({ kind: 'facts', facts })
  }

  announceAffiliation(): void {
    this.#broadcast(this.#affiliation)
  }

  handleHello({ listedCluster }: Connector, link: Link, { affiliation, listening }: HelloMessage): void {
    if (affiliation === undefined) return void this.#identifyLegacy(link, listedCluster, listening)
    this.#greeted.set(link, affiliation.tags[0])
    this.#catchUp(link)
    this.#core.clusters.links.update(link.peer.name, affiliation)
  }

  async #identifyLegacy(link: Link, listed: string | undefined, isListening: boolean): Promise<void> {
    const { clusters, options } = this.#core
    let tag = listed
    const reach = (stage: LegacyStage): void => {
      if (!link.down) clusters.links.update(link.peer.name, initialAffiliation(tag), stage)
    }

    // Up to 0.6.0, a generated name was on loopback unless the cluster had peers. Two such nodes on different machines
    // could not connect, so an upgrade must not make them start sharing data.
    const { remoteAddress = '127.0.0.1' } = link
    const isRemote = !isLoopbackHost(remoteAddress) && remoteAddress !== options.name.host
    if (isRemote && options.program !== undefined && isLoopbackHost(hostOf(link.peer.name)))
      return reach('unidentifiable')

    if (tag === undefined && isListening) {
      reach('identifying')
      // If the lookup fails, the peer counts as a node without a name.
      tag = await this.#lookUp(link.peer.name, this.#closing.signal).catch(() => undefined)
    }
    reach('identified')
    if (tag === undefined) options.clock.after(CLAIM_DELAY_MS, () => reach('settled'))
  }

  close(): void {
    this.#closing.abort()
    this.#timer?.cancel()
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
