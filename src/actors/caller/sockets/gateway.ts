import { withoutContext } from '../../../base/async-context.ts'
import { type Clock, every, type Timer } from '../../../base/clock.ts'
import { getOrAdd } from '../../../base/maps.ts'
import type { PeerHealth } from '../../../base/peer-health.ts'
import type { WireMessage } from '../../../calls/protocol/wire.ts'
import { CLOSE, FRAME, type Output, STOPPED } from '../../protocol/connection-wire.ts'
import { Channel, type ChannelOwner } from './channel.ts'
import type { AcceptedSocket } from './socket.ts'

/** Losing a host makes every channel sync, and each sync may start an actor. */
const MAX_CONCURRENT_SYNCS = 256
const HOST_CHECK_INTERVAL_MS = 1000

/** Everything that a {@link Gateway} needs from its node. */
export interface GatewayEnvironment extends Pick<ChannelOwner, 'creation' | 'call' | 'warn'> {
  /** Returns an id that is unique in the cluster. */
  createId(): string
}

/** The sockets that a node has connected to actors. See `protocol/connection-wire.ts`. */
export class Gateway {
  readonly #environment: GatewayEnvironment
  readonly #owner: ChannelOwner
  readonly #byId = new Map<string, Channel>()
  readonly #byAddress = new Map<string, Channel>()
  readonly #awaitingSync = new Set<Channel>()
  readonly #syncing = new Set<Channel>()
  #isStopped = false

  constructor(environment: GatewayEnvironment) {
    this.#environment = environment
    this.#owner = {
      ...environment,
      requestSync: (channel) => this.#requestSync(channel),
      remove: (channel) => {
        this.#byId.delete(channel.id)
        if (this.#byAddress.get(channel.address) === channel) this.#byAddress.delete(channel.address)
      },
    }
  }

  /** The actors for which this node has sockets or unanswered events. */
  get addresses(): string[] {
    return [...this.#byAddress.keys()]
  }

  get isEmpty(): boolean {
    return this.#byId.size === 0
  }

  /** The nodes on which the actors of this node's sockets were last seen running. */
  get hosts(): Set<string> {
    const hosts = new Set<string>()
    for (const { host } of this.#byId.values()) if (host !== undefined) hosts.add(host)
    return hosts
  }

  connect(address: string, socket: AcceptedSocket, data: unknown): void {
    if (this.#isStopped) return socket.abort(CLOSE.leaving)
    getOrAdd(this.#byAddress, address, () => this.#open(this.#environment.createId(), address)).add(socket, data)
  }

  /** Handles a `frame` or `stopped` message. */
  receive(host: string, message: WireMessage): void {
    const [kind, id, address, fence] = message as readonly [unknown, string, string, number]
    const channel = this.#byId.get(id)
    if (kind === STOPPED) return channel?.stopped(fence, message[4] === true)
    if (kind !== FRAME) return

    // If the channel has ended, the actor has missed the close of a socket.
    if (channel === undefined) this.#requestSync(this.#open(id, address))
    else channel.receiveFrame(host, fence, message[4] as number, message[5] as number, message[6] as Output[])
  }

  /** Syncs the channels whose actors were last seen on a host, or all channels. */
  sync(host?: string): void {
    for (const channel of this.#byId.values()) {
      if (host === undefined || channel.host === host) this.#requestSync(channel)
    }
  }

  /**
   * Refuses new sockets, and returns the current ones, which the caller must close. They are muted, or each broadcast
   * from `onClose` would go to all sockets that are still open.
   */
  stop(): AcceptedSocket[] {
    this.#isStopped = true
    const sockets = [...this.#byId.values()].flatMap((channel) => channel.sockets)
    for (const socket of sockets) socket.mute()
    return sockets
  }

  /** Closes all sockets at once, and refuses new ones. */
  close(): void {
    for (const socket of this.stop()) socket.close(CLOSE.leaving)
  }

  #open(id: string, address: string): Channel {
    const channel = new Channel(this.#owner, id, address)
    this.#byId.set(id, channel)
    return channel
  }

  #requestSync(channel: Channel): void {
    this.#awaitingSync.add(channel)
    this.#startSyncs()
  }

  #startSyncs(): void {
    for (const channel of this.#awaitingSync) {
      if (this.#isStopped || this.#syncing.size >= MAX_CONCURRENT_SYNCS) return
      if (this.#syncing.has(channel)) continue

      this.#awaitingSync.delete(channel)
      this.#syncing.add(channel)
      void channel.sync().then(() => {
        this.#syncing.delete(channel)
        this.#startSyncs()
      })
    }
  }
}

/**
 * Finds the frozen hosts of a gateway's actors. Such a host stays connected long after its lock has ended, and sockets
 * that only listen make no call that would look for its successor. A sync is such a call.
 */
export class HostWatcher {
  readonly #gateway: Gateway
  readonly #health: PeerHealth
  readonly #clock: Clock
  readonly #self: string
  #suspects = new Set<string>()
  #timer: Timer | undefined

  constructor(gateway: Gateway, health: PeerHealth, clock: Clock, self: string) {
    this.#gateway = gateway
    this.#health = health
    this.#clock = clock
    this.#self = self
  }

  /** Watches until the gateway has no sockets. */
  start(): void {
    this.#timer ??= withoutContext(() => every(HOST_CHECK_INTERVAL_MS, this.#clock, () => this.#check()))
  }

  stop(): void {
    this.#timer?.cancel()
    this.#timer = undefined
  }

  #check(): void {
    if (this.#gateway.isEmpty) return this.stop()

    const suspects = new Set<string>()
    for (const host of this.#gateway.hosts) {
      if (this.#health.isSuspect(host)) suspects.add(host)
      else if (host !== this.#self) this.#health.probe(host)
    }
    // A lock outlasts two checks, so waiting delays no failover, and saves a briefly busy host a sync per channel.
    for (const host of suspects) if (this.#suspects.has(host)) this.#gateway.sync(host)
    this.#suspects = suspects
  }
}
