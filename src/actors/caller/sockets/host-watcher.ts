import { withoutContext } from '../../../base/async-context.ts'
import { type Clock, every, type Timer } from '../../../base/clock.ts'
import type { PeerHealth } from '../../../base/peer-health.ts'
import type { Gateway } from './gateway.ts'

const CHECK_INTERVAL_MS = 1000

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
    this.#timer ??= withoutContext(() => every(CHECK_INTERVAL_MS, this.#clock, () => this.#check()))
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
