import { PROCESS_FEATURE, processState } from '../../base/os-process.ts'
import { atom } from '../../erlang/term/index.ts'
import { internalsOf } from '../../node/internals.ts'
import type { EngineContext } from '../../store/engine/engine.ts'
import type { Replica } from './replication/raft/replica.ts'
import { standInsOf } from './stand-ins.ts'

/** Three copies survive the loss of any one. */
const WANTED_COPIES = 3

/** Decides when a store asks other nodes to stand in for it: see `stand-ins.ts`. */
export class StandInRequests {
  /** The process is ending. A store that the application merely closes needs no heir. */
  isNodeLeaving = false
  readonly #context: EngineContext
  readonly #replica: Replica
  #searchedAt = Number.NEGATIVE_INFINITY

  constructor(context: EngineContext, replica: Replica) {
    this.#context = context
    this.#replica = replica
  }

  /** Whether this node is leaving, and only a stand-in could take its vote. */
  get awaitsHeir(): boolean {
    const { hasVote, status, table } = this.#replica
    return (
      this.isNodeLeaving &&
      this.#applies &&
      hasVote &&
      table.size > 0 &&
      status.successors.length === 0 &&
      this.#absent.length > 0
    )
  }

  /** With `members` or `loader`, the application has said which nodes keep the store. */
  get #applies(): boolean {
    const { cache, durable, loader, members } = this.#replica.options
    return durable && (cache ?? loader ?? members) === undefined && this.#replica.lineage.split === undefined
  }

  /** The other instances of this program that have no replica. Every voter lists them in the same order. */
  get #absent(): string[] {
    return internalsOf(this.#context.host)
      .siblings.filter((name) => !this.#replica.isConnected(name))
      .sort()
  }

  /** Call it on every regular tick, when a node connects, and when this one starts to leave. */
  update(now: number): void {
    const replica = this.#replica
    const { host, options } = this.#context
    if (!this.#applies) return
    const standIns = standInsOf(host)
    if (this.awaitsHeir) return standIns.ask(this.#absent.slice(0, WANTED_COPIES), this.#context, 'leaving')

    if (replica.hasVote && replica.knownLeader !== undefined) {
      const missing = WANTED_COPIES - replica.status.successors.length - Number(!replica.copy.isLeaving)
      if (missing > 0)
        standIns.ask(this.#absent.filter((name) => this.#isElsewhere(name)).slice(0, missing), this.#context, 'spare')
    } else if (
      !replica.isSearching &&
      !replica.copy.isLeaving &&
      replica.status.needsVotes &&
      now - this.#searchedAt >= options.heartbeat
    ) {
      this.#searchedAt = now
      standIns.ask(
        host.nodes().filter((name) => !replica.isConnected(name)),
        this.#context,
        'data',
      )
    }
  }

  /** A process on this system can inherit this node's directory instead. */
  #isElsewhere(name: string): boolean {
    return (
      processState(internalsOf(this.#context.host).linkTo(atom(name))?.featureValue(PROCESS_FEATURE) ?? '') ===
      undefined
    )
  }
}
