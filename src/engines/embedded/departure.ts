import { internalsOf } from '../../node/internals.ts'
import type { EngineContext } from '../../store/engine/engine.ts'
import type { StoreLifecycle } from './lifecycle.ts'
import { closeOnExit, type ExitingStore, resignOnSignal } from './process-end.ts'
import type { Configuration } from './replication/log/configuration.ts'
import type { Replica } from './replication/raft/replica.ts'
import type { StandInRequests } from './stand-in-requests.ts'

/** What a {@link Departure} needs from the engine. */
interface DepartureHost extends ExitingStore {
  readonly lifecycle: StoreLifecycle
  readonly standIns: StandInRequests
  /** Runs a function that changes the replica. */
  handle(event: (now: number) => void): void
  /** Resolves once the condition holds, or the store has closed. */
  until(isMet: () => boolean): Promise<void>
  /** See `PendingRequests.trackWrites`. */
  trackWrites(): () => boolean
}

/** Connects a store to the three ways in which its node can end: `leave()`, a signal, and the `exit` event. */
export class Departure {
  readonly #context: EngineContext
  readonly #replica: Replica
  readonly #host: DepartureHost
  readonly #unregister: (() => void)[] = []
  /** The configuration as of the last {@link update}. */
  #configuration: Configuration | undefined

  constructor(context: EngineContext, replica: Replica, host: DepartureHost) {
    this.#context = context
    this.#replica = replica
    this.#host = host
  }

  /** Call it once the store's constructor can no longer fail. */
  start(): void {
    const { shutdown } = internalsOf(this.#context.host)
    const { lifecycle } = this.#host
    let hasPendingWrites: (() => boolean) | undefined
    const leaveShutdown = shutdown.add({
      has: (kind) => lifecycle.has(kind),
      advance: (phase) => {
        if (!shutdown.hasReached('drain')) return
        // Later writes are not awaited, because code that never stops writing would use up the deadline.
        if (phase === 'handover') hasPendingWrites ??= this.#host.trackWrites()
        this.#leave(() => lifecycle.handOver(shutdown.leftMs, hasPendingWrites?.()))
      },
    })
    this.#unregister.push(leaveShutdown, closeOnExit(this.#host))
  }

  /** Listens for signals only while this node has a vote that a node elsewhere could take, but not inherit. */
  update(): void {
    const { copy, hasVote, options, peers, voters } = this.#replica
    const { lifecycle } = this.#host
    this.#configuration = voters.configuration
    const mayStandIn = options.durable && lifecycle.absentSiblings.length > 0
    const isElsewhere = mayStandIn || [...peers.values()].some((peer) => peer.profile.user !== options.profile.user)
    const canMove = hasVote && !voters.configuration?.isFixed && !copy.isLeaving && lifecycle.phase !== 'closed'
    resignOnSignal(this.#resign, canMove && isElsewhere)
  }

  /** A signal can arrive before the next tick, so a new vote takes effect at once. */
  turnEnded(): void {
    if (this.#replica.voters.configuration !== this.#configuration) this.update()
  }

  close(): void {
    for (const unregister of this.#unregister) unregister()
  }

  readonly #resign = (): Promise<void> => {
    this.#leave(() => this.#replica.resign())
    return this.#host.until(() => !this.#replica.status.isHandingOver && !this.#host.standIns.awaitsHeir)
  }

  #leave(handOver: () => void): void {
    const { standIns } = this.#host
    standIns.isNodeLeaving = true
    this.#host.handle((now) => {
      handOver()
      standIns.update(now)
    })
  }
}
