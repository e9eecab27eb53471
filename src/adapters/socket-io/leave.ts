import type { Server, Socket } from 'socket.io'
import { systemClock } from '../../base/clock.ts'
import { closeInTurns } from '../../base/close-in-turns.ts'
import { errorMessage } from '../../base/errors.ts'
import type { TsunagiNode } from '../../index.ts'
import { internalsOf } from '../../node/internals.ts'

/** The connection to a client, which all its namespaces share. */
type Client = Socket['conn']

/** How long `disconnect` handlers get while the node still works as usual. Nothing tells when they have finished. */
const DISCONNECT_HANDLERS_MS = 1000

/** When the time for each server's latest `disconnect` handler is up. */
const handlersEnd = new WeakMap<Server, number>()

/** Must be called when a socket disconnects. */
export function recordDisconnect(server: Server): void {
  handlersEnd.set(server, systemClock.now() + DISCONNECT_HANDLERS_MS)
}

/**
 * Makes `node.leave()` disconnect a server's clients, until the returned function is called. They reconnect to other
 * servers. A session is saved only when its client disconnects, so that must happen while the node can still hand it over.
 *
 * @param isCurrent whether the server still uses this node's adapter
 */
export function disconnectAtLeave(server: Server, node: TsunagiNode, isCurrent: () => boolean): () => void {
  const { shutdown } = internalsOf(node)
  const waiting = new Set<Client>()
  let isDisconnecting = false
  const disconnect = (client: Client): void => {
    try {
      if (waiting.delete(client)) client.close(true)
    } catch (err) {
      node.logger.error({ err }, `socket.io: a disconnect handler failed: ${errorMessage(err)}`)
    }
  }

  const disconnectAll = async (): Promise<void> => {
    // A server that only emits has no engine.
    const { engine } = server as Partial<Server>
    if (engine === undefined || !isCurrent()) return
    isDisconnecting = true

    // The HTTP server may still be listening, and a client that came back here would lose its session.
    const refusal = new Error('the node is leaving')
    engine.use((_request: unknown, _response: unknown, next: (error?: Error) => void) =>
      next(isCurrent() ? refusal : undefined),
    )
    if (engine.clientsCount > 0) {
      for (const client of muteClients(server)) waiting.add(client)
      await closeInTurns([...waiting], disconnect)
      // Unlike `server.close()`, this lets the requests in flight still broadcast.
      engine.close()
      recordDisconnect(server)
    }
    const leftMs = (handlersEnd.get(server) ?? 0) - systemClock.now()
    if (leftMs > 0) await new Promise<void>((resolve) => node.clock.after(leftMs, resolve, { keepAlive: true }))
    isDisconnecting = false
  }

  const cancels = [
    shutdown.during('intake', disconnectAll, { kind: 'request' }),
    shutdown.add({
      // Very many clients can outlast the time for requests.
      has: (kind) => kind === 'socket' && isDisconnecting,
      advance: () => {
        if (shutdown.leftMs === 0 || shutdown.hasReached('release')) waiting.forEach(disconnect)
      },
    }),
  ]
  return () => {
    for (const cancel of cancels) cancel()
  }
}

/**
 * Drops all further messages to and from a server's clients, and returns them. Otherwise, each broadcast from a `disconnect`
 * handler would go to every client that is still waiting. A message that was handled without its acknowledgement would be
 * handled again if the client retries. To recovery, this looks like a half-open connection.
 */
function muteClients({ engine, httpServer }: Server): Client[] {
  // With uWebSockets.js, some events bypass `write`. They would move a client's offset past those that were dropped.
  if (httpServer === undefined) return []
  const clients = Object.values<Client>(Reflect.get(engine, 'clients'))
  for (const client of clients) client.removeAllListeners('data').write = () => client
  return clients
}
