import { internalsOf } from '../../node/internals.ts'
import type { EngineContext } from '../../store/engine/engine.ts'
import type { VoterReplica } from './replication/raft/voter-replica.ts'
import { standInsOf } from './stand-ins.ts'

/** Decides when a store asks other nodes to stand in for it, and when it dismisses them: see `stand-ins.ts`. */
export class StandInRequests {
  /** The process is ending. A store that the application merely closes needs no stand-in. */
  isNodeLeaving = false
  readonly #context: EngineContext
  readonly #replica: VoterReplica
  readonly #isStandIn: boolean
  #askedAt = Number.NEGATIVE_INFINITY
  #hasDismissed = false

  constructor(context: EngineContext, replica: VoterReplica, isStandIn: boolean) {
    this.#context = context
    this.#replica = replica
    this.#isStandIn = isStandIn
  }

  /** The other instances of this program, if this node is leaving and none of them can take its vote yet. */
  get heirs(): string[] {
    const replica = this.#replica
    if (!this.isNodeLeaving || !this.#applies || !replica.hasVote || replica.table.size === 0) return []
    if (replica.successors.length > 0) return []
    return internalsOf(this.#context.host).siblings.filter((name) => !replica.isConnected(name))
  }

  /** With `members` or `loader`, the application has said which nodes keep the store. */
  get #applies(): boolean {
    const { cache, durable, loader, members } = this.#replica.options
    return durable && (cache ?? loader ?? members) === undefined && this.#replica.split === undefined
  }

  /** Call it on every regular tick, and when the node starts to leave. */
  update(now: number): void {
    const replica = this.#replica
    const { host, name, options } = this.#context
    if (!this.#applies || now - this.#askedAt < options.heartbeat) return

    const { heirs } = this
    const lacksVoters = replica.storeId !== undefined && !replica.isSearching && replica.needsVotes
    if (heirs.length > 0 || (lacksVoters && !replica.copy.isLeaving)) {
      const others = heirs.length > 0 ? heirs : host.nodes().filter((peer) => !replica.isConnected(peer))
      standInsOf(host).ask(others, this.#context, heirs.length > 0)
      this.#askedAt = now
      this.#hasDismissed = false
    } else if (!this.#hasDismissed && !this.#isStandIn && replica.ready && replica.hasVote && !replica.copy.isLeaving) {
      standInsOf(host).dismiss(replica.nodes, name)
      this.#hasDismissed = true
    }
  }
}
