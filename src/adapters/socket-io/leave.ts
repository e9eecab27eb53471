import type { Server } from 'socket.io'
import { systemClock } from '../../base/clock.ts'
import type { TsunagiNode } from '../../index.ts'
import { internalsOf } from '../../node/internals.ts'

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
  const disconnect = async (): Promise<void> => {
    // A server that only emits has no engine.
    const { engine } = server as Partial<Server>
    if (engine === undefined || !isCurrent()) return

    // The HTTP server may still be listening, and a client that came back here would lose its session.
    const refusal = new Error('the node is leaving')
    engine.use((_request: unknown, _response: unknown, next: (error?: Error) => void) =>
      next(isCurrent() ? refusal : undefined),
    )
    if (engine.clientsCount > 0) {
      // Unlike `server.close()`, this lets the requests in flight still broadcast.
      engine.close()
      recordDisconnect(server)
    }
    const leftMs = (handlersEnd.get(server) ?? 0) - systemClock.now()
    if (leftMs > 0) await new Promise<void>((resolve) => node.clock.after(leftMs, resolve, { keepAlive: true }))
  }
  return internalsOf(node).shutdown.during('intake', disconnect, { kind: 'request' })
}
