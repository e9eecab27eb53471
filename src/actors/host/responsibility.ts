// Every host sees every alarm and every deleted actor. To avoid duplicate work, one host is responsible for each actor,
// and the others step in only if the work is still undone after a delay.
//
// An actor's *preferred* host is the one that rendezvous hashing picks. A frozen host stays in the list until its
// connections time out, so while the preferred host is suspect, the next responsive host is responsible too.
//
// Suspicion is local, so hosts can disagree. That is safe, because responsibility only
// decides who tries first: claims and deletions are compare-and-set. A preferred host always counts itself, so a
// disagreement can add an attempt, but never makes work later than it would be without suspicion.
import type { PeerHealth } from '../../base/peer-health.ts'
import { pickOwner } from '../../store/locks/rendezvous-hash.ts'
import { splitAddress } from '../protocol/wire.ts'

/** Everything that {@link Responsibility} needs from its node. */
export interface ResponsibilityEnvironment {
  readonly self: string
  readonly health: PeerHealth
  hosts(className: string): readonly string[]
}

/** Decides whether this host is the first to try an actor's alarm, tasks or cleanup. */
export class Responsibility {
  readonly #environment: ResponsibilityEnvironment

  constructor(environment: ResponsibilityEnvironment) {
    this.#environment = environment
  }

  covers(address: string): boolean {
    for (let hosts = this.#hostsOf(address); ; ) {
      const host = pickOwner(hosts, address)
      if (!this.#isSilent(host)) return host === this.#environment.self
      hosts = hosts.filter((other) => other !== host)
    }
  }

  isPreferredHostSilent(address: string): boolean {
    return this.#isSilent(pickOwner(this.#hostsOf(address), address))
  }

  /**
   * Called when a host's lock has ended, as it does in a freeze. Only a ping can make that host suspect, and nothing
   * else sends one unless a call is waiting for it.
   */
  probeHosts(classNames: Iterable<string>): void {
    const { health, hosts, self } = this.#environment
    for (const className of classNames) for (const host of hosts(className)) if (host !== self) health.probe(host)
  }

  #hostsOf(address: string): readonly string[] {
    return this.#environment.hosts(splitAddress(address)[0])
  }

  #isSilent(host: string | undefined): boolean {
    const { health, self } = this.#environment
    return host !== undefined && host !== self && health.isSuspect(host)
  }
}
