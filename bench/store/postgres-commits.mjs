/**
 * `node bench/store/postgres-commits.mjs [--flush 10] [--seconds 3] [--puts 10000]`: what a slow disk and an open transaction
 * cost a store on PostgreSQL, with the targets. Needs Linux, PostgreSQL, and `npm run build` in the root.
 *
 * `commit_delay` makes each flush take `--flush` milliseconds. Six nodes in one process each write one value at a time,
 * and the baseline is six plain clients.
 */
import { createRequire } from 'node:module'
import { parseArgs } from 'node:util'
import { postgres } from '../../dist/engines/database/postgres/index.js'
import { startCluster } from '../../dist/testing/index.js'
import { processTreeCpuUs, startPostgres } from '../harness/servers.mjs'

const NODES = 6
const MEASURED_PUTS = 2000
const VALUE = 'x'.repeat(200)

const connect = createRequire(new URL('../../dist/', import.meta.url))('postgres').default
const { values } = parseArgs({
  options: {
    flush: { type: 'string', default: '10' },
    seconds: { type: 'string', default: '3' },
    puts: { type: 'string', default: '10000' },
  },
})

const server = await startPostgres()
try {
  await measureSlowFlush(`${server.url}?commit_siblings=0&commit_delay=${Number(values.flush) * 1000}`)
  if (Number(values.puts) > 0)
    for (const keep of /** @type {const} */ (['none', 'all'])) await measureOpenTransaction(keep)
} finally {
  await server.stop()
}

/** @param {string} url */
async function measureSlowFlush(url) {
  const sql = connect(url, { max: NODES })
  await sql`create table plain (key text primary key, value text)`
  const upserts = await perSecond(
    Array.from(
      { length: NODES },
      () => (key) =>
        sql`insert into plain values (${key}, ${VALUE}) on conflict (key) do update set value = excluded.value`,
    ),
  )
  await sql.end()

  const cluster = await startCluster(NODES)
  const stores = cluster.nodes.map((node) => node.store({ engine: postgres(url) }))
  await Promise.all(stores.map((store) => store.ready({ timeout: 60_000 })))
  const puts = await perSecond(stores.map((store) => (key) => store.put(key, VALUE)))
  const locks = await perSecond(stores.map((store) => (key) => store.lock(key, () => {})))
  await cluster.close()

  console.log(`${upserts} upserts per second with flushes of ${values.flush} ms`)
  console.log(`${puts} puts per second, ${(puts / upserts).toFixed(2)}× (target: at least 0.7×)`)
  console.log(`${locks} locks per second, ${(locks / upserts).toFixed(2)}× (target: at least 0.35×)`)
}

/** Measures after a warm-up of one second. @param {((key: string) => Promise<unknown>)[]} writers */
async function perSecond(writers) {
  const start = performance.now() + 1000
  const end = start + Number(values.seconds) * 1000
  let count = 0
  const loops = writers.map(async (write, i) => {
    for (let n = 0; performance.now() < end; n++) {
      if (performance.now() >= start) count++
      await write(`key:${i}:${n % 100}`)
    }
  })
  await Promise.all(loops)
  return Math.round(count / Number(values.seconds))
}

/** @param {'none' | 'all'} keep */
async function measureOpenTransaction(keep) {
  const cluster = await startCluster(1)
  const store = cluster.nodes[0].store({ name: keep, engine: postgres(server.url), keep })
  let next = 0
  const cpuPerPut = async (/** @type {number} */ puts) => {
    const before = processTreeCpuUs(server.pid)
    for (let i = 0; i < puts; i++) await store.put(`key:${next++}`, VALUE)
    return (processTreeCpuUs(server.pid) - before) / puts
  }

  await cpuPerPut(MEASURED_PUTS / 2)
  const before = await cpuPerPut(MEASURED_PUTS)
  const sql = connect(server.url, { max: 1 })
  await sql.unsafe('begin isolation level repeatable read; select 1')
  await cpuPerPut(Number(values.puts))
  const after = await cpuPerPut(MEASURED_PUTS)
  await Promise.all([sql.end(), cluster.close()])

  const times = `${after.toFixed(0)} µs per put behind an open transaction, ${before.toFixed(0)} µs without`
  console.log(`keep: '${keep}': ${times}, ${(after / before).toFixed(2)}× (target: at most 1.3×)`)
}
