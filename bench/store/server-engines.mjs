/**
 * `node bench/store/server-engines.mjs [--server postgres|redis] [--writes 10000] [--rounds 3] [--sessions 1000000]`: the cost of
 * `keep: 'none'` on PostgreSQL and Redis, with its targets. Needs Linux, both servers, and `npm run build` in the root.
 *
 * 4 or 32 connected nodes in one process write values of 200 bytes, each node one or ten at a time. The baseline is the
 * same number of plain clients. CPU time is the sum over this process and the server, whose commits are synced to disk.
 * Each figure is the median of the rounds, which alternate between the variants.
 */
import { execFileSync } from 'node:child_process'
import { createRequire } from 'node:module'
import { fileURLToPath } from 'node:url'
import { parseArgs } from 'node:util'
import { postgres } from '../../dist/engines/database/postgres/index.js'
import { redis } from '../../dist/engines/database/redis/index.js'
import { startCluster } from '../../dist/testing/index.js'
import { processTreeCpuUs, startPostgres, startRedis } from '../harness/servers.mjs'
import { median } from '../harness/statistics.mjs'

const MAX_CPU_RATIO = 2
const MAX_EXTRA_MB = 20
const KEYS = 10_000
const VALUE = 'x'.repeat(200)

/** @typedef {(key: string) => Promise<unknown>} Write */
/** @typedef {import('../harness/servers.mjs').Server} Server */

/** Loads the same copy of a client as the engine does. */
const requireClient = createRequire(new URL('../../dist/', import.meta.url))

const KINDS = {
  postgres: {
    baseline: 'upsert',
    engine: postgres,
    start: startPostgres,
    /** @param {string} url */
    async connect(url) {
      const sql = requireClient('postgres').default(url, { max: 1, onnotice() {} })
      await sql`create table if not exists plain (key text primary key, value text)`
      /** @type {Write} */
      const write = (key) =>
        sql`insert into plain values (${key}, ${VALUE}) on conflict (key) do update set value = excluded.value`
      return { write, close: () => sql.end() }
    },
  },
  redis: {
    baseline: 'SET',
    engine: redis,
    start: startRedis,
    /** @param {string} url */
    async connect(url) {
      const client = new (requireClient('ioredis'))(url)
      /** @type {Write} */
      const write = (key) => client.set(key, VALUE)
      return { write, close: () => client.quit() }
    },
  },
}

const { values } = parseArgs({
  options: {
    server: { type: 'string', multiple: true, default: Object.keys(KINDS) },
    writes: { type: 'string', default: '10000' },
    rounds: { type: 'string', default: '3' },
    sessions: { type: 'string', default: '1000000' },
    'memory-of': { type: 'string' },
  },
})

for (const name of /** @type {(keyof typeof KINDS)[]} */ (values.server)) {
  if (values['memory-of'] !== undefined) await printMemory(name, values['memory-of'])
  else await measure(name)
}

/** @param {keyof typeof KINDS} name */
async function measure(name) {
  const server = await KINDS[name].start()
  try {
    for (const nodes of [4, 32]) await measurePuts(name, server, nodes)
    if (Number(values.sessions) > 0) await measureMemory(name, server, Number(values.sessions))
  } finally {
    await server.stop()
  }
}

/** @param {keyof typeof KINDS} name @param {Server} server @param {number} nodes */
async function measurePuts(name, server, nodes) {
  const { baseline, connect, engine } = KINDS[name]
  const cluster = await startCluster(nodes)
  const stores = cluster.nodes.map((node) => node.store({ engine: engine(server.url), keep: 'none' }))
  await Promise.all(stores.map((store) => store.ready({ timeout: 60_000 })))
  const clients = []
  for (let i = 0; i < nodes; i++) clients.push(await connect(server.url))

  const puts = stores.map((store) => /** @type {Write} */ (key) => store.put(key, VALUE))
  const plain = clients.map(({ write }) => write)
  for (const writers of [puts, plain]) await cpuPerWrite(server, writers, 1)

  for (const concurrency of [1, 10]) {
    const [own, other] = /** @type {[number[], number[]]} */ ([[], []])
    for (let round = 0; round < Number(values.rounds); round++) {
      own.push(await cpuPerWrite(server, puts, concurrency))
      other.push(await cpuPerWrite(server, plain, concurrency))
    }
    const ratio = median(own) / median(other)
    const times = `put ${median(own).toFixed(0)} µs, ${baseline} ${median(other).toFixed(0)} µs`
    report(
      `${name}, ${nodes} nodes, ${concurrency} at a time: ${times}, ${ratio.toFixed(2)}×`,
      ratio,
      MAX_CPU_RATIO,
      '×',
    )
  }

  await Promise.all([cluster.close(), ...clients.map(({ close }) => close())])
}

/** Returns the CPU time per write in microseconds. @param {Server} server @param {Write[]} writers @param {number} concurrency */
async function cpuPerWrite(server, writers, concurrency) {
  const cpuUs = () => process.cpuUsage().user + process.cpuUsage().system + processTreeCpuUs(server.pid)
  const before = cpuUs()
  let count = 0

  /** @param {Write} write */
  const run = async (write) => {
    while (count < Number(values.writes)) await write(`key:${count++ % KEYS}`)
  }
  await Promise.all(writers.flatMap((write) => Array.from({ length: concurrency }, () => run(write))))
  return (cpuUs() - before) / count
}

/** @param {keyof typeof KINDS} name @param {Server} server @param {number} sessions */
async function measureMemory(name, server, sessions) {
  const args = ['--expose-gc', fileURLToPath(import.meta.url), '--server', name, '--memory-of', server.url]
  const residentMb = () => Number(execFileSync(process.execPath, args, { encoding: 'utf8' }))
  const empty = residentMb()

  const cluster = await startCluster(1)
  const store = cluster.nodes[0].store({ name: 'sessions', engine: KINDS[name].engine(server.url), keep: 'none' })
  for (let first = 0; first < sessions; first += 1000) {
    const entries = Array.from({ length: 1000 }, (_, i) => /** @type {const} */ ([`session:${first + i}`, VALUE]))
    await store.putMany(entries, { ttl: 3_600_000, timeout: 60_000 })
  }
  await cluster.close()

  const full = residentMb()
  const sizes = `${full.toFixed(0)} MB per process, ${empty.toFixed(0)} MB with an empty store`
  report(`${name}, ${sessions} sessions: ${sizes}`, full - empty, MAX_EXTRA_MB, ' MB more')
}

/** Prints the memory of a process that has served some sessions. @param {keyof typeof KINDS} name @param {string} url */
async function printMemory(name, url) {
  const cluster = await startCluster(1)
  const store = cluster.nodes[0].store({ name: 'sessions', engine: KINDS[name].engine(url), keep: 'none' })
  // The work must not depend on the store's contents, because allocation alone grows the young generation.
  for (let first = 0; first < KEYS; first += 20) {
    const keys = Array.from({ length: 20 }, (_, i) => `visitor:${first + i}`)
    await store.putMany(keys.map((key) => [key, VALUE]))
    await store.getMany(keys)
    await store.deleteMany(keys)
  }
  globalThis.gc?.()
  console.log(process.memoryUsage().rss / 1e6)
  await cluster.close()
}

/** @param {string} line @param {number} value @param {number} target @param {string} unit */
function report(line, value, target, unit) {
  console.log(`${line} (target: at most ${target}${unit}, ${value <= target ? 'met' : 'MISSED'})`)
}
