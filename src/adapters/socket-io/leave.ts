import type { Server } from 'socket.io'
import { shutdownOf } from '../../base/node-argument.ts'
import type { TsunagiNode } from '../../index.ts'

/** How long `disconnect` handlers get while the node still works as usual. Nothing tells when they have finished. */
const DISCONNECT_HANDLERS_MS = 1000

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
    if (engine.clientsCount === 0) return
    // Unlike `server.close()`, this lets the requests in flight still broadcast.
    engine.close()
    await new Promise<void>((resolve) => node.clock.after(DISCONNECT_HANDLERS_MS, resolve, { keepAlive: true }))
  }
  return shutdownOf(node).during('intake', disconnect, { kind: 'request' })
}
