/**
 * The CPU time of one broadcast between two nodes, sender and receiver together, compared with the last release. Both
 * builds take turns in one process, so the ratio holds on a busy machine. Needs nats-server.
 *
 *     node bench/broadcast-cost.mjs [FILTER]
 */
import { createServer } from 'node:http'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { setTimeout } from 'node:timers/promises'
import { Stage } from './harness/stage.mjs'

const ROUNDS = 21
const MESSAGES = 2000
const released = process.env.TSUNAGI_RELEASED_DIR ?? '/var/cache/tsunagi-released'
const builds = [new URL('../package.json', import.meta.url), join(released, 'package.json')].map((path) =>
  createRequire(path),
)
const stage = new Stage(60_000)

/** Starts two nodes. @param {NodeJS.Require} load @param {string} workload */
async function open(load, workload) {
  const options = { cookie: stage.cookie, epmd: { port: await stage.epmd() } }
  const a = await load('tsunagi').startNode({ ...options, name: stage.nodeName('a') })
  const b = await load('tsunagi').startNode({ ...options, name: stage.nodeName('b'), connectTo: a.name })
  const servers = `127.0.0.1:${await stage.natsServer()}`
  const on = workload.includes('NATS')
    ? { engine: load('tsunagi/pubsub/nats').nats({ prefix: 'tsunagi', servers }) }
    : {}

  let received = 0
  let done = () => {}
  const onMessage = () => ++received % MESSAGES === 0 && done()
  /** @type {{ emit(name: string, value: object): unknown }} */
  let sender
  if (workload.startsWith('pub/sub')) {
    const [here, there] = [a, b].map((node) => node.pubsub(a.name, on))
    there.subscribe('temperature', { onMessage })
    await here.ready({ nodes: 1, timeout: 30_000 })
    sender = { emit: (topic, value) => here.broadcast(topic, value) }
  } else {
    const [here, there] = [a, b].map((node) => {
      const adapter = load('tsunagi/socket.io').createAdapter(node, { name: a.name, ...on })
      const connectionStateRecovery = workload.includes('recovery') ? {} : undefined
      return new (load('socket.io').Server)(createServer(), { adapter, connectionStateRecovery }).sockets
    })
    const stub = { id: 'stub', handshake: { auth: {} }, client: { writeToEngine: onMessage } }
    there.sockets.set(stub.id, stub)
    there.adapter.addAll(stub.id, new Set([stub.id]))
    while ((await here.adapter.serverCount()) < 2) await setTimeout(10)
    sender = here
  }

  /** @type {number[]} */
  const microseconds = []
  const measure = async () => {
    const start = process.cpuUsage()
    await new Promise((resolve) => {
      done = () => resolve(undefined)
      for (let i = 0; i < MESSAGES; i++) sender.emit('temperature', { celsius: 21.5, number: i })
    })
    const { user, system } = process.cpuUsage(start)
    microseconds.push((user + system) / MESSAGES)
  }
  return { measure, microseconds, close: () => Promise.all([a.leave(), b.leave()]) }
}

try {
  for (const workload of ['pub/sub', 'pub/sub on NATS', 'Socket.IO', 'Socket.IO on NATS', 'Socket.IO with recovery']) {
    if (!workload.includes(process.argv[2] ?? '')) continue
    const pairs = []
    for (const load of builds) pairs.push(await open(load, workload))
    for (let round = 0; round < ROUNDS; round++) for (const pair of pairs) await pair.measure()
    const [now = 0, before = 0] = pairs.map(({ microseconds }) => microseconds.sort((a, b) => a - b)[ROUNDS >> 1])
    console.log(`${workload}: ${now.toFixed(2)} µs, released ${before.toFixed(2)} µs (${(now / before).toFixed(2)}×)`)
    for (const pair of pairs) await pair.close()
  }
} finally {
  await stage.close()
}
