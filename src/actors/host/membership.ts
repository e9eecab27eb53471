import { hasCode } from '../../base/errors.ts'
import { deferred } from '../../base/wait.ts'
import type { ServiceProcess } from '../../erlang/process/service-process.ts'
import { atom, type Term, tuple } from '../../erlang/term/index.ts'
import type { NodeInternals } from '../../node/node-internals.ts'
import type { StoreInternals } from '../../store/store-impl.ts'
import type { ActorClient } from '../caller/client.ts'
import type { DepartureEnvironment } from './departure.ts'
import type { ActorHost } from './host.ts'
import { HostLock } from './host-lock.ts'
import { ageGroup, hostsStartedAfter } from './rebalancer.ts'

const CLUSTER = atom('cluster')
const IN_GRACE_PERIOD = tuple(atom('grace_period'))

/**
 * A host's place among the other hosts: its lock, and the `pg` groups in `protocol/wire.ts`. Callers see the node as a
 * host only while it has a lock.
 */
export class HostMembership implements DepartureEnvironment {
  readonly shutdown: DepartureEnvironment['shutdown']
  /** Resolves when the host first has a lock, and rejects if its store closes before that. */
  readonly ready = deferred()
  /** Set by {@link HostMembership.start}, like `#host`. */
  lock!: HostLock
  #host!: ActorHost
  readonly #node: NodeInternals
  readonly #client: ActorClient
  readonly #store: StoreInternals
  readonly #process: ServiceProcess
  #hasLock = false
  /** When the host first had a lock, on the wall clock. */
  #startedAt: number | undefined

  constructor(node: NodeInternals, client: ActorClient, store: StoreInternals, process: ServiceProcess) {
    this.shutdown = node.shutdown
    this.#node = node
    this.#client = client
    this.#store = store
    this.#process = process
    // Nothing awaits the promise if the host's classes have been rejected.
    this.ready.promise.catch(() => {})
    store.core.onClose(() => this.ready.reject(store.core.closedError()))
  }

  start(host: ActorHost): void {
    this.#host = host
    this.acquireLock()
  }

  classAdded(className: string): void {
    if (this.#hasLock) this.#setMember(className, true)
  }

  newerHosts(): ReadonlySet<string> {
    return hostsStartedAfter(this.#client.scope, this.#startedAt ?? Number.POSITIVE_INFINITY)
  }

  acquireLock(): void {
    this.lock = new HostLock(this.#store, {
      acquired: () => {
        this.ready.resolve()
        this.#setHasLock(true)
      },
      lost: (reason) => {
        for (const { address, type } of hasCode(reason, 'ERR_LOCK_LOST') ? this.#host.activations : []) {
          if (type.hasStopHook) this.#host.workLost(address, 'onStop()', 'was skipped, because the host lost its lock')
        }
        void this.#host.evictAll()
        this.#setHasLock(false)
      },
    })
  }

  releaseLock(): Promise<void> {
    return this.lock.close()
  }

  #setHasLock(hasLock: boolean): void {
    const { classes, departure, environment } = this.#host
    this.#hasLock = hasLock
    // From then on, the departure decides which classes are offered.
    if (departure.isPastGrace) return

    // A BEAM node must know the cluster by the time it sees a class.
    if (this.#startedAt === undefined) {
      this.#setMember(
        tuple(CLUSTER, this.#node.clusters.label, this.#store.core.engine.status().server?.id ?? ''),
        true,
      )
    }
    for (const name of classes.keys()) this.#setMember(name, hasLock)
    this.#startedAt ??= Math.floor(environment.wallClock())
    this.#setMember(ageGroup(this.#startedAt), true)
  }

  #setMember(group: Term, isMember: boolean): void {
    const { scope } = this.#client
    if (scope.closed || this.#process.ended || isMember === scope.localMembers(group).length > 0) return
    scope[isMember ? 'join' : 'leave'](group, this.#process.pid)
  }

  // Leaving

  announceGrace(): void {
    this.#setMember(IN_GRACE_PERIOD, true)
  }

  offer(className: string, isOffered: boolean): void {
    const { scope } = this.#client
    if (scope.closed || isOffered === scope.localMembers(className).length > 0) return
    this.#process.servesWhileLeaving = true
    this.#setMember(className, isOffered)
  }

  wake(address: string): void {
    this.#client.wake(address).catch(() => {})
  }

  isStaying(peer: string): boolean {
    return this.#node.isStaying(peer)
  }

  hasSuccessor(className: string): boolean {
    return !this.#client.scope.closed && this.#client.hosts(className).some((host) => this.canSucceed(host))
  }

  /**
   * Whether `host` can take over this host's actors. A host in its grace period is leaving too, so it qualifies only
   * once this host's own grace period is over.
   */
  canSucceed(host: string): boolean {
    const { departure, environment } = this.#host
    if (host === environment.node.name || !this.isStaying(host)) return false
    if (this.#node.calls.core.health.isSuspect(host)) return false
    return departure.isPastGrace || !this.#client.scope.members(IN_GRACE_PERIOD).some(({ node }) => node === host)
  }
}
