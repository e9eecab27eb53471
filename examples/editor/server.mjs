// A Yjs server for y-websocket clients. Run it on several ports: node examples/editor/server.mjs 1234
import { createDecoder, readVarUint8Array } from 'lib0/decoding'
import { encode, writeVarUint8Array } from 'lib0/encoding'
import { ConnectedActor, startNode } from 'tsunagi'
import { WebSocketServer } from 'ws'
import * as Y from 'yjs'

const [SYNC, STATE_VECTOR, DIFF] = [0, 0, 1]
const sync = (step, bytes) => Buffer.concat([Buffer.of(SYNC, step), encode((to) => writeVarUint8Array(to, bytes))])

class Doc extends ConnectedActor {
  state = { updates: 0 }
  #doc = new Y.Doc()

  async onStart() {
    for (const update of (await this.storage.list()).values()) Y.applyUpdate(this.#doc, update)
  }
  onConnect(connection) {
    connection.send(sync(STATE_VECTOR, Y.encodeStateVector(this.#doc)))
  }
  onReattach(connection) {
    connection.send(sync(DIFF, Y.encodeStateAsUpdate(this.#doc)))
  }
  onMessage(connection, message) {
    if (message[0] !== SYNC) return this.broadcast(message) // Cursors are not stored.
    const bytes = readVarUint8Array(createDecoder(message.subarray(2)))
    if (message[1] === STATE_VECTOR) return connection.send(sync(DIFF, Y.encodeStateAsUpdate(this.#doc, bytes)))
    this.storage.put(String(++this.state.updates).padStart(12, '0'), bytes)
    this.broadcast(message, { except: connection })
    Y.applyUpdate(this.#doc, bytes) // This comes last, because a rollback does not restore #doc.
  }
}

const node = await startNode({ cluster: 'editor' })
await node.hostActors({ Doc })
const server = new WebSocketServer({ host: '127.0.0.1', port: Number(process.argv[2] ?? 1234), maxPayload: 2 ** 20 })
server.on('connection', (socket, { url }) => node.connectActor('Doc', url.split('?')[0], socket))
server.on('listening', () => console.log(`listening on ws://127.0.0.1:${server.address().port}`))
const stop = () => Promise.all([server.close(), node.leave()]).then(() => process.exit())
process.once('SIGINT', stop).once('SIGTERM', stop)
