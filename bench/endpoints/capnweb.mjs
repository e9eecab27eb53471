/** Cap'n Web over one WebSocket. */
import { once } from 'node:events'
import { newWebSocketRpcSession, RpcTarget } from 'capnweb'
import { WebSocket, WebSocketServer } from 'ws'
import { callers } from '../harness/callers.mjs'
import { lists } from '../harness/payloads.mjs'
import { serveCommands } from '../harness/serve-commands.mjs'

// Cap'n Web uses the global class, which Node.js 20 lacks.
Object.assign(globalThis, { WebSocket })

class Bench extends RpcTarget {
  /** @param {object} map */
  echo(map) {
    return map
  }

  /** @param {string} name */
  list(name) {
    return lists[name]
  }
}

/** @type {any} */
let stub

await serveCommands({
  async listen() {
    const server = new WebSocketServer({ host: '127.0.0.1', port: 0 })
    server.on('connection', (socket) => newWebSocketRpcSession(/** @type {any} */ (socket), new Bench()))
    await once(server, 'listening')
    return { address: /** @type {import('node:net').AddressInfo} */ (server.address()).port }
  },
  connect(port) {
    stub = newWebSocketRpcSession(`ws://127.0.0.1:${port}`)
  },
  ...callers({ echo: async (map) => await stub.echo(map), list: async (name) => await stub.list(name) }),
})
