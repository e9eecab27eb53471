/**
 * `node bench/retained-memory.mjs [--count 1000] [--bytes 100] [--only actor,socket] [--released]`: the memory that
 * long-lived items hold when they arrive one by one, between other traffic. Takes two minutes. Needs `npm run build` in
 * the root, and `scripts/released-setup.sh` for `--released`.
 *
 * Items that are created in a burst share the slabs of Node's buffer pool, which hides what each of them pins. Here, a
 * whole slab is used up after each item. Each workload runs in its own process, on two nodes, and a figure is the sum over
 * both. The run fails if an item holds more outside the heap than twice its bytes per node, plus 1 KB.
 */
import { execFileSync } from 'node:child_process'
import { createRequire } from 'node:module'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { parseArgs } from 'node:util'
import { thisBuild } from './participants/actor-host.mjs'
import { released } from './participants/nodes.mjs'

/** Longer than the interval at which a host sweeps its actors, and at which presence is replicated. */
const SETTLE_MS = 5500
const WARM_UP_ITEMS = 50
const NODES = 2

const { values } = parseArgs({
  options: {
    count: { type: 'string', default: '1000' },
    bytes: { type: 'string', default: '100' },
    only: { type: 'string' },
    released: { type: 'boolean' },
    child: { type: 'string' },
  },
})
const [count, bytes] = [Number(values.count), Number(values.bytes)]
const load = createRequire(values.released ? released : thisBuild)
/** @type {typeof import('../dist/index.js')} */
const { Actor, ConnectedActor, silentLogger } = load('./index.js')
/** @type {typeof import('../dist/testing/index.js')} */
const { startCluster, TestSocket } = load('./testing/index.js')

const payload = () => ({ text: 'x'.repeat(bytes) })

class Device extends Actor {
  /** @override */
  state = {}
  write() {
    this.state = payload()
  }
  read() {
    return payload()
  }
}

class Room extends ConnectedActor {
  /** @override @param {import('../dist/index.js').Connection} connection */
  onConnect(connection) {
    connection.send('welcome')
  }
}

/** @typedef {import('../dist/index.js').TsunagiNode} Node */

/** @param {Node} host @param {Node} caller @returns {Promise<(id: string) => import('../dist/index.js').Remote<Device>>} */
async function hostDevices(host, caller) {
  await host.hostActors({ Device, Room }, { idleTimeout: 3_600_000 })
  return (id) => caller.actor('Device', id)
}

/** Returns the follower's store. @param {Node} a @param {Node} b */
async function openStore(a, b) {
  await a.store().ready()
  return b.store()
}

/** Each returns the function that creates an item. @type {Record<string, (a: Node, b: Node) => Promise<(id: string) => unknown>>} */
const WORKLOADS = {
  async actor(a, b) {
    const device = await hostDevices(a, b)
    return (id) => device(id).write()
  },
  async reply(a, b) {
    const device = await hostDevices(a, b)
    return (id) => device(id).read()
  },
  async socket(a, b) {
    await hostDevices(a, b)
    return () => {
      const socket = new TestSocket()
      b.connectActor('Room', 'lobby', socket, payload())
      return socket.next()
    }
  },
  async retained(a, b) {
    const [pubsub] = [a, b].map((node) => node.pubsub('bench', { retain: { topics: 1e6, bytes: 2 ** 30 } }))
    return (id) => pubsub?.broadcast(id, payload(), { retain: true })
  },
  async presence(a, b) {
    const [presence] = [a, b].map((node) => node.pubsub('bench').presence({ name: 'users' }))
    return (id) => presence?.track('lobby', id, payload())
  },
  async key(a, b) {
    const store = await openStore(a, b)
    return (id) => store.put(id, payload())
  },
  async overwritten(a, b) {
    await openStore(a, b)
    const store = a.store()
    return () => Promise.all([store.put('key', payload()), store.put('key', 0)])
  },
  async job(node) {
    const { Queue } = createRequire(thisBuild)('bullmq')
    const queue = new Queue('bench', { connection: { node } }, load('./adapters/bullmq/index.js').createTsunagiBackend)
    return (id) => queue.add(id, payload())
  },
  async recovery(a, b) {
    const { Server } = createRequire(thisBuild)('socket.io')
    const { createAdapter } = load('./adapters/socket.io.js')
    const connectionStateRecovery = { maxDisconnectionDuration: 3_600_000 }
    const [io] = [a, b].map((node) => new Server({ adapter: createAdapter(node), connectionStateRecovery }))
    return () => io.emit('file', Buffer.from(payload().text))
  },
}

/** @param {(id: string) => unknown} create @param {number} items */
async function memoryAfter(create, items) {
  for (let i = 0; i < items; i++) {
    await create(`${items}.${i}`)
    await sleep(1)
    for (let used = 0; used < Buffer.poolSize; used += 2048) Buffer.allocUnsafe(2048)
  }
  await sleep(SETTLE_MS)
  globalThis.gc?.()
  // Buffers are freed on another thread.
  await sleep(200)
  globalThis.gc?.()
  return process.memoryUsage()
}

if (values.child !== undefined) {
  const workload = WORKLOADS[values.child]
  if (workload === undefined) throw new Error(`--only takes ${Object.keys(WORKLOADS).join(', ')}`)
  const [a, b] = (await startCluster(NODES, { logger: silentLogger })).nodes
  const create = await workload(a, b)
  const before = await memoryAfter(create, WARM_UP_ITEMS)
  const after = await memoryAfter(create, count)
  console.log(JSON.stringify([after.heapUsed - before.heapUsed, after.arrayBuffers - before.arrayBuffers]))
  process.exit()
}

const target = NODES * 2 * bytes + 1000
console.log(`Node.js ${process.versions.node}, ${count} items of ${bytes} bytes\n`)
console.log(`| Bytes per item | In the heap | Outside the heap (target: ${target}) |\n|---|--:|--:|`)
for (const name of values.only?.split(',') ?? Object.keys(WORKLOADS)) {
  const args = ['--expose-gc', fileURLToPath(import.meta.url), ...process.argv.slice(2), '--child', name]
  const [heap, buffers] = JSON.parse(execFileSync(process.execPath, args, { encoding: 'utf8' }))
  console.log(`| ${name} | ${Math.round(heap / count)} | ${Math.round(buffers / count)} |`)
  if (buffers / count > target) process.exitCode = 1
}
