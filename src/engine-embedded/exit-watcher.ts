import { PROCESS_FEATURE, processState } from '../base/os-process.ts'
import type { ServiceHost } from '../kernel/service-host.ts'
import type { Atom } from '../term/index.ts'
import type { Replica } from './replication/replica.ts'

/** A process closes its sockets shortly before it exits, so it is checked again after these delays. */
const CHECK_DELAYS_MS = [2, 10, 50, 250, 1000]

/**
 * Tells a replica when the process of a disconnected peer has exited, so that its roles can move immediately. A closed
 * connection or a refused port does not prove that: a firewall or a proxy causes both. Only the operating system can,
 * for a peer on the same machine.
 */
export class ExitWatcher {
  readonly #host: ServiceHost
  readonly #replica: Replica
  readonly #handle: (event: () => void) => void
  /** The identities of the connected peers' processes that this process can see. */
  readonly #processes = new Map<Atom, string>()

  /** @param handle runs a function that changes the replica */
  constructor(host: ServiceHost, replica: Replica, handle: (event: () => void) => void) {
    this.#host = host
    this.#replica = replica
    this.#handle = handle
  }

  connected(peer: Atom): void {
    const identity = this.#host.linkTo(peer)?.featureValue(PROCESS_FEATURE)
    // Cloned machines have the same system id, so the process must be visible while it is known to run.
    if (identity !== undefined && processState(identity) === 'running') this.#processes.set(peer, identity)
  }

  /** To be called before the replica learns of the disconnect. */
  disconnected(peer: Atom): void {
    const identity = this.#processes.get(peer)
    const client = this.#replica.peers.get(peer.name)?.client
    this.#processes.delete(peer)
    if (identity !== undefined && client !== undefined) this.#check(identity, client, 0)
  }

  #check(identity: string, client: string, attempt: number): void {
    const delay = CHECK_DELAYS_MS[attempt]
    if (delay === undefined) return
    this.#host.clock.after(delay, () => {
      if (processState(identity) === 'exited') this.#handle(() => this.#replica.owners.exited(client))
      else this.#check(identity, client, attempt + 1)
    })
  }
}
