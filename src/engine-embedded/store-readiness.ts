import { TsunagiError } from '../base/errors.ts'
import { deferred, withTimeout } from '../base/wait.ts'
import type { EngineContext, ReadyOptions } from '../engine/engine.ts'
import { defaultTimeout } from '../engine/timeout.ts'
import { DISCOVERY_TIMEOUT_MS } from '../kernel/initial-discovery.ts'
import type { Message } from './replication/messages.ts'
import { OpenReplica } from './replication/open-replica.ts'
import type { Replica } from './replication/replica.ts'

/**
 * The wait for unresponsive peers expires this long before calls time out, so that a frozen peer does not fail every
 * startup.
 */
const TIMEOUT_MARGIN_MS = 2_000

/** How long a new member waits to reach the rest: DNS may cache an old address, and a failed dial backs off. */
const MEMBERS_TIMEOUT_MS = DISCOVERY_TIMEOUT_MS + 10_000

/** The parts of the engine that {@link StoreReadiness} uses. */
export interface ReadinessHost {
  readonly replica: Replica
  /** Whether the replica is ready and its changes have been delivered. */
  isReady(): boolean
  /** Ticks the replica now. */
  wake(): void
}

/** Tracks whether a store has the cluster's data, for `store.ready()` and for the node's readiness. */
export class StoreReadiness {
  readonly #context: EngineContext
  readonly #host: ReadinessHost
  readonly #waiters = new Set<() => void>()
  readonly #openedAt: number
  #progressAt = Number.NEGATIVE_INFINITY
  #hasCaughtUp = false
  #isClosed = false

  constructor(context: EngineContext, host: ReadinessHost) {
    this.#context = context
    this.#host = host
    this.#openedAt = context.clock.now()
  }

  /** See `DataHolder.hasCaughtUp`. */
  get hasCaughtUp(): boolean {
    this.#update()
    return this.#hasCaughtUp || this.#lacksLoader
  }

  /** See `DataSources.awaitsPeers`. */
  awaitsPeers(since: number): boolean {
    const { clock, host, logger, name, options } = this.#context
    const { initialDiscovery } = host.serviceHost
    const awaited = initialDiscovery.silentSince(since, this.#host.wake)
    if (initialDiscovery.discovery === 'unanswered') awaited.push('discovery')

    if (awaited.length === 0) return false
    if (clock.now() - since < defaultTimeout(options) - TIMEOUT_MARGIN_MS) return true

    const what = `store ${name} continues without a response from ${awaited.join(', ')}`
    logger.warn({ store: name }, `${what}; data on nodes that respond later will be merged`)
    return false
  }

  /** Records progress if the message carries data for the initial sync. */
  received(message: Message, now: number): void {
    if (this.#waiters.size > 0 && !this.#host.replica.ready && carriesData(message)) this.#progressAt = now
  }

  /** Called at the end of a turn. @param isDelivering whether a snapshot's changes are still being delivered */
  turnEnded(isDelivering: boolean): void {
    if (!this.#hasCaughtUp) this.#update()
    if (this.#waiters.size === 0) return

    if (isDelivering) this.#progressAt = this.#context.clock.now()
    for (const check of [...this.#waiters]) check()
  }

  /** Resolves when the store is ready or closed. The default timeout restarts whenever the initial sync progresses. */
  async wait({ nodes = 0, timeout, signal }: ReadyOptions): Promise<void> {
    const { clock, options } = this.#context
    const { promise, resolve } = deferred()
    const check = (): void => {
      if (this.#isClosed || (this.#host.isReady() && this.#host.replica.nodes.length >= nodes)) resolve()
    }
    this.#waiters.add(check)
    check()

    const limitMs = timeout ?? defaultTimeout(options)
    try {
      for (let leftMs = limitMs; ; ) {
        try {
          return await withTimeout({ clock, timeout: leftMs, signal }, () => this.#timeoutError(limitMs), promise)
        } catch (error) {
          leftMs = this.#progressAt + limitMs - clock.now()
          if (timeout !== undefined || signal?.aborted || leftMs <= 0) throw error
        }
      }
    } finally {
      this.#waiters.delete(check)
    }
  }

  close(): void {
    this.#isClosed = true
    for (const check of this.#waiters) check()
  }

  #update(): void {
    this.#hasCaughtUp ||= this.#host.isReady() && !this.#mayLackData && !this.#awaitsMembers
  }

  /**
   * A rollout stops the next member as soon as this member is ready. A connection to the loader is not enough, because
   * the loader may be next. The wait is bounded, so that a member that is down does not keep the others unready.
   */
  get #awaitsMembers(): boolean {
    const { clock, host, options } = this.#context
    if (!options.members?.includes(host.name) || clock.now() - this.#openedAt >= MEMBERS_TIMEOUT_MS) return false
    return options.members.some((name) => name !== host.name && !this.#host.replica.peers.has(name))
  }

  /** None of the nodes in the `loader` option is connected. It may be started only after this node is ready. */
  get #lacksLoader(): boolean {
    const { host, options } = this.#context
    if (options.members !== undefined || options.loader === undefined) return false
    return options.loader.every((name) => name !== host.name && !this.#host.replica.peers.has(name))
  }

  /** A store without members can be ready and empty, because it has not met the nodes with the data yet. */
  get #mayLackData(): boolean {
    const { replica, wake } = this.#host
    if (!(replica instanceof OpenReplica)) return false
    if (replica.isMerging) return true

    // A loader that has been running for a while has met every node that it is going to meet.
    const { clock, host, wallClock } = this.#context
    const loaderOpenedAt = replica.peers.get(replica.leader ?? '')?.openedAt ?? Number.POSITIVE_INFINITY
    if (Math.max(clock.now() - this.#openedAt, wallClock() - loaderOpenedAt) >= DISCOVERY_TIMEOUT_MS) return false

    const { initialDiscovery } = host.serviceHost
    return initialDiscovery.discovery !== 'complete' || initialDiscovery.silentSince(this.#openedAt, wake).length > 0
  }

  #timeoutError(timeoutMs: number): Error {
    const { missing, role } = this.#host.replica
    const what = `the store ${this.#context.name} was not ready (${role}) within ${timeoutMs} ms`
    return new TsunagiError('ERR_TIMEOUT', missing === undefined ? what : `${what}: ${missing}`)
  }
}

function carriesData(message: Message): boolean {
  if (message.kind === 'append') return message.entries.length > 0
  return message.kind === 'snapshot' || message.kind === 'merge-part' || message.kind === 'merge-part-received'
}
