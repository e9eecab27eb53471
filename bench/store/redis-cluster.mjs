/**
 * `node bench/store/redis-cluster.mjs [--writes 3000] [--rounds 9]`: the CPU time of a put on a Redis Cluster against a
 * single server, and how long a store pauses while its slot moves. Needs `redis-server`, and `npm run build` in the root.
 *
 * The cluster has three primaries. Neither side has replicas, which would cost both the same. Each side has two nodes in
 * this process. The sides take turns in going first, and each figure is the median of the rounds' ratios.
 */
import { parseArgs } from 'node:util'
import { startCluster } from '../../dist/testing/index.js'
import { askRedis, processTreeCpuUs, startRedis, startRedisCluster } from '../harness/servers.mjs'
import { median } from '../harness/statistics.mjs'

/** @typedef {import('../harness/servers.mjs').Server} Server */
/** @typedef {Awaited<ReturnType<typeof open>>} Side */

const KEYS = 1000
const WARM_UP_ROUNDS = 3
const VALUE = 'x'.repeat(200)
const WAIT = { timeout: 60_000 }

const { values } = parseArgs({
  options: { writes: { type: 'string', default: '3000' }, rounds: { type: 'string', default: '9' } },
})

const single = await startRedis()
const shards = await startRedisCluster()
try {
  for (const keep of /** @type {const} */ (['all', 'none'])) for (const writers of [1, 20]) await compare(keep, writers)
  for (const size of [1000, 100_000]) await measureMove(size)
} finally {
  await Promise.all([single, ...shards].map((server) => server.stop()))
}

/** @param {Server[]} servers @param {string} name @param {'all' | 'none'} keep */
async function open(servers, name, keep) {
  const cluster = await startCluster(2, { stores: /** @type {Server} */ (servers[0]).url })
  const stores = /** @type {const} */ ([cluster.nodes[0].store({ name, keep }), cluster.nodes[1].store({ name, keep })])
  await Promise.all(stores.map((store) => store.ready({ nodes: 1, ...WAIT })))
  return { cluster, stores, servers, nodesUs: 0, totalUs: 0 }
}

/** @param {'all' | 'none'} keep @param {number} writers */
async function compare(keep, writers) {
  const name = `${keep}-${writers}`
  const [base, sharded] = [await open([single], name, keep), await open(shards, name, keep)]
  const ratios = { nodes: /** @type {number[]} */ ([]), 'nodes and servers': /** @type {number[]} */ ([]) }
  for (let round = -WARM_UP_ROUNDS; round < Number(values.rounds); round++) {
    for (const side of round % 2 === 0 ? [base, sharded] : [sharded, base]) await run(side, writers)
    if (round < 0) continue
    ratios.nodes.push(sharded.nodesUs / base.nodesUs)
    ratios['nodes and servers'].push(sharded.totalUs / base.totalUs)
  }

  for (const [part, all] of Object.entries(ratios)) {
    const range = `${Math.min(...all).toFixed(2)} to ${Math.max(...all).toFixed(2)}`
    console.log(
      `keep: ${keep}, ${writers} in flight, ${part}: ${median(all).toFixed(2)}× of a single server (${range})`,
    )
  }
  await Promise.all([base.cluster.close(), sharded.cluster.close()])
}

/** Records the CPU time of one round. @param {Side} side @param {number} writers */
async function run(side, writers) {
  const serversUs = () => side.servers.reduce((sum, { pid }) => sum + processTreeCpuUs(pid), 0)
  const [serversBefore, before] = [serversUs(), process.cpuUsage()]
  // A lone writer waits for one fsync per put.
  const total = Number(values.writes) / (writers === 1 ? 5 : 1)
  let count = 0

  const writing = Array.from({ length: writers }, async (_, i) => {
    const store = side.stores[i % 2 === 0 ? 0 : 1]
    while (count < total) await store.put(`key:${count++ % KEYS}`, VALUE)
  })
  await Promise.all(writing)
  const { user, system } = process.cpuUsage(before)
  side.nodesUs = user + system
  side.totalUs = side.nodesUs + serversUs() - serversBefore
}

/** Moves a store's slot as `redis-cli --cluster reshard` does, and prints its slowest put. @param {number} size */
async function measureMove(size) {
  const name = `moved-${size}`
  const { cluster, stores } = await open(shards, name, 'none')
  for (let start = 0; start < size; start += KEYS) {
    const page = Array.from({ length: KEYS }, (_, i) => /** @type {const} */ ([`key:${start + i}`, VALUE]))
    await stores[0].putMany(page, WAIT)
  }
  const slot = await askRedis(/** @type {Server} */ (shards[0]), 'cluster', 'keyslot', `{${name}}`)
  const keys = await Promise.all(shards.map((shard) => askRedis(shard, 'cluster', 'getkeysinslot', slot, '100')))
  const index = keys.findIndex((list) => list !== '')
  const [source, target] = /** @type {[Server, Server]} */ ([shards[index], shards[(index + 1) % shards.length]])
  const [sourceId, targetId] = [await askRedis(source, 'cluster', 'myid'), await askRedis(target, 'cluster', 'myid')]

  let [slowestMs, isMoving] = [0, true]
  const write = async () => {
    while (isMoving) {
      const startedAt = performance.now()
      await stores[0].put('key:0', VALUE, WAIT)
      slowestMs = Math.max(slowestMs, performance.now() - startedAt)
    }
  }
  const writing = write()
  await askRedis(target, 'cluster', 'setslot', slot, 'importing', sourceId)
  await askRedis(source, 'cluster', 'setslot', slot, 'migrating', targetId)
  const moved = (await askRedis(source, 'cluster', 'getkeysinslot', slot, '100')).split('\n')
  await askRedis(source, 'migrate', '127.0.0.1', new URL(target.url).port, '', '0', '60000', 'keys', ...moved)
  for (const shard of new Set([target, source, ...shards]))
    await askRedis(shard, 'cluster', 'setslot', slot, 'node', targetId)
  isMoving = false
  await writing

  console.log(`moving a store of ${size} values: the slowest put took ${Math.round(slowestMs)} ms`)
  await cluster.close()
}
