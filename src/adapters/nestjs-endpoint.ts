import { withoutContext } from '../base/async-context.ts'
import { atom, type Pid, type Term, type Tuple, tuple } from '../erlang/term/index.ts'
import type { Process, TsunagiNode } from '../index.ts'

/** Identifies a client or a server. */
export interface EndpointAddress {
  readonly node: string
  /** Unique in the cluster. */
  readonly key: string
}

/** Receives an endpoint's events. Packets are JSON. */
export interface EndpointListener {
  request?(client: EndpointAddress, pattern: string, packet: string): Promise<void>
  reply?(packet: string): Promise<void>
  /** A server that this client has sent a request to will not reply anymore. */
  serverDown?(server: EndpointAddress): void
  status(status: 'connected' | 'disconnected'): void
  /** The endpoint or its node has closed. */
  closed?(): void
  /** A message could not be handled. */
  failed(error: unknown): void
}

/** Sends and receives for one Nest client or server. */
export interface NestEndpoint<A extends EndpointAddress = EndpointAddress> {
  /** Whether the broker is unreachable, so that `servers` omits those on other nodes. */
  readonly isCutOff?: boolean
  /** Stops offering patterns, and resolves when the requests that were in transit have arrived. */
  withdraw(timeout: number): Promise<void>
  /** Offers these patterns to clients. */
  serve(patterns: readonly string[]): void
  /** Resolves when a new client knows the running servers. */
  discover(): Promise<void>
  servers(pattern: string): readonly A[]
  /** Resolves when a server for the pattern has introduced itself late, or is unlikely to. Undefined if none is due. */
  awaitServer?(pattern: string): Promise<void> | undefined
  /** Sends an event to all servers, known or not. Without this method, each server is sent its own copy. */
  broadcast?(pattern: string, packet: string): void
  /** Reports the loss of this server to {@link EndpointListener.serverDown}. */
  monitor(server: A): void
  /** Settles when a server's node has responded or is gone. Undefined if it is already gone. */
  ping(node: string): Promise<unknown> | undefined
  /** Sends a request or an event. */
  request(server: A, pattern: string, packet: string): void
  /** Resolves when the connection can take the next reply. */
  reply(client: A, packet: string): Promise<void>
  close(): void
}

const SHUTDOWN = atom('shutdown')

/** Opens an endpoint on the connections between nodes. Servers join one process group per pattern. */
export async function openMeshEndpoint(
  node: TsunagiNode,
  name: string,
  listener: EndpointListener,
): Promise<NestEndpoint<Pid>> {
  const monitored = new Set<string>()
  let offered: readonly string[] = []

  // A reply is a packet, a request is `{Client, Pattern, Packet}`, and the rest is `{'DOWN', Ref, process, Pid, Reason}`.
  const receive = async (message: Term): Promise<void> => {
    if (typeof message === 'string') return listener.reply?.(message)
    const [client, pattern, packet, server] = message as Tuple
    if (server === undefined) return listener.request?.(client as Pid, pattern as string, packet as string)
    monitored.delete((server as Pid).key)
    listener.serverDown?.(server as Pid)
  }

  const process = await new Promise<Process>((resolve) => {
    const run = async (self: Process): Promise<void> => {
      listener.status('connected')
      resolve(self)
      try {
        for await (const message of self) withoutContext(() => receive(message)).catch(listener.failed)
      } finally {
        listener.status('disconnected')
        listener.closed?.()
      }
    }
    withoutContext(() => node.spawn(run, { overflow: 'drop', terms: { binaries: 'string' } }))
  })

  return {
    serve(patterns) {
      for (const pattern of patterns) node.pg().join(`${name}:${pattern}`, process)
      offered = patterns
    },
    async withdraw(timeout) {
      for (const pattern of offered) node.pg().leave(`${name}:${pattern}`, process)
      await Promise.allSettled(node.nodes().map((peer) => node.ping(peer, { timeout })))
    },
    async discover() {
      // Open `pg` first, so that remote group memberships are known once discovery completes.
      node.pg()
      await node.discovered()
    },
    servers: (pattern) => node.pg().members(`${name}:${pattern}`),
    monitor(server) {
      if (monitored.has(server.key)) return
      monitored.add(server.key)
      process.monitor(server)
    },
    ping: (peer) => (node.nodes().includes(peer) ? node.ping(peer, { timeout: Number.POSITIVE_INFINITY }) : undefined),
    request: (server, pattern, packet) => void node.send(server, tuple(process.pid, pattern, packet)),
    async reply(client, packet) {
      if (!node.send(client, packet)) await node.drained(client.node)
    },
    close() {
      if (!node.closed) node.exit(process.pid, SHUTDOWN)
    },
  }
}
