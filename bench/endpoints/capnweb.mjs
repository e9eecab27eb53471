/** Cap'n Web over one WebSocket. */
import { once } from 'node:events'
import * as http from 'node:http'
import * as https from 'node:https'
import { newWebSocketRpcSession, RpcTarget } from 'capnweb'
import { WebSocket, WebSocketServer } from 'ws'
import { callers } from '../harness/callers.mjs'
import { readCertificates } from '../harness/certificates.mjs'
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
  async listen(certificates) {
    const server = certificates ? https.createServer(readCertificates(certificates)) : http.createServer()
    const sockets = new WebSocketServer({ server })
    sockets.on('connection', (socket) => newWebSocketRpcSession(/** @type {any} */ (socket), new Bench()))
    await once(server.listen(0, '127.0.0.1'), 'listening')
    return { address: /** @type {import('node:net').AddressInfo} */ (server.address()).port }
  },
  connect(port, certificates) {
    const socket = certificates
      ? new WebSocket(`wss://127.0.0.1:${port}`, { ca: readCertificates(certificates).ca })
      : new WebSocket(`ws://127.0.0.1:${port}`)
    stub = newWebSocketRpcSession(/** @type {any} */ (socket))
  },
  ...callers({ echo: async (map) => await stub.echo(map), list: async (name) => await stub.list(name) }),
})
