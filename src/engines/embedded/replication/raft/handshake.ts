import { isDeepStrictEqual } from 'node:util'
import type { Hello } from '../log/messages.ts'
import type { Election } from './election.ts'
import type { Follower } from './follower.ts'
import type { Leader } from './leader.ts'
import type { Lineage } from './lineage.ts'
import type { ReplicaState } from './replica-state.ts'

interface Context extends ReplicaState {
  readonly election: Election
  readonly follower: Follower
  readonly leading: Leader | undefined
  readonly lineage: Lineage
  peerDown(peer: string, now: number): void
  exclude(peer: string, reason: string): void
}

/**
 * Exchanges hellos, and so decides which connected nodes are the replica's peers.
 *
 * Two nodes replicate only if their store ids are equal, and the lower commit position is in the other's history. Any
 * other node is a *stranger*, with which this one exchanges only hellos until one of them yields: see `Lineage`.
 */
export class Handshake {
  /** Each stranger's last hello. Undefined until it has answered. */
  readonly strangers = new Map<string, Hello | undefined>()
  readonly #replica: Context
  /** The nodes that have not answered this node's greeting, and whether that still describes it. */
  readonly #unanswered = new Map<string, 'current' | 'outdated'>()
  #strangersGreetedAt = Number.NEGATIVE_INFINITY
  #startedAt: number | undefined

  constructor(replica: Context) {
    this.#replica = replica
  }

  /** Called when a node connects. That node may not have opened the store. */
  greet(peer: string): void {
    const { isFounding, split } = this.#replica.lineage
    if (isFounding) this.strangers.set(peer, undefined)
    if (isFounding || split !== undefined) return
    this.#unanswered.set(peer, 'current')
    this.#replica.send(peer, this.#hello(true))
  }

  step(peer: string, hello: Hello): void {
    const replica = this.#replica
    const { election, now, options, peers } = replica
    if (!isDeepStrictEqual(hello.loader, options.loader)) {
      return replica.exclude(peer, explainLoaderConflict(hello.loader, options.loader))
    }
    // The reply must already say whether this node can take the peer's vote: see `ReplicaStatus.successors`.
    this.checkEligibility([hello])
    if (!this.#admit(peer, hello)) return

    if (peers.has(peer) && peers.get(peer)?.client !== hello.client) replica.peerDown(peer, now)
    const known = peers.get(peer)
    if (hello.wantsReply) replica.send(peer, this.#hello(false))
    peers.set(peer, hello)
    replica.owners.connected(peer, hello.client, now)

    // What a node has acknowledged or voted for does not hold for the copies that it has inherited since.
    const isNew = known === undefined || String([known.storeId, known.ids]) !== String([hello.storeId, hello.ids])
    if (isNew) {
      election.forgetVote(peer)
      replica.leading?.follow(peer)
    }
    replica.updateVoters()
    if (isNew || known.incarnation !== hello.incarnation) election.startSoon()
  }

  /** Returns whether to replicate with a node. If not, the node is a stranger, and has been answered as one. */
  #admit(peer: string, other: Hello): boolean {
    const { copy, lineage, log, owners, voters } = this.#replica
    if (lineage.split !== undefined) return false
    if (lineage.isFounding) return this.#estrange(peer, undefined)

    copy.predecessors = copy.predecessors.filter((client) => client !== other.client)
    for (const client of other.predecessors) owners.exited(client)
    voters.ended(other.client, other.incarnation)
    if (copy.storeId === undefined && log.last.sequence === 0 && other.storeId !== undefined) {
      copy.enter(other)
      this.announce()
    }
    if (lineage.isCloneOf(peer, other)) lineage.loseCopy()

    const wasStranger = this.strangers.has(peer)
    const isOutdated = this.#unanswered.get(peer) === 'outdated'
    this.#unanswered.delete(peer)
    if (lineage.isRelatedTo(other)) {
      this.strangers.delete(peer)
      const isMistaken = isOutdated || wasStranger || (other.history !== undefined && other.storeId !== undefined)
      if (isMistaken && !other.wantsReply) this.#replica.send(peer, this.#hello(false))
      return true
    }

    this.#estrange(peer, other)
    if (!wasStranger || other.wantsReply) this.#replica.send(peer, this.#hello(false, true))
    if (other.isLeader && other.history !== undefined) lineage.judge(peer, other, other.history)
    return false
  }

  #hello(wantsReply: boolean, withHistory = false): Hello {
    const { copy, diskRefusal, follower, leading, lineage, options, table } = this.#replica
    const { client, durable, loader, openedAt, profile } = options
    const { ids, incarnation, isEligible, isLeaving, predecessors, replaces, storeId } = copy
    const { committed, holdReason, lastPersistent, split } = lineage
    // Data from 1.x has no store id, so only its history says what it contains.
    const needsHistory = withHistory || (storeId === undefined && committed.sequence > 0)
    return {
      kind: 'hello',
      loader,
      client,
      isLeader: leading?.ready === true,
      wantsReply,
      storeId,
      replaces,
      ids,
      incarnation,
      predecessors,
      isEligible: isEligible && (diskRefusal ?? holdReason ?? split) === undefined,
      isLeaving,
      isDurable: durable,
      profile,
      openedAt,
      committed,
      lastPersistent,
      history: needsHistory
        ? { vector: follower.isAbandoned ? [] : table.vector.copy(), since: lineage.since }
        : undefined,
    }
  }

  /** Tells the peers that this node's status has changed. */
  announce(): void {
    const hello = this.#hello(false)
    for (const peer of this.#replica.peers.keys()) this.#replica.send(peer, hello)
    for (const peer of this.#unanswered.keys()) this.#unanswered.set(peer, 'outdated')
  }

  /** Offers this node's vote once it deserves one. */
  checkEligibility(peers: Iterable<Hello>): void {
    const { copy, now } = this.#replica
    this.#startedAt ??= now
    if (copy.isEligible || !copy.deservesVote(peers, now - this.#startedAt)) return
    copy.isEligible = true
    this.announce()
  }

  /** A copy yields only to a side with a leader, so the leader repeats its history once per heartbeat. */
  greetStrangers(): void {
    const { leading, now, options } = this.#replica
    if (this.strangers.size === 0 || !leading?.ready || now - this.#strangersGreetedAt < options.heartbeat) return
    this.#strangersGreetedAt = now
    const hello = this.#hello(false, true)
    for (const peer of this.strangers.keys()) this.#replica.send(peer, hello)
  }

  greetStrangersSoon(): void {
    this.#strangersGreetedAt = Number.NEGATIVE_INFINITY
  }

  /** This node has applied an entry that its leader lacks. The exchange of histories decides who yields. */
  contradicted(leader: string): void {
    this.#estrange(leader, undefined)
    this.#replica.send(leader, this.#hello(true, true))
  }

  /** Greets every node anew, after this one has moved to another store. */
  reintroduce(): void {
    const nodes = [...this.#replica.peers.keys(), ...this.strangers.keys()]
    for (const peer of nodes) this.#replica.peerDown(peer, this.#replica.now)
    for (const peer of nodes) this.greet(peer)
  }

  forget(peer: string): void {
    this.strangers.delete(peer)
    this.#unanswered.delete(peer)
  }

  #estrange(peer: string, hello: Hello | undefined): false {
    if (this.#replica.peers.has(peer)) this.#replica.peerDown(peer, this.#replica.now)
    this.strangers.set(peer, hello)
    return false
  }
}

/** Explains why a peer with another `loader` option cannot join the store, and how to fix it. */
function explainLoaderConflict(peer: readonly string[] | undefined, own: readonly string[] | undefined): string {
  const describe = (names: readonly string[] | undefined): string =>
    names === undefined ? 'does not set `loader`' : `sets \`loader\` to ${names.join(', ')}`
  return `it ${describe(peer)}, and this node ${describe(own)}. Set the same \`loader\` on every node, including the loader itself`
}
