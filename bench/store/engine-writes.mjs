/**
 * `node bench/store/engine-writes.mjs [--engine memory|postgres|redis] [--writes 3000] [--rounds 9]`: the time and the CPU
 * time of a write, against the last release. Needs Linux, both servers, `scripts/released-setup.sh`, and `npm run build` in
 * the root.
 *
 * Each build runs two nodes in this process. CPU time includes the server's. The builds take turns in going first, and each
 * figure is the median of the rounds' ratios.
 */
import { createRequire } from 'node:module'
import { parseArgs } from 'node:util'
import { processTreeCpuUs, startPostgres, startRedis } from '../harness/servers.mjs'
import { median } from '../harness/statistics.mjs'
import { released } from '../participants/nodes.mjs'

/** @typedef {import('../../dist/store/index.js').Store} Store */
/** @typedef {import('../harness/servers.mjs').Server} Server */
/** @typedef {(store: Store, n: number) => Promise<unknown>} Write */
/** @typedef {{ write: Write, writers: (stores: Store[][]) => Store[] }} Workload */

const STORES = 6
const KEYS = 1000
const WARM_UP_ROUNDS = 3
const VALUE = 'x'.repeat(200)

/** @type {Write} */
const put = (store, n) => store.put(`key:${n % KEYS}`, VALUE)
/** @type {Workload['writers']} */
const tenOnEachNode = (stores) => stores.flatMap((ofNode) => new Array(10).fill(ofNode[0]))
/** @type {Record<string, Workload>} */
const WORKLOADS = {
  'put, one at a time': { write: put, writers: ([first = []]) => first.slice(0, 1) },
  'put, one in each of six stores': { write: put, writers: ([first = []]) => first },
  'put, ten on each node': { write: put, writers: tenOnEachNode },
  'increment, ten on each node': {
    write: (store, n) => store.increment(`counter:${n % KEYS}`),
    writers: tenOnEachNode,
  },
}

const { values } = parseArgs({
  options: {
    engine: { type: 'string' },
    writes: { type: 'string', default: '3000' },
    rounds: { type: 'string', default: '9' },
  },
})

if ((values.engine ?? 'memory') === 'memory') await compare('memory', undefined, 'all')
for (const [name, start] of Object.entries({ postgres: startPostgres, redis: startRedis })) {
  if ((values.engine ?? name) !== name) continue
  const server = await start()
  try {
    await compare(name, server, 'all')
    await compare(name, server, 'none')
  } finally {
    await server.stop()
  }
}

/** @param {string} engine @param {Server | undefined} server @param {'all' | 'none'} keep */
async function compare(engine, server, keep) {
  /** @param {string} name @param {string | URL} build */
  async function open(name, build) {
    /** @type {typeof import('../../dist/testing/index.js')} */
    const { startCluster } = createRequire(build)('./testing/index.js')
    const cluster = await startCluster(2, server === undefined ? {} : { stores: server.url })
    const stores = cluster.nodes.map((node) =>
      Array.from({ length: STORES }, (_, i) => node.store({ name: `${name}-${keep}-${i}`, keep })),
    )
    await Promise.all(stores.flat().map((store) => store.ready({ nodes: 1, timeout: 60_000 })))
    return { cluster, stores, cost: { ms: 0, cpuUs: 0 } }
  }
  const today = await open('today', new URL('../../dist/index.js', import.meta.url))
  const last = await open('last', released)

  for (const [kind, { write, writers }] of Object.entries(WORKLOADS)) {
    const [times, cpuTimes] = /** @type {[number[], number[]]} */ ([[], []])
    for (let round = -WARM_UP_ROUNDS; round < Number(values.rounds); round++) {
      for (const build of round % 2 === 0 ? [today, last] : [last, today]) {
        build.cost = await run(writers(build.stores), write, server)
      }
      if (round < 0) continue
      times.push(today.cost.ms / last.cost.ms)
      cpuTimes.push(today.cost.cpuUs / last.cost.cpuUs)
    }
    console.log(
      `${engine}, keep: ${keep}, ${kind}: time ${describe(times)}, CPU ${describe(cpuTimes)} of the last release`,
    )
  }
  await Promise.all([today.cluster.close(), last.cluster.close()])
}

/** Measures one round. @param {Store[]} writers @param {Write} write @param {Server | undefined} server */
async function run(writers, write, server) {
  const cpuUs = () => {
    const { user, system } = process.cpuUsage()
    return user + system + (server === undefined ? 0 : processTreeCpuUs(server.pid))
  }
  const [cpuBefore, startedAt] = [cpuUs(), performance.now()]
  let count = 0

  /** @param {Store} store */
  const writeAll = async (store) => {
    while (count < Number(values.writes)) await write(store, count++)
  }
  await Promise.all(writers.map(writeAll))
  return { ms: performance.now() - startedAt, cpuUs: cpuUs() - cpuBefore }
}

/** @param {number[]} ratios */
function describe(ratios) {
  return `${median(ratios).toFixed(2)}× (${Math.min(...ratios).toFixed(2)} to ${Math.max(...ratios).toFixed(2)})`
}
