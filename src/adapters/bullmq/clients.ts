import { Backoff } from '../../base/backoff.ts'
import { probePort } from '../../base/port-probe.ts'
import { pause } from '../../base/wait.ts'
import type { TsunagiNode } from '../../index.ts'

/** How long an unreachable process has to reconnect before its jobs are retried. */
const RECONNECT_TIMEOUT_MS = 2_000
/** The delay between probes of a process that is disconnected but still running. */
const PROBE_BACKOFF_MS = { min: 100, max: 10_000 }

/**
 * Creates the id of a client process: its node name, the node's port, and a random suffix that distinguishes it from
 * earlier processes with the same name.
 */
export function clientId(node: TsunagiNode): string {
  return `${node.name} ${node.listening?.port ?? 0} ${Math.random().toString(36).slice(2, 10)}`
}

export function clientNode(client: string): string {
  return client.slice(0, client.indexOf(' '))
}

/** Detects processes that have exited while they had active jobs. */
export class ClientMonitor {
  readonly #node: TsunagiNode
  readonly #signal: AbortSignal
  readonly #clientsWithJobs: () => Iterable<string>
  readonly #onExit: (client: string) => void
  /** The current client id of each node. */
  readonly #current = new Map<string, string>()
  readonly #probing = new Set<string>()

  /**
   * @param clientsWithJobs returns the ids of the clients that have active jobs
   * @param onExit called once for each such client whose process has exited
   * @param signal stops all probing
   */
  constructor(
    node: TsunagiNode,
    clientsWithJobs: () => Iterable<string>,
    onExit: (client: string) => void,
    signal: AbortSignal,
  ) {
    this.#node = node
    this.#clientsWithJobs = clientsWithJobs
    this.#onExit = onExit
    this.#signal = signal

    for (const client of clientsWithJobs()) if (!this.#isConnected(client)) this.#startProbing(client)
  }

  /** Records a request from a client. */
  recordRequest(client: string): void {
    const node = clientNode(client)
    if (this.#current.get(node) === client) return
    this.#current.set(node, client)
    // A node name belongs to one process at a time, so any earlier client with this name has exited.
    for (const other of this.#clientsWithJobs()) if (other !== client && clientNode(other) === node) this.#onExit(other)
  }

  /** Handles the loss of the connection to a node. */
  handleNodeDown(node: string): void {
    this.#current.delete(node)
    for (const client of this.#clientsWithJobs()) if (clientNode(client) === node) this.#startProbing(client)
  }

  /** `node.nodes()` omits a leaving node, which has closed its port but is still finishing its jobs. */
  #isConnected(client: string): boolean {
    const name = clientNode(client)
    return name === this.#node.name || this.#node.links().some(({ node }) => node === name)
  }

  #startProbing(client: string): void {
    if (this.#probing.has(client)) return
    this.#probing.add(client)
    this.#hasExited(client)
      .then((hasExited) => hasExited && this.#onExit(client))
      // The server has stopped or is restarting. Its successor checks the client again.
      .catch(() => {})
      .finally(() => this.#probing.delete(client))
  }

  /**
   * Resolves with true when a disconnected process is considered dead, and with false when it has reconnected or has no
   * jobs left.
   *
   * A process whose port accepts connections is only busy or suspended, so its jobs keep their locks. From then on, only
   * a refused connection proves that it has exited: its accept queue can fill up, which makes probes time out.
   */
  async #hasExited(client: string): Promise<boolean> {
    const { clock } = this.#node
    const [node = '', port] = client.split(' ')
    const deadline = clock.now() + RECONNECT_TIMEOUT_MS
    const backoff = new Backoff(PROBE_BACKOFF_MS)
    let hasAccepted = false

    do {
      const result = await probePort(node, Number(port), clock, this.#signal)
      if (result === 'refused') return true
      hasAccepted ||= result === 'accepted'

      await pause(hasAccepted ? backoff.next() : Math.max(0, deadline - clock.now()), clock, this.#signal)
      if (this.#isConnected(client)) return false
      if (!hasAccepted) return true
    } while ([...this.#clientsWithJobs()].includes(client))
    return false
  }
}
