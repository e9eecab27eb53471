import { PROCESS_FEATURE, processState } from '../../base/os-process.ts'
import { atom } from '../../erlang/term/index.ts'
import { internalsOf } from '../../node/internals.ts'
import type { EngineContext } from '../../store/engine/engine.ts'
import type { StoreLifecycle } from './lifecycle.ts'
import type { Replica } from './replication/raft/replica.ts'
import { type Need, standInsOf } from './stand-ins.ts'

/** Three copies survive the loss of any one. */
const WANTED_COPIES = 3

/** Decides when a store asks other nodes to stand in for it: see `stand-ins.ts`. */
export class StandInRequests {
  /** The process is ending. A store that the application merely closes needs no heir. */
  isNodeLeaving = false
  readonly #context: EngineContext
  readonly #replica: Replica
  readonly #lifecycle: StoreLifecycle
  #searchedAt = Number.NEGATIVE_INFINITY

  constructor(context: EngineContext, replica: Replica, lifecycle: StoreLifecycle) {
    this.#context = context
    this.#replica = replica
    this.#lifecycle = lifecycle
  }

  /** Whether this node is leaving, and only a stand-in could take its vote. */
  get awaitsHeir(): boolean {
    return this.isNodeLeaving && this.#applies && this.#lifecycle.awaitsSuccessor
  }

  /** With `members` or `loader`, the application has said which nodes keep the store. */
  get #applies(): boolean {
    const { cache, durable, loader, members } = this.#replica.options
    return durable && (cache ?? loader ?? members) === undefined && this.#replica.lineage.split === undefined
  }

  /** Call it on every regular tick, when a node connects, and when this one starts to leave. */
  update(now: number): void {
    if (!this.#applies) return
    const { host, options } = this.#context
    const { copy, hasVote, isSearching, knownLeader, status } = this.#replica
    const { absentSiblings } = this.#lifecycle
    const ask = (nodes: readonly string[], need: Need): void => standInsOf(host).ask(nodes, this.#context, need)
    if (this.awaitsHeir) return ask(absentSiblings.slice(0, WANTED_COPIES), 'leaving')

    if (hasVote && knownLeader !== undefined) {
      const missing = WANTED_COPIES - status.successors.length - Number(!copy.isLeaving)
      if (missing > 0) ask(absentSiblings.filter((name) => this.#isElsewhere(name)).slice(0, missing), 'spare')
    } else if (!isSearching && !copy.isLeaving && status.needsVotes && now - this.#searchedAt >= options.heartbeat) {
      this.#searchedAt = now
      const absent = host.nodes().filter((name) => !this.#replica.isConnected(name))
      ask(absent, 'data')
    }
  }

  /** A process on this system can inherit this node's directory instead. */
  #isElsewhere(name: string): boolean {
    const link = internalsOf(this.#context.host).linkTo(atom(name))
    return processState(link?.featureValue(PROCESS_FEATURE) ?? '') === undefined
  }
}
