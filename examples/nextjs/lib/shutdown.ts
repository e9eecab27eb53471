import { subscribe } from 'node:diagnostics_channel'
import { once } from 'node:events'
import type { Server } from 'node:http'
import { setTimeout } from 'node:timers/promises'
import type { TsunagiNode } from 'tsunagi'

// Next.js does not expose its server, but Node.js reports it with each request.
const servers = new Set<Server>()
subscribe('http.server.request.start', (message) => {
  servers.add((message as { server: Server }).server)
})

async function drain(server: Server) {
  server.prependListener('request', (_, res) => {
    res.setHeader('Connection', 'close')
  })
  setInterval(() => server.closeIdleConnections(), 100)
  await Promise.race([once(server.close(), 'close'), setTimeout(5000)])
  server.closeAllConnections()
}

export function leaveOnSignal(node: TsunagiNode) {
  async function shutDown() {
    await Promise.all(Array.from(servers, drain))
    await node.leave()
    process.exit()
  }
  for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, shutDown)
}
