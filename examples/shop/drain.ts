import type { Server } from 'node:http'
import { setTimeout } from 'node:timers/promises'

/** Stops accepting connections, and resolves when the requests in flight have finished or after `timeout` ms. */
export async function drain(server: Server, timeout = 10_000): Promise<void> {
  const closed = new Promise((resolve) => server.close(resolve))

  // `close` only ends the keep-alive connections that are idle right now.
  server.prependListener('request', (_request, response) => {
    response.setHeader('Connection', 'close')
  })
  const sweep = setInterval(() => server.closeIdleConnections(), 100)

  await Promise.race([closed, setTimeout(timeout, null, { ref: false })])
  clearInterval(sweep)
  server.closeAllConnections()
}
