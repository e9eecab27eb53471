/** Socket.IO broadcasts, through a Tsunagi node or, if only a port is given, through the Redis adapter. */
import { createServer } from 'node:http'
import { createAdapter as redisAdapter } from '@socket.io/redis-adapter'
import { Redis } from 'ioredis'
import { Server } from 'socket.io'
import { createAdapter } from '../../dist/adapters/socket.io.js'
import { startNode } from '../../dist/index.js'
import { broadcaster } from '../harness/broadcaster.mjs'

/** The number of messages after which the loop yields, so that its writes are flushed. */
const turn = 2048

/** @type {Server} */
let io
/** @type {() => Promise<unknown>} */
let drained
/** @type {import('../../dist/index.js').TsunagiNode | undefined} */
let node
let sent = 0

await broadcaster({
  async open(...words) {
    const [name = '', cookie, epmdPort] = words
    if (cookie === undefined) {
      const publisher = new Redis({ host: '127.0.0.1', port: Number(name), enableAutoPipelining: true })
      io = new Server({ adapter: redisAdapter(publisher, publisher.duplicate()) })
      // The reply arrives once the server has read all earlier publications.
      drained = () => publisher.ping()
    } else {
      node = await startNode({ name, cookie, epmd: { port: Number(epmdPort) } })
      io = new Server(createServer(), { adapter: createAdapter(node) })
      const pubsub = node.pubsub('socket.io')
      drained = () => pubsub.drained()
    }
    return name
  },
  join: async (name) => void (await node?.connect(name)),
  async ready(peers) {
    while ((await io.of('/').adapter.serverCount()) <= peers) await new Promise((resolve) => setTimeout(resolve, 10))
  },
  /** A stand-in for the socket of a client, so that the adapter is measured and not the WebSocket. */
  subscribe(take) {
    const id = `client ${Math.random()}`
    const socket = {
      client: { writeToEngine() {} },
      notifyOutgoingListeners: (/** @type {{ data: [string, number, number] }} */ { data }) => take(data[1], data[2]),
    }
    io.of('/').sockets.set(id, /** @type {any} */ (socket))
    io.of('/').adapter.addAll(id, new Set([id]))
  },
  publish(value, stamp) {
    io.emit('temperature', value, stamp)
    return ++sent % turn !== 0
  },
  async room() {
    await new Promise(setImmediate)
    await drained()
  },
})
