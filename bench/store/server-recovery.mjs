/**
 * `node bench/store/server-recovery.mjs [--server postgres|redis] [--keys 1000000]`: how soon a large store with the default
 * `keep` accepts writes after a clean restart of its server, and how many commands an idle node sends to Redis. Needs
 * both servers, and `npm run build` in the root.
 */
import { createRequire } from 'node:module'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { postgres } from '../../dist/engines/database/postgres/index.js'
import { redis } from '../../dist/engines/database/redis/index.js'
import { startCluster } from '../../dist/testing/index.js'
import { startPostgres, startRedis } from '../harness/servers.mjs'

const IDLE_SECONDS = 6
const BATCH_KEYS = 1000
const VALUE = 'x'.repeat(100)
const LONG_TIMEOUT = { timeout: 300_000 }

const { values } = parseArgs({
  options: {
    server: { type: 'string', multiple: true, default: ['postgres', 'redis'] },
    keys: { type: 'string', default: '1000000' },
  },
})

for (const name of values.server) {
  const server = await (name === 'redis' ? startRedis() : startPostgres())
  try {
    if (name === 'redis') await measureIdle(server.url)
    await measureRestart(server, name === 'redis' ? redis(server.url) : postgres(server.url))
  } finally {
    await server.stop()
  }
}

/** @param {string} url */
async function measureIdle(url) {
  const cluster = await startCluster(1)
  for (const name of 'abcde') await cluster.nodes[0].store({ name, engine: redis(url) }).ready()

  const client = new (createRequire(new URL('../../dist/', import.meta.url))('ioredis'))(url)
  const monitor = await client.monitor()
  let [sent, scripted] = [0, 0]
  monitor.on('monitor', (/** @type {unknown[]} */ ...[, , source]) => (source === 'lua' ? scripted++ : sent++))
  await sleep(IDLE_SECONDS * 1000)
  const rates = `${(sent / IDLE_SECONDS).toFixed(1)} commands/s, whose scripts make ${Math.round(scripted / IDLE_SECONDS)} calls/s`
  console.log(`redis, idle node with five stores: ${rates} (target: at most 3 commands/s)`)

  for (const connection of [monitor, client]) connection.disconnect()
  await cluster.close()
}

/** @param {import('../harness/servers.mjs').Server} server @param {ReturnType<typeof redis>} engine */
async function measureRestart(server, engine) {
  const cluster = await startCluster(2)
  const seeder = cluster.nodes[0].store({ engine, keep: 'none' })
  for (let first = 0; first < Number(values.keys); first += BATCH_KEYS) {
    const entries = Array.from({ length: BATCH_KEYS }, (_, i) => /** @type {const} */ ([`user:${first + i}`, VALUE]))
    await seeder.putMany(entries, LONG_TIMEOUT)
  }

  const store = cluster.nodes[1].store({ engine })
  const loadMs = await timeMs(store.ready())
  await server.restart()
  const resumeMs = await timeMs(store.put('price', 1, LONG_TIMEOUT))
  const times = `loaded in ${loadMs} ms, first write ${resumeMs} ms after a restart`
  console.log(`${engine.name}, ${values.keys} keys: ${times} (target: at most 1000 ms)`)
  await cluster.close()
}

/** @param {Promise<unknown>} work */
async function timeMs(work) {
  const startedAt = performance.now()
  await work
  return Math.round(performance.now() - startedAt)
}
