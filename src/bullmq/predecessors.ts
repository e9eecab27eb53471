import { setLatest } from '../base/maps.ts'
import type { TsunagiNode } from '../index.ts'
import { nodeOf, probeClient } from './clients.ts'

/** The `pg` scope in which each running service instance is a member of the group with its service's name. */
const SERVICE_SCOPE = 'tsunagi_service'
/** The number of lost connections to remember. */
const MAX_LOST_NODES = 1_000

/** Tells a new queue server whether the previous one may still be serving on the other side of a partition. */
export class Predecessors {
  readonly #node: TsunagiNode
  readonly #service: string
  /** For each node whose connection was lost: whether the node had announced its shutdown. */
  readonly #hasLeft = new Map<string, boolean>()

  /** Create it before this process can take over, so that it sees the connections that are lost. */
  constructor(node: TsunagiNode, service: string) {
    this.#node = node
    this.#service = service
    node.serviceHost.follow({
      down: ({ name }, { announced, reason }) =>
        setLatest(this.#hasLeft, name, announced && reason !== 'disconnect', MAX_LOST_NODES),
    })
  }

  /** @param client the client id that the previous server recorded */
  async mayBeServing(client: string, signal: AbortSignal): Promise<boolean> {
    const name = nodeOf(client)
    if (name === this.#node.name) return false

    // A connected node that hands over withdraws its instance first. A node that was never connected is known only
    // from a directory, as after a full restart.
    const isConnected = this.#node.nodes().includes(name)
    const isSuspect = isConnected ? this.#hasInstance(name) : this.#hasLeft.get(name) === false
    return isSuspect && (await probeClient(client, this.#node.serviceHost.clock, signal)) !== 'refused'
  }

  #hasInstance(name: string): boolean {
    const instances = this.#node.pg(SERVICE_SCOPE).members(this.#service)
    return instances.some(({ node }) => node === name)
  }
}
