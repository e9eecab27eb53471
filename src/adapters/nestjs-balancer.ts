import type { Clock } from '../base/clock.ts'
import { PeerHealth } from '../base/peer-health.ts'
import type { EndpointAddress, NestEndpoint } from './nestjs-endpoint.ts'

/** Chooses a random server for each request, but avoids nodes that have stopped responding while others still do. */
export class NestBalancer {
  readonly #health: PeerHealth
  /** The nodes that were chosen since the last round of pings. */
  readonly #used = new Set<string>()

  constructor(clock: Clock, endpoint: NestEndpoint) {
    this.#health = new PeerHealth(clock, (node) => endpoint.ping(node))
  }

  choose(servers: readonly EndpointAddress[]): EndpointAddress | undefined {
    if (servers.length <= 1) return servers[0]
    const responsive = servers.filter(({ node }) => !this.#health.isSuspect(node))
    const candidates = responsive.length > 0 ? responsive : servers
    const server = candidates[Math.floor(Math.random() * candidates.length)] as EndpointAddress
    this.#used.add(server.node)
    this.#health.watch(this.#pingUsed)
    return server
  }

  close(): void {
    this.#health.close()
  }

  readonly #pingUsed = (): boolean => {
    for (const node of this.#used) this.#health.probe(node)
    this.#used.clear()
    return false
  }
}
