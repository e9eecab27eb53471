/** Many nodes in one process. */
import { subscribe } from 'node:diagnostics_channel'
import { setTimeout as after } from 'node:timers/promises'
import { startNode } from '../../dist/index.js'
import { serveCommands } from '../harness/serve-commands.mjs'

/** Time for the nodes to announce the last connection to each other. */
const settleMs = 2_000

/**
 * Counts the connections this process tries, except those to the EPMD.
 *
 * @param {number} epmdPort
 */
function countDials(epmdPort) {
  let dials = 0
  subscribe('net.client.socket', (message) => {
    const { socket } = /** @type {{ socket: import('node:net').Socket }} */ (message)
    socket.once('connectionAttempt', (/** @type {string} */ _, /** @type {number} */ port) => {
      if (port !== epmdPort) dials++
    })
  })
  return () => dials
}

/** @type {import('../../dist/index.js').TsunagiNode[]} */
let nodes = []
/** @type {(index: number) => ReturnType<typeof startNode>} */
let start

const countMessages = () => nodes.flatMap((node) => node.links()).reduce((sum, link) => sum + link.messagesOut, 0)

/** Resolves with the number of messages sent so far, once the nodes have stopped sending. */
async function settle() {
  for (;;) {
    const before = countMessages()
    await after(settleMs)
    if (countMessages() === before) return before
  }
}

await serveCommands({
  /** Resolves when the mesh is fully connected. */
  async form(words, cookie, epmdPort) {
    const size = Number(words)
    const seed = 'mesh0@127.0.0.1'
    const dials = countDials(Number(epmdPort))
    const begin = performance.now()
    start = (index) =>
      startNode({
        name: `mesh${index}@127.0.0.1`,
        cookie,
        epmd: { port: Number(epmdPort) },
        connectTo: index === 0 ? [] : [seed],
      })
    nodes = await Promise.all(Array.from({ length: size }, (_, index) => start(index)))
    await Promise.all(nodes.map((node) => node.ready({ nodes: size - 1, timeout: 50_000 })))
    return { ms: performance.now() - begin, dials: dials() }
  },

  /** Counts the messages that all nodes send when one more joins the mesh. */
  async join() {
    const before = await settle()
    const newcomer = await start(nodes.length)
    await newcomer.ready({ nodes: nodes.length, timeout: 50_000 })
    nodes.push(newcomer)
    return { messages: (await settle()) - before }
  },

  /** CPU usage as a fraction of one core, across all threads of the process. */
  async idle(ms) {
    await after(settleMs)
    const before = process.cpuUsage()
    const begin = performance.now()
    await after(Number(ms))
    const { user, system } = process.cpuUsage(before)
    return { percent: ((user + system) / 1000 / (performance.now() - begin)) * 100 }
  },
})
