import { withTimeout } from '../base/wait.ts'
import type { Mesh } from '../erlang/kernel/mesh/mesh.ts'
import type { RemainingWork } from '../erlang/peers/connector.ts'
import type { NodeCore, NodeService } from '../erlang/peers/node-core.ts'
import { atom } from '../erlang/term/index.ts'

export type { RemainingWork }

/** Default time that `leave()` waits for a data handover: 5 s less than Kubernetes' 30 s termination grace period. */
export const HANDOVER_TIMEOUT_MS = 25_000

/**
 * The progress of a leaving node's data handover.
 *
 * - `done`: a node that is staying has the data, or no node could take it.
 * - `copying`: a node that is staying has the store open, and has not confirmed the data yet.
 * - `expecting`: no such node has the store open, but another process of this program may be about to open it.
 */
export type HandoverState = 'done' | 'copying' | 'expecting'

/** A component, such as a store, that keeps a replica of data shared with other nodes. */
export interface DataHolder {
  /** The subject of log lines, such as `store sessions`. */
  readonly description: string
  /** Whether the data needs a quorum of fixed members. */
  readonly needsQuorum: boolean
  /** Whether the holder has caught up with the cluster at least once. Never reverts to false. */
  readonly hasCaughtUp: boolean
  /** Called first when the node leaves. The node works as usual, and no deadline runs, until the promise resolves. */
  finishWork?(): Promise<void> | undefined
  /** Whether the holder of a leaving node still has calls to make. */
  hasCalls?(): boolean
  /** What the holder's handover may still need other nodes for. */
  remainingWork?(): RemainingWork
  /** Whether this node is a member, and the members that stay have no quorum. */
  isNeededForQuorum?(): boolean
  /**
   * Called repeatedly while the node is leaving, with the time that is left for the handover, and whether calls or
   * service handlers are running on any leaving node, and still have time.
   */
  handOver(leftMs: number, hasRunningCalls: boolean): HandoverState
}

/** The async handlers of a service instance that a leaving node waits for. */
interface ServiceHandlers {
  areRunning(): boolean
  /** Ignores new calls from other nodes, and resolves when the running ones have been answered. Must not reject. */
  finish(): Promise<void>
}

/** How long a leaving node waits for its services' handlers: once while they take new calls, and once more without. */
const FINISH_HANDLERS_MS = 1000
/** The share of its time that a leaving member can spend on keeping a quorum. Its other stores need the rest to close. */
const QUORUM_SHARE = 0.9

/** Makes a node's readiness and its graceful shutdown wait for the data that it holds. */
export class ReplicatedData implements NodeService {
  /** While the node closes after `leave()`, holders may wait for a final confirmation until this time. */
  handoverEndsAt: number | undefined
  readonly #core: NodeCore
  readonly #mesh: Mesh
  readonly #holders = new Set<DataHolder>()
  readonly #services = new Set<ServiceHandlers>()

  constructor(core: NodeCore, mesh: Mesh) {
    this.#core = core
    this.#mesh = mesh
  }

  /** Registers a holder until the returned function is called. */
  add(holder: DataHolder): () => void {
    this.#holders.add(holder)
    return () => this.#holders.delete(holder)
  }

  /** Registers a running service instance until the returned function is called. */
  addService(handlers: ServiceHandlers): () => void {
    this.#services.add(handlers)
    return () => this.#services.delete(handlers)
  }

  /**
   * Lists the holders that have not caught up yet. Holders that need a quorum are included only on request, because
   * their members may be started one at a time, each after the previous one is ready.
   */
  catchingUp(includeQuorum: boolean): string[] {
    return [...this.#holders]
      .filter((holder) => (includeQuorum || !holder.needsQuorum) && !holder.hasCaughtUp)
      .map(({ description }) => description)
  }

  /** Whether a peer has not announced that it is leaving. */
  isStaying(peer: string): boolean {
    return this.#core.peers.find(atom(peer))?.leaving === undefined
  }

  /**
   * The connected instances of this application that are not leaving. They have the same entry script or, if explicitly
   * named, the same part before the `@`.
   */
  get siblings(): string[] {
    const program = this.#mesh.autoNamed?.program
    const prefix = `${this.#core.options.name.alive}@`

    return [...this.#core.peers.connectors]
      .filter(({ leaving, link, ours }) => link !== undefined && ours && leaving === undefined)
      .filter(({ autoNamed, peer }) =>
        program === undefined ? peer.name.startsWith(prefix) : autoNamed?.program === program,
      )
      .map(({ peer }) => peer.name)
  }

  /** See {@link DataHolder.finishWork}. */
  finishWork(): Promise<void>[] {
    this.#mesh.announceWork('calls')
    return [...this.#holders].flatMap((holder) => holder.finishWork?.() ?? [])
  }

  /**
   * The last step before a leaving node closes, so that successors need not repeat the services' running handlers. It
   * leaves half of `leftMs` for the stores' last writes.
   */
  async finishHandlers(leftMs: number): Promise<void> {
    const limit = { clock: this.#core.options.clock, timeout: Math.min(FINISH_HANDLERS_MS, leftMs / 2) }
    const finish = (services: ServiceHandlers[]) => Promise.all(services.map((handlers) => handlers.finish()))
    // The other services keep answering meanwhile.
    const finished = finish(this.#busyServices).then(() => finish([...this.#services]))
    await withTimeout(limit, 'a handler did not finish', finished).catch(() => {})
    this.#mesh.announceWork('none')
  }

  isHandingOver(elapsedMs: number, deadlineMs: number, leftMs: number): boolean {
    const hasHandlers = elapsedMs < Math.min(FINISH_HANDLERS_MS, deadlineMs / 2) && this.#busyServices.length > 0
    const hasCalls = this.#core.busy || [...this.#holders].some((holder) => holder.hasCalls?.())
    const hasRunningCalls = hasHandlers || (hasCalls && elapsedMs < deadlineMs)

    // A peer may never finish or open the store, so even an infinite deadline must not wait for it forever.
    const waitsForPeers = elapsedMs < Math.min(deadlineMs, HANDOVER_TIMEOUT_MS)
    const servesCalls = hasRunningCalls || (waitsForPeers && this.#peerWork.includes('calls'))
    const states = Array.from(this.#holders, (holder) => holder.handOver(leftMs, servesCalls))
    this.#mesh.announceWork(hasRunningCalls ? 'calls' : this.#workAfterCalls(elapsedMs))

    if (states.includes('copying') || hasHandlers || this.#keepsQuorum(elapsedMs, leftMs)) return true
    return states.includes('expecting') && waitsForPeers
  }

  /**
   * Leaving nodes cannot deadlock, because a host that waits for a peer's calls reports only writes, and a member that
   * waits for a peer's writes reports nothing.
   */
  #workAfterCalls(elapsedMs: number): RemainingWork {
    const work = Array.from(this.#holders, (holder) => holder.remainingWork?.())
    if (work.includes('calls')) return 'calls'
    const hasHandlers = elapsedMs < 2 * FINISH_HANDLERS_MS && this.#busyServices.length > 0
    return hasHandlers || work.includes('writes') ? 'writes' : 'none'
  }

  /** Whether this node stays so that other leaving nodes can commit their last writes. */
  #keepsQuorum(elapsedMs: number, leftMs: number): boolean {
    return (
      elapsedMs < Math.min(QUORUM_SHARE * (elapsedMs + leftMs), HANDOVER_TIMEOUT_MS) &&
      this.#peerWork.some((work) => work !== 'none') &&
      [...this.#holders].some((holder) => holder.isNeededForQuorum?.())
    )
  }

  get #peerWork(): RemainingWork[] {
    return [...this.#core.peers.connectors].flatMap(({ link, remainingWork }) => (link ? remainingWork : []))
  }

  get #busyServices(): ServiceHandlers[] {
    return [...this.#services].filter((handlers) => handlers.areRunning())
  }
}
