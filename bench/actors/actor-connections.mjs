/**
 * `node bench/actors/actor-connections.mjs [--rate 1000] [--seconds 2] [--rounds 5]`: the cost of WebSocket rooms, with their
 * targets. Needs `npm run build` in the root first, and `redis-server`.
 *
 * Three processes serve 100 rooms of 30 sockets, 10 on each process. Clients send `--rate` messages per second in total,
 * and each goes to its whole room. CPU time is the sum over the servers, including Redis. The ratio is the median over
 * the rounds, which alternate between the two systems.
 */
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { createServer } from 'node:http'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { parseArgs } from 'node:util'
import { createAdapter } from '@socket.io/redis-adapter'
import { Redis } from 'ioredis'
import { Server } from 'socket.io'
import { WebSocket, WebSocketServer } from 'ws'
import { ConnectedActor, startNode } from '../../dist/index.js'
import { startRedis } from '../harness/servers.mjs'
import { freePort } from '../harness/stage.mjs'
import { median } from '../harness/statistics.mjs'

const HOSTS = ['a', 'b', 'c'].map((name) => `${name}@127.0.0.1`)
const ROOMS = 100
const SOCKETS_PER_ROOM = 30
const TEXT = 'x'.repeat(100)
/** Messages count as lost once none has arrived for this time. */
const SILENCE_MS = 10_000

/** @typedef {{ name: string, port: number, epmdPort?: number, redisUrl?: string }} Setup */
/** @typedef {{ socket: WebSocket, server: number, received: number }} Client */
/** @typedef {Awaited<ReturnType<typeof startSystem>>} System */

class Room extends ConnectedActor {
  /** @override @param {import('../../dist/index.js').Connection} connection */
  onConnect(connection) {
    connection.send('joined')
  }

  /** @override @param {unknown} _connection @param {string} text */
  onMessage(_connection, text) {
    this.broadcast(text)
  }
}

const { values } = parseArgs({
  options: {
    rate: { type: 'string', default: '1000' },
    seconds: { type: 'string', default: '2' },
    rounds: { type: 'string', default: '5' },
    child: { type: 'string' },
  },
})
if (values.child === undefined) await measure()
else await serve(JSON.parse(values.child))

/** @param {Setup} setup */
async function serve({ name, port, epmdPort = 0, redisUrl }) {
  process.on('disconnect', () => process.exit())
  const server = createServer()

  if (redisUrl === undefined) {
    const connectTo = HOSTS.slice(0, HOSTS.indexOf(name))
    const node = await startNode({ name, cookie: 'bench', epmd: { port: epmdPort }, connectTo, stores: 'memory:' })
    await node.hostActors({ Room })
    new WebSocketServer({ server }).on('connection', (socket, { url = '' }) => node.connectActor('Room', url, socket))
    process.on('SIGTERM', () => node.leave().then(() => process.exit()))
  } else {
    const io = new Server(server, { adapter: createAdapter(new Redis(redisUrl), new Redis(redisUrl)) })
    io.on('connection', (socket) => {
      const room = String(socket.handshake.query.room)
      void socket.join(room)
      socket.on('m', (text) => io.to(room).emit('m', text)).emit('joined')
    })
  }

  process.on('message', () => process.send?.(process.cpuUsage()))
  server.listen(port, '127.0.0.1', () => process.send?.('ready'))
}

/** Speaks just enough of Socket.IO's protocol. @param {string} url @param {number} server @returns {Promise<Client>} */
function connect(url, server) {
  return new Promise((resolve, reject) => {
    const socket = new WebSocket(url).on('error', reject)
    const client = { socket, server, received: 0 }
    socket.on('message', (data) => {
      const text = String(data)
      if (text.includes(TEXT)) client.received++
      else if (text.includes('joined')) resolve(client)
      else if (text.startsWith('0')) socket.send('40')
      else if (text === '2') socket.send('3')
    })
  })
}

/** @param {Partial<Setup>} setup @param {string} path @param {string} message */
async function startSystem(setup, path, message) {
  const servers = []
  const urls = /** @type {string[]} */ ([])
  for (const name of HOSTS) {
    const port = await freePort()
    const child = fork(fileURLToPath(import.meta.url), ['--child', JSON.stringify({ ...setup, name, port })])
    await once(child, 'message')
    servers.push(child)
    urls.push(`ws://127.0.0.1:${port}${path}`)
  }

  const rooms = []
  for (let room = 0; room < ROOMS; room++) {
    const seats = Array.from({ length: SOCKETS_PER_ROOM }, (_, seat) => (room + seat) % HOSTS.length)
    rooms.push(await Promise.all(seats.map((server) => connect(`${urls[server]}${room}`, server))))
  }
  return { servers, rooms, message }
}

/** Sends at a steady rate, for `--seconds` and while `isBusy`, and waits for the deliveries. @param {System} system */
async function run({ rooms, message }, isBusy = () => false) {
  const clients = rooms.flat()
  for (const client of clients) client.received = 0

  const startedAt = performance.now()
  const seconds = () => (performance.now() - startedAt) / 1000
  let [sent, expected] = [0, 0]
  while (seconds() < Number(values.seconds) || isBusy()) {
    for (const due = seconds() * Number(values.rate); sent < due; sent++) {
      const room = rooms[sent % ROOMS] ?? []
      room[Math.floor(sent / ROOMS) % room.length]?.socket.send(message)
      expected += room.length
    }
    await sleep(1)
  }

  const delivered = () => clients.reduce((sum, { received }) => sum + received, 0)
  for (let progressAt = performance.now(); delivered() < expected && performance.now() - progressAt < SILENCE_MS; ) {
    const before = delivered()
    await sleep(10)
    if (delivered() > before) progressAt = performance.now()
  }
  return { expected, lost: expected - delivered() }
}

/** Returns the microseconds of CPU per delivered message. @param {System} system @param {Redis} [redis] */
async function cost(system, redis) {
  const cpu = async () => {
    let sum = 0
    for (const server of system.servers) {
      server.send('cpu')
      const [{ user, system }] = await once(server, 'message')
      sum += user + system
    }
    const info = (await redis?.info('cpu')) ?? ''
    for (const [, seconds] of info.matchAll(/^used_cpu_(?:sys|user):([\d.]+)/gm)) sum += Number(seconds) * 1e6
    return sum
  }

  const before = await cpu()
  const { expected, lost } = await run(system)
  if (lost !== 0) throw new Error(`${lost} of ${expected} messages were not delivered`)
  return ((await cpu()) - before) / expected
}

async function measure() {
  const redisServer = await startRedis()
  const redis = new Redis(redisServer.url)
  const path = '/socket.io/?EIO=4&transport=websocket&room='
  const socketIo = await startSystem({ redisUrl: redisServer.url }, path, `42["m","${TEXT}"]`)
  const actors = await startSystem({ epmdPort: await freePort() }, '/', TEXT)

  const samples = []
  // The rounds before 0 warm up.
  for (let round = -3; round < Number(values.rounds); round++) {
    const sample = { ours: await cost(actors), theirs: await cost(socketIo, redis) }
    console.error(`round ${round}: ${sample.ours.toFixed(1)} and ${sample.theirs.toFixed(1)} µs`)
    if (round >= 0) samples.push(sample)
  }
  for (const server of socketIo.servers) server.disconnect()
  redis.disconnect()

  // The first process hosts a third of the rooms, and is the store's loader.
  const [leaving] = actors.servers
  const rooms = actors.rooms.map((room) => room.filter(({ server }) => server !== 0))
  setTimeout(() => leaving?.kill('SIGTERM'), 200)
  const { expected, lost } = await run({ ...actors, rooms }, () => leaving?.connected === true)
  const closed = rooms.flat().filter(({ socket }) => socket.readyState !== WebSocket.OPEN).length

  const ratio = median(samples.map(({ ours, theirs }) => ours / theirs))
  const times = [samples.map(({ ours }) => ours), samples.map(({ theirs }) => theirs)].map((all) =>
    median(all).toFixed(1),
  )
  /** @param {boolean} isMet @param {string[]} cells */
  const print = (isMet, ...cells) => console.log(`| ${cells.join(' | ')} | ${isMet ? 'met' : 'MISSED'} |`)
  console.log(`| ${ROOMS} rooms of ${SOCKETS_PER_ROOM} sockets | Result | Target | |\n|---|--:|--:|---|`)
  const cpu = `${ratio.toFixed(2)}× (${times.join(' and ')} µs)`
  print(ratio <= 0.7, 'CPU per delivered message, relative to Socket.IO with Redis', cpu, '≤ 0.7×')
  print(closed === 0, "Other processes' sockets closed when a host leaves", `${closed}`, '0')
  print(lost === 0, 'Messages to them lost', `${lost} of ${expected}`, '0')

  for (const server of actors.servers) server.kill('SIGKILL')
  await redisServer.stop()
  process.exit()
}
