import { subscribe } from 'node:diagnostics_channel'
import type { Server } from 'node:http'
import type { TsunagiNode } from 'tsunagi'

// Next.js does not expose its server, but Node.js reports it with each request.
const servers = new Set<Server>()
subscribe('http.server.request.start', (message) => {
  servers.add((message as { server: Server }).server)
})

export function leaveOnSignal(node: TsunagiNode) {
  async function shutDown() {
    await node.leave({ servers: [...servers] })
    process.exit()
  }
  for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, shutDown)
}
