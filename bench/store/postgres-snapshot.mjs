/**
 * `node bench/store/postgres-snapshot.mjs [--writes 500000] [--rounds 7] [--released]`: what heartbeats cost while another program
 * holds a snapshot, and what a put costs compared with the last release. Needs Linux, PostgreSQL with
 * `pg_stat_statements`, `npm run build` in the root, and `scripts/released-setup.sh`. A size of 0 skips that workload.
 *
 * Three nodes in one process each hold a lock, with the default lease. One of them writes new keys with a TTL of a
 * second, in batches of 500, and keeps all values, so each write leaves a dead row in both the entries and the change
 * log. Times are the server's, from `pg_stat_statements`, and are the median of several windows. `--released` runs this
 * workload on the last release instead.
 *
 * Puts are sequential, and the builds take turns in separate databases. CPU time includes heartbeats and cleanups.
 */
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { processTreeCpuUs, startPostgres } from '../harness/servers.mjs'

const BATCH = 500
const WINDOWS = 5
const WINDOW_MS = 2000
const PUTS_PER_ROUND = 2000
const VALUE = 'x'.repeat(200)
const PATIENT = { timeout: 120_000 }

const { values } = parseArgs({
  options: {
    writes: { type: 'string', default: '500000' },
    rounds: { type: 'string', default: '7' },
    released: { type: 'boolean', default: false },
  },
})
const today = createRequire(new URL('../../package.json', import.meta.url))
const released = createRequire(join(process.env.TSUNAGI_RELEASED_DIR ?? '/var/cache/tsunagi-released', 'package.json'))
const connect = today('postgres').default

const server = await startPostgres()
const sql = connect(server.url, { max: 1 })
try {
  await sql`alter system set shared_preload_libraries = pg_stat_statements`
  await server.restart()
  await sql`create extension pg_stat_statements`
  if (Number(values.writes) > 0) await measureHeartbeats(values.released ? released : today)
  if (Number(values.rounds) > 0) for (const keep of ['none', 'all']) await comparePuts(keep)
} finally {
  await sql.end()
  await server.stop()
}

/** Opens a store in a new database, on one node for each `keep`. @param {NodeJS.Require} build @param {string[]} keeps */
async function open(build, keeps) {
  const database = `bench_${process.hrtime.bigint()}`
  await sql`create database ${sql(database)}`
  const url = server.url.replace(/postgres$/, database)
  const { startCluster } = await import(build.resolve('tsunagi/testing'))
  const { postgres } = await import(build.resolve('tsunagi/store/postgres'))
  const cluster = await startCluster(keeps.length)
  const stores = keeps.map((keep, i) => cluster.nodes[i].store({ engine: postgres(url), keep }))
  await Promise.all(stores.map((store) => store.ready(PATIENT)))
  return { cluster, stores, url }
}

/** @param {NodeJS.Require} build */
async function measureHeartbeats(build) {
  const { cluster, stores, url } = await open(build, ['all', 'none', 'none'])
  const locks = await Promise.all(stores.map((store, i) => store.lock(`job:${i}`)))
  const idle = await sampleStatements()

  const report = connect(url, { max: 1 })
  await report.unsafe('begin isolation level repeatable read; select 1')
  for (let written = 0; written < Number(values.writes); written += BATCH) {
    const entries = Array.from({ length: BATCH }, (_, i) => [`session:${written + i}`, VALUE])
    await stores[0].putMany(entries, { ttl: 1000, ...PATIENT })
  }
  while ((await countValues(url)) > 0) await sleep(2000)
  const after = await sampleStatements()
  const lost = locks.filter(({ signal }) => signal.aborted).length
  await Promise.all([report.end(), cluster.close()])

  console.log(
    `After ${values.writes} writes behind an open snapshot, ${lost} of ${locks.length} locks were lost (target: 0)`,
  )
  for (const [name, { ms, pages }] of after) {
    const before = idle.get(name) ?? { ms, pages }
    const ratio = `${(ms / before.ms).toFixed(2)}×${name === 'heartbeat' ? ' (target: at most 2×)' : ''}`
    const cost = `${ms.toFixed(2)} ms and ${pages.toFixed(0)} pages`
    console.log(`a ${name}: ${cost}, idle ${before.ms.toFixed(2)} ms and ${before.pages.toFixed(0)} pages, ${ratio}`)
  }
}

/** Counts the values that have not been removed yet. @param {string} url */
async function countValues(url) {
  const probe = connect(url, { max: 1 })
  const [{ count }] = await probe`select count(*)::integer from tsunagi.tsunagi_entries where expires_at is not null`
  await probe.end()
  return count
}

/** Returns the cost of one heartbeat and, if the build has them, one cleanup. */
async function sampleStatements() {
  /** @type {{ name: string, ms: number, pages: string }[]} */
  const rows = []
  for (let i = 0; i < WINDOWS; i++) {
    await sql`select pg_stat_statements_reset()`
    await sleep(WINDOW_MS)
    rows.push(
      ...(await sql`select substring(query from 'tsunagi_(heartbeat|cleanup)') as name, sum(total_exec_time) / sum(calls) as ms,
        sum(shared_blks_hit + shared_blks_read) / sum(calls) as pages from pg_stat_statements where calls > 0 group by 1`),
    )
  }
  return new Map(
    ['heartbeat', 'cleanup'].flatMap((name) => {
      const own = rows.filter((row) => row.name === name)
      const cost = { ms: median(own.map(({ ms }) => ms)), pages: median(own.map(({ pages }) => Number(pages))) }
      return own.length === 0 ? [] : [[name, cost]]
    }),
  )
}

/** @param {string} keep */
async function comparePuts(keep) {
  /** @type {Record<string, number>[][]} */
  const samples = [[], []]
  for (let round = 0; round < Number(values.rounds); round++) {
    for (const i of round % 2 === 0 ? [0, 1] : [1, 0])
      samples[i]?.push(await measurePuts(i === 0 ? today : released, keep))
  }
  for (const unit of ['µs on the server', 'µs in the node', 'statements']) {
    const [now = 0, before = 0] = samples.map((rounds) => median(rounds.map((sample) => sample[unit] ?? 0)))
    const ratio = `${(now / before).toFixed(2)}× (target: at most 1×)`
    console.log(
      `a put with keep: '${keep}': ${now.toPrecision(4)} ${unit}, released ${before.toPrecision(4)}, ${ratio}`,
    )
  }
}

/** @param {NodeJS.Require} build @param {string} keep */
async function measurePuts(build, keep) {
  const { cluster, stores } = await open(build, [keep])
  const put = async (/** @type {number} */ count) => {
    for (let i = 0; i < count; i++) await stores[0].put(`key:${i}`, VALUE)
  }
  await put(PUTS_PER_ROUND / 4)

  await sql`select pg_stat_statements_reset()`
  const [serverUs, nodeUsage] = [processTreeCpuUs(server.pid), process.cpuUsage()]
  await put(PUTS_PER_ROUND)
  const { user, system } = process.cpuUsage(nodeUsage)
  const used = processTreeCpuUs(server.pid) - serverUs
  const [{ calls }] = await sql`select sum(calls)::integer as calls from pg_stat_statements`
  await cluster.close()
  return {
    'µs on the server': used / PUTS_PER_ROUND,
    'µs in the node': (user + system) / PUTS_PER_ROUND,
    statements: calls / PUTS_PER_ROUND,
  }
}

/** @param {number[]} numbers */
function median(numbers) {
  return numbers.toSorted((a, b) => a - b)[Math.floor(numbers.length / 2)] ?? Number.NaN
}
