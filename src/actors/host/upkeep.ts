import { errorMessage, TsunagiError } from '../../base/errors.ts'
import { queueMicrotask } from '../../base/timers.ts'
import { nextTurn, takeTurn } from '../../base/turn.ts'
import { abortable, deferred } from '../../base/wait.ts'
import { internalsOf } from '../../node/internals.ts'
import { ALARM_PREFIX, MERGE_PREFIX, RECORD_PREFIX, TASKS_PREFIX, TRASH_PREFIX } from '../../store/engine/actor-keys.ts'
import type { Change } from '../../store/engine/engine.ts'
import type { Store } from '../../store/store.ts'
import { storeInternals } from '../../store/store-impl.ts'
import type { ActorClient } from '../caller/client.ts'
import { StorageCleanup } from '../storage/storage-cleanup.ts'
import { StorageMoves } from '../storage/storage-moves.ts'
import { watchUnhostedClasses } from './directory.ts'
import type { ActorHost } from './host.ts'
import type { HostMembership } from './membership.ts'
import { Rebalancer } from './rebalancer.ts'
import { Responsibility } from './responsibility.ts'
import { Wakes } from './wakes.ts'

const WATCH_RETRY_DELAY_MS = 1000

interface KeyFollower {
  /** `value` is undefined if the key was deleted. */
  changed(name: string, value: unknown): void
  close?(): void
}

/**
 * The work of a host that no call asks for. It follows the store and the other hosts, in order to wake the actors whose
 * alarms or tasks are due, to clean up storage, and to move actors to new hosts.
 */
export class Upkeep {
  readonly #host: ActorHost
  readonly #client: ActorClient
  readonly #store: Store
  readonly #responsibility: Responsibility
  readonly #wakes: Wakes
  readonly #closing = new AbortController()

  constructor(host: ActorHost, client: ActorClient, store: Store, membership: HostMembership) {
    const { node } = host.environment
    const { health } = internalsOf(node).calls.core
    this.#host = host
    this.#client = client
    this.#store = store
    this.#responsibility = new Responsibility({ self: node.name, health, hosts: (name) => client.hosts(name) })
    this.#wakes = new Wakes(host, this.#responsibility)
    this.#followStore()
    this.#followHosts(membership)
  }

  /** Starts to wake the actors of a class. */
  follow(className: string): void {
    const followAlarms = (): KeyFollower => this.#wakes.followAlarms((address) => this.#client.wake(address))
    const followTasks = (): KeyFollower => this.#wakes.followTasks(className)
    void this.#watch(`${ALARM_PREFIX}${className}:`, `the alarms of the actor class ${className}`, followAlarms)
    void this.#watch(`${TASKS_PREFIX}${className}:`, `the tasks of the actor class ${className}`, followTasks)
  }

  /** Called when the lock of any host has ended. */
  lockEnded(): void {
    this.#responsibility.probeHosts(this.#host.classes.keys())
    this.#wakes.lockEnded()
  }

  #followStore(): void {
    const host = this.#host
    const { core } = storeInternals(this.#store)
    core.onClose(() => this.#closing.abort())
    // A snapshot may have replaced the record that a live actor relies on.
    core.onChange(({ cause, key }) => {
      if (cause !== 'resync' || !key.startsWith(RECORD_PREFIX)) return
      queueMicrotask(() => host.evict(key.slice(RECORD_PREFIX.length)))
    })

    const moves = new StorageMoves(host, this.#closing.signal)
    const createCleanup = () => new StorageCleanup(host.environment, (address) => this.#responsibility.covers(address))
    void this.#watch(MERGE_PREFIX, 'the list of unfinished merges', () => moves)
    void this.#watch(TRASH_PREFIX, 'the list of deleted actors', createCleanup)
    watchUnhostedClasses(core, host.environment, this.#client)
  }

  #followHosts(membership: HostMembership): void {
    const [host, client] = [this.#host, this.#client]
    const { clock, logger, node } = host.environment
    const rebalancer = new Rebalancer({
      clock,
      logger,
      hosts: (className) => client.hosts(className),
      newerHosts: () => membership.newerHosts(),
      actors: () => host.activations.filter(({ type }) => type.rebalance).map(({ address }) => address),
      release: async (address) => !this.#responsibility.isPreferredHostSilent(address) && (await host.release(address)),
      restart: async (address) => {
        await client.wake(address, true)
        if (host.isRunning(address)) throw new TsunagiError('ERR_LIMIT', 'that host is full or unresponsive')
      },
    })
    client.scope.on('join', (group) => this.#wakes.hostJoined(group)).on('join', () => rebalancer.hostsChanged())
    client.scope.on('leave', (group) => this.#wakes.hostLeft(group)).on('leave', () => rebalancer.hostsChanged())

    const { core } = storeInternals(this.#store)
    core.onClose(internalsOf(node).shutdown.add({ has: () => false, advance: () => rebalancer.close() }))
    core.onClose(() => rebalancer.close())
  }

  /** Reports keys, from their first colon on, to a follower. After an error, it starts over with a new follower. */
  async #watch(prefix: string, what: string, createFollower: () => KeyFollower): Promise<void> {
    const { clock, logger } = this.#host.environment
    const follower = createFollower()
    const nameStart = prefix.indexOf(':') + 1

    // With a local copy, a listener does the same without buffering, which matters when many alarms fire at once.
    const { core } = storeInternals(this.#store)
    const report = ({ key, entry }: Pick<Change, 'key' | 'entry'>): void => {
      if (key.startsWith(prefix)) follower.changed(key.slice(nameStart), entry?.value)
    }

    try {
      if (this.#store.keep === 'all') {
        core.onChange(report)
        for await (const [key] of core.scan(prefix)) report({ key, entry: core.live(key) })
        return await abortable(deferred().promise, this.#closing.signal)
      }
      for await (const event of this.#store.watch({ prefix, capacity: 2 ** 31 })) {
        if (event.type === 'synced') continue
        follower.changed(event.key.slice(nameStart), event.type === 'put' ? event.value : undefined)
        // The snapshot can be large, and arrives without any pause.
        if (!takeTurn()) await new Promise<void>(nextTurn)
      }
    } catch (error) {
      if (this.#store.closed) return
      logger.warn({ err: error }, `${what} cannot be read: ${errorMessage(error)}`)
      clock.after(WATCH_RETRY_DELAY_MS, () => void this.#watch(prefix, what, createFollower))
    } finally {
      follower.close?.()
    }
  }
}
