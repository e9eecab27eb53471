/**
 * `node bench/store/redis-replicas.mjs [--calls 600] [--rounds 9]`: what waiting for a replica costs on Redis. Needs
 * `redis-server`, and `npm run build` in the root.
 *
 * Both sides have a primary and a replica on loopback, which flush every write. One side denies `WAIT`, so its node does
 * not wait. The sides take turns in going first, and each figure is the median of the rounds' ratios.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { startCluster } from '../../dist/testing/index.js'
import { askRedis, processTreeCpuUs, startRedis } from '../harness/servers.mjs'
import { median } from '../harness/statistics.mjs'

/** @typedef {Awaited<ReturnType<typeof open>>} Side */
/** @typedef {(store: Side['store'], key: string) => Promise<unknown>} Call */

const KEYS = 100
const WARM_UP_ROUNDS = 2
const VALUE = 'x'.repeat(200)
const logger = { debug() {}, info() {}, warn() {}, error() {} }

/** @type {Record<string, Call>} */
const CALLS = { put: (store, key) => store.put(key, VALUE), get: (store, key) => store.get(key) }

const { values } = parseArgs({
  options: { calls: { type: 'string', default: '600' }, rounds: { type: 'string', default: '9' } },
})

const [base, waiting] = [await open(false), await open(true)]
try {
  for (const [name, call] of Object.entries(CALLS)) for (const callers of [1, 20]) await compare(name, call, callers)
} finally {
  for (const { cluster, servers } of [base, waiting]) {
    await cluster.close()
    await Promise.all(servers.map((server) => server.stop()))
  }
}

/** @param {boolean} waits */
async function open(waits) {
  const primary = await startRedis(['--repl-diskless-sync-delay', '0', '--repl-ping-replica-period', '1'])
  const replica = await startRedis(['--replicaof', '127.0.0.1', new URL(primary.url).port])
  while (!/state=online,offset=[1-9]/.test(await askRedis(primary, 'info', 'replication'))) await sleep(100)
  if (!waits) await askRedis(primary, 'acl', 'setuser', 'default', '-wait')

  const cluster = await startCluster(1, { stores: primary.url, logger })
  const store = cluster.nodes[0].store({ keep: 'none' })
  await store.ready({ timeout: 60_000 })
  return { cluster, store, servers: [primary, replica] }
}

/** @param {string} name @param {Call} call @param {number} callers */
async function compare(name, call, callers) {
  const rounds = []
  for (let round = -WARM_UP_ROUNDS; round < Number(values.rounds); round++) {
    const first = await run(round % 2 === 0 ? base : waiting, call, callers)
    const second = await run(round % 2 === 0 ? waiting : base, call, callers)
    if (round >= 0) rounds.push(round % 2 === 0 ? { without: first, with: second } : { without: second, with: first })
  }

  for (const part of /** @type {const} */ (['node CPU', 'total CPU', 'median latency'])) {
    const ratios = rounds.map((round) => round.with[part] / round.without[part])
    const range = `${Math.min(...ratios).toFixed(2)} to ${Math.max(...ratios).toFixed(2)}`
    console.log(`${name}, ${callers} in flight, ${part}: ${median(ratios).toFixed(2)}× of not waiting (${range})`)
  }
}

/** @param {Side} side @param {Call} call @param {number} callers */
async function run({ store, servers }, call, callers) {
  const serversUs = () => servers.reduce((sum, { pid }) => sum + processTreeCpuUs(pid), 0)
  const [serversBefore, before] = [serversUs(), process.cpuUsage()]
  const total = Number(values.calls) * (callers === 1 ? 1 : 5)
  const latencies = /** @type {number[]} */ ([])
  let count = 0

  const calling = Array.from({ length: callers }, async () => {
    while (count < total) {
      const startedAt = performance.now()
      await call(store, `key:${count++ % KEYS}`)
      latencies.push(performance.now() - startedAt)
    }
  })
  await Promise.all(calling)
  const { user, system } = process.cpuUsage(before)
  const totalUs = user + system + serversUs() - serversBefore
  return { 'node CPU': user + system, 'total CPU': totalUs, 'median latency': median(latencies) }
}
