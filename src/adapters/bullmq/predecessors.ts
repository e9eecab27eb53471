import { setLatest } from '../../base/maps.ts'
import type { Pid } from '../../erlang/term/index.ts'
import type { TsunagiNode } from '../../index.ts'
import { clientNode, probeClient } from './clients.ts'

/** The `pg` scope in which each running service instance is a member of the group with its service's name. */
export const SERVICE_SCOPE = 'tsunagi_service'
/** The number of previous servers to remember. */
const MAX_SERVERS = 100

/** Tells a new queue server whether the previous one may still be serving on the other side of a partition. */
export class Predecessors {
  readonly #node: TsunagiNode
  /**
   * The other nodes that were seen serving the queues and were not seen to stop. This excludes a server that is known
   * only from data on disk, so ids stay sequential after a full restart.
   */
  readonly #servers = new Map<string, Pid>()

  /** Create it before this process can take over, so that it sees the previous server. */
  constructor(node: TsunagiNode, service: string) {
    this.#node = node

    const scope = node.pg(SERVICE_SCOPE)
    const add = (pids: readonly Pid[]): void => {
      for (const pid of pids) if (pid.node !== node.name) setLatest(this.#servers, pid.node, pid, MAX_SERVERS)
    }
    add(scope.members(service))
    scope.on('join', (group, pids) => group === service && add(pids))

    // An instance also leaves its group when the connection to its node is lost, which proves nothing.
    scope.on('leave', (group, pids) => {
      if (group !== service) return
      for (const pid of pids) if (node.nodes().includes(pid.node)) this.#servers.delete(pid.node)
    })
  }

  /** @param client the client id that the previous server recorded */
  async mayBeServing(client: string, signal: AbortSignal): Promise<boolean> {
    const name = clientNode(client)
    if (!this.#servers.has(name)) return false

    const result = await probeClient(client, this.#node.clock, signal)
    return result !== 'refused' && this.#servers.has(name)
  }
}
