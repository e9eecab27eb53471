/**
 * `node bench/store/default-writes.mjs [--server postgres|redis] [--rounds 9] [--ms 200]`: what a write costs with the
 * default `keep: 'all'` on PostgreSQL and Redis, against a plain client and the last release. Takes about three minutes.
 * Needs Linux, both servers, `scripts/released-setup.sh`, and `npm run build` in the root.
 *
 * Each build has three nodes in separate processes, one of which writes values of 200 bytes. CPU time is the sum over
 * those processes and the server, whose commits are synced to disk. A distant server is behind a proxy that adds about
 * 3 ms to each round trip. The sides take turns, and each figure is the median of the rounds or of their ratios.
 */
import { once } from 'node:events'
import { createRequire } from 'node:module'
import { connect, createServer } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { parseArgs } from 'node:util'
import { answerParent, startChild } from '../harness/children.mjs'
import { processTreeCpuUs, startPostgres, startRedis } from '../harness/servers.mjs'
import { median } from '../harness/statistics.mjs'
import { released } from '../participants/nodes.mjs'

/** @typedef {'postgres' | 'redis'} Engine */
/** @typedef {{ put(key: string, value: [number, string]): Promise<unknown>, lock?(name: string, work: () => void): Promise<unknown> }} Target */
/** @typedef {{ engine: Engine, url: string, side: string, index: number, stores: number }} Setup */
/** @typedef {{ cpu: number, time: number, arrival: number }} Sample CPU in µs per write, and the others in ms */
/**
 * @typedef {object} Row
 * @property {string} title
 * @property {keyof Sample} metric
 * @property {number} [writers] independent loops on each store
 * @property {number} [atOnce] writes that each loop awaits together
 * @property {number} [stores]
 * @property {boolean} [isDistant]
 * @property {boolean} [isPaced] whether the other nodes get time to finish each write
 * @property {boolean} [isLock]
 * @property {Partial<Record<Engine, number>>} [targets] the highest ratio to the last release
 */

const KEYS = 200
const PADDING = 'x'.repeat(200)
const WARM_UP_ROUNDS = 5
const PACE_MS = 10
/** Timers count whole milliseconds, so the two directions differ. */
const [REQUEST_DELAY_MS, REPLY_DELAY_MS] = [1, 2]
const BUILDS = { today: fileURLToPath(new URL('../../dist/index.js', import.meta.url)), released }
const SERVERS = { postgres: startPostgres, redis: startRedis }

const DISTANT = { metric: /** @type {const} */ ('time'), isDistant: true, isPaced: true }
const ONE_TRIP = { postgres: 0.7, redis: 0.6 }
/** These rows must not get worse, within noise. */
const NO_SLOWER = { postgres: 1.1, redis: 1.1 }
/** @type {Row[]} */
const ROWS = [
  { title: 'CPU per put, one at a time', metric: 'cpu' },
  { title: 'CPU per put, ten independent writers', metric: 'cpu', writers: 10, targets: { postgres: 0.7 } },
  { title: 'CPU per put, ten awaited together', metric: 'cpu', atOnce: 10 },
  { title: 'A put at 3 ms', ...DISTANT, targets: ONE_TRIP },
  { title: 'Ten puts at once at 3 ms', ...DISTANT, atOnce: 10 },
  { title: 'A lock and its release at 3 ms', ...DISTANT, isLock: true, targets: ONE_TRIP },
  { title: 'Until another node sees a put at 3 ms', ...DISTANT, metric: 'arrival', targets: NO_SLOWER },
  { title: 'A put to each of six busy stores', metric: 'time', stores: 6, targets: NO_SLOWER },
  { title: 'The same at 3 ms', metric: 'time', stores: 6, isDistant: true, targets: NO_SLOWER },
]

/** All processes share this clock. */
const nowMs = () => Number(process.hrtime.bigint()) / 1e6

const { values } = parseArgs({
  options: {
    server: { type: 'string', multiple: true, default: Object.keys(SERVERS) },
    rounds: { type: 'string', default: '9' },
    ms: { type: 'string', default: '200' },
    child: { type: 'string' },
  },
})

if (values.child === undefined) for (const engine of values.server) await measure(/** @type {Engine} */ (engine))
else await serve(JSON.parse(values.child))

/** @param {Engine} engine */
async function measure(engine) {
  const server = await SERVERS[engine]()
  const proxy = await startDelayingProxy(server.url)
  console.log(`\n| ${engine} | Tsunagi | Plain write | Against plain | Against the last release (range) | Target |`)
  console.log('|---|--:|--:|--:|--:|---|')

  /** @type {Awaited<ReturnType<typeof startSides>>} */
  let sides = []
  const stopSides = () => Promise.all(sides.flatMap(({ children }) => children.map((child) => child.stop())))
  for (const [i, row] of ROWS.entries()) {
    if (i === 0 || row.isDistant !== ROWS[i - 1]?.isDistant || row.stores !== ROWS[i - 1]?.stores) {
      await stopSides()
      sides = await startSides({ engine, url: row.isDistant ? proxy.url : server.url, stores: row.stores ?? 1 })
    }

    const hasPlain = !row.isLock && row.metric !== 'arrival' && row.stores === undefined
    const turns = sides.filter(({ side }) => hasPlain || side !== 'plain')
    /** @type {Record<string, number[]>} */
    const samples = { today: [], released: [], plain: [] }
    for (let round = -WARM_UP_ROUNDS; round < Number(values.rounds); round++) {
      for (const { side, children } of turns.reverse()) {
        const sample = await runRound(children, server.pid, i)
        if (round >= 0) samples[side]?.push(sample[row.metric])
      }
    }
    report(engine, row, samples)
  }

  await stopSides()
  proxy.close()
  await server.stop()
}

/** The first child of a side writes. @param {Omit<Setup, 'side' | 'index'>} setup */
async function startSides(setup) {
  const sides = []
  for (const side of [...Object.keys(BUILDS), 'plain']) {
    const start = (/** @type {number} */ index) => startChild(import.meta.url, { ...setup, side, index, ms: values.ms })
    sides.push({ side, children: await Promise.all((side === 'plain' ? [0] : [0, 1, 2]).map(start)) })
  }
  return sides
}

/**
 * @param {Awaited<ReturnType<typeof startChild>>[]} children
 * @param {number} serverPid
 * @param {number} row
 * @returns {Promise<Sample>}
 */
async function runRound(children, serverPid, row) {
  const [writer, reader] = children
  const totalCpuUs = async () =>
    (await Promise.all(children.map((ask) => ask('cpu')))).reduce((a, b) => a + b, processTreeCpuUs(serverPid))

  const before = await totalCpuUs()
  const writes = Number(await writer?.('run', row))
  await sleep(PACE_MS)
  const cpu = ((await totalCpuUs()) - before) / writes
  return { cpu, time: Number(await writer?.('takeTime')), arrival: Number(await reader?.('takeTime')) }
}

/** @param {Engine} engine @param {Row} row @param {Record<string, number[]>} samples */
function report(engine, { title, metric, targets }, { today = [], released = [], plain = [] }) {
  const amount = (/** @type {number[]} */ list) =>
    metric === 'cpu' ? `${median(list).toFixed(0)} µs` : `${median(list).toFixed(1)} ms`
  const ratiosTo = (/** @type {number[]} */ list) => today.map((it, i) => it / Number(list[i]))

  const [ratios, target] = [ratiosTo(released), targets?.[engine]]
  const cells = [
    title,
    amount(today),
    ...(plain.length > 0 ? [amount(plain), `${median(ratiosTo(plain)).toFixed(1)}×`] : ['', '']),
    `${median(ratios).toFixed(2)}× (${Math.min(...ratios).toFixed(2)} to ${Math.max(...ratios).toFixed(2)})`,
    target === undefined ? '' : `at most ${target}×: ${median(ratios) <= target ? 'met' : 'MISSED'}`,
  ]
  console.log(`| ${cells.join(' | ')} |`)
}

/** @param {string} target */
async function startDelayingProxy(target) {
  const url = new URL(target)
  const port = Number(url.port)
  /** @param {import('node:net').Socket} from @param {import('node:net').Socket} to @param {number} ms */
  const forward = (from, to, ms) =>
    from
      .on('data', (data) => setTimeout(() => to.write(data), ms))
      .on('close', () => setTimeout(() => to.destroy(), ms))
      .on('error', () => {})

  const listener = createServer({ noDelay: true }, (client) => {
    const server = connect({ host: '127.0.0.1', port, noDelay: true })
    forward(client, server, REQUEST_DELAY_MS)
    forward(server, client, REPLY_DELAY_MS)
  })
  await once(listener.listen(0, '127.0.0.1'), 'listening')
  url.port = `${/** @type {import('node:net').AddressInfo} */ (listener.address()).port}`
  return { url: url.href, close: () => listener.close() }
}

/** Runs one node, or the plain client. @param {Setup & { ms: string }} setup */
async function serve(setup) {
  /** How long the writes took or, on a node that does not write, how long they took to arrive. */
  const times = /** @type {number[]} */ ([])
  const targets = setup.side === 'plain' ? [await openClient(setup)] : await openStores(setup, times)
  let writes = 0

  /** @param {Target} target @param {Row} row @param {number} until */
  async function keepWriting(target, { atOnce = 1, isLock, isPaced }, until) {
    while (nowMs() < until) {
      if (isPaced) await sleep(PACE_MS)
      const startedAt = nowMs()
      const write = (/** @type {string} */ key) =>
        isLock ? target.lock?.(key, () => {}) : target.put(key, [startedAt, PADDING])
      await Promise.all(Array.from({ length: atOnce }, () => write(`key:${writes++ % KEYS}`)))
      times.push(nowMs() - startedAt)
    }
  }

  answerParent({
    async run(index) {
      const row = /** @type {Row} */ (ROWS[index])
      const [before, until] = [writes, nowMs() + Number(setup.ms)]
      const loops = targets.flatMap((target) => Array.from({ length: row.writers ?? 1 }, () => target))
      await Promise.all(loops.map((target) => keepWriting(target, row, until)))
      return writes - before
    },
    cpu: () => Object.values(process.cpuUsage()).reduce((a, b) => a + b),
    takeTime: () => median(times.splice(0)),
  })
}

/** @param {Setup} setup @param {number[]} arrivals @returns {Promise<Target[]>} */
async function openStores({ url, side, index, stores: count }, arrivals) {
  /** @type {typeof import('../../dist/index.js')} */
  const { silentLogger, startNode } = createRequire(BUILDS[/** @type {keyof typeof BUILDS} */ (side)])('./index.js')
  const network = { cookie: 'bench', epmd: /** @type {const} */ (false), listen: { host: '127.0.0.1', port: 0 } }
  const node = await startNode({ name: `n${process.pid}@127.0.0.1`, ...network, stores: url, logger: silentLogger })

  // Stores of their own keep the sessions of earlier processes out of the measurement.
  const name = `${side}-${new URL(url).port}-${count}`
  const stores = Array.from({ length: count }, (_, i) => node.store({ name: `${name}-${i}` }))
  for (const store of stores) {
    await store.ready({ nodes: 2, timeout: 60_000 })
    if (index !== 1) continue
    store.on('change', ({ key }) => {
      const value = store.peek(key)
      if (Array.isArray(value)) arrivals.push(nowMs() - Number(value[0]))
    })
  }
  return stores
}

/** Loads the same copy of a client as the engine does. @param {Setup} setup @returns {Promise<Target>} */
async function openClient({ engine, url }) {
  const requireClient = createRequire(BUILDS.today)
  if (engine === 'redis') {
    const client = new (requireClient('ioredis'))(url)
    return { put: (key) => client.set(key, PADDING) }
  }

  const sql = requireClient('postgres').default(url, { onnotice() {} })
  await sql`create table if not exists plain (key text primary key, value text)`
  return {
    put: (key) =>
      sql`insert into plain values (${key}, ${PADDING}) on conflict (key) do update set value = excluded.value`,
  }
}
