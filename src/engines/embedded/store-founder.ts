import { internalsOf } from '../../node/internals.ts'
import type { EngineContext } from '../../store/engine/engine.ts'
import type { StoreError } from '../../store/engine/store-error.ts'
import { type Founder, type Founding, foundingOf } from './founding/founding.ts'
import { type CopyReport, describeCopy } from './founding/recovery.ts'
import type { StoreLifecycle } from './lifecycle.ts'
import type { Replica } from './replication/raft/replica.ts'

const GUEST_PROBLEM =
  'no connected node has it, and a node without a name does not create stores, because it has no directory for them. ' +
  "Give this node a cluster name, as in startNode({ cluster: 'shop' }), or set TSUNAGI_STORE=memory:"

/** What a {@link StoreFounder} needs from the engine. */
interface FounderHost {
  /** A stand-in exists to keep a store, so it must never found an empty one. */
  readonly isStandIn: boolean
  /** Runs a function that changes the replica. */
  handle(event: (now: number) => void): void
  /** See `Storage.foundingObstacle`. */
  diskObstacle(): StoreError | undefined
}

/** Represents an open store to the node's founding service, and tells the replica why it cannot be founded. */
export class StoreFounder implements Founder {
  readonly isCache: boolean
  readonly isDurable: boolean
  readonly members: readonly string[] | undefined
  readonly openedAt: number
  readonly #context: EngineContext
  readonly #replica: Replica
  readonly #lifecycle: StoreLifecycle
  readonly #host: FounderHost
  readonly #founding: Founding
  #lastState: Founder['state'] = 'opening'

  constructor(context: EngineContext, replica: Replica, lifecycle: StoreLifecycle, host: FounderHost) {
    this.isCache = replica.options.cache !== undefined
    this.isDurable = replica.options.durable
    this.members = replica.options.members
    this.openedAt = replica.options.openedAt
    this.#context = context
    this.#replica = replica
    this.#lifecycle = lifecycle
    this.#host = host
    this.#founding = foundingOf(context.host).join(context.name, this)
  }

  get state(): Founder['state'] {
    if (this.#lifecycle.phase === 'opening') return 'opening'
    return this.#replica.lineage.isUnfounded ? 'unfounded' : 'founded'
  }

  get isCandidate(): boolean {
    const mayFound = !this.#host.isStandIn || this.#replica.lineage.lastEntry.sequence > 0
    return mayFound && this.#replica.lineage.isCandidate && this.#startProblem === undefined
  }

  get obstacle(): string | undefined {
    return this.#host.diskObstacle()?.message
  }

  /** A node that this one cannot share with may have the data. */
  get #startProblem(): string | undefined {
    const { clusters, versionGate } = internalsOf(this.#context.host)
    return versionGate.problem ?? clusters.namingProblem
  }

  found(): void {
    this.#host.handle((now) => this.#replica.lineage.found(now))
  }

  describe(): CopyReport {
    const opening = this.state === 'opening' ? (this.#lifecycle.missing ?? 'it is still opening') : undefined
    return describeCopy(this.#context.name, this.#replica, opening ?? this.#startProblem ?? this.obstacle)
  }

  recover(): void {
    const { logger, name } = this.#context
    const { missing } = this.#replica.voters
    logger.warn({ store: name, missing }, `an operator is recovering store ${name} from this node's copy`)
    this.#host.handle((now) => this.#replica.lineage.recover(now))
  }

  /** Call it before each flush of the replica. */
  update(): void {
    const { state } = this
    if (state === 'founded' && this.#lastState === 'founded') return
    this.#lastState = state
    this.#founding.update()

    const { isSearching, lineage, options } = this.#replica
    const own = options.isGuest && !isSearching ? GUEST_PROBLEM : undefined
    this.#replica.status.foundingProblem = lineage.isUnfounded
      ? (this.#startProblem ?? this.#founding.problem ?? own)
      : undefined
  }

  close(): void {
    this.#founding.close()
  }
}
