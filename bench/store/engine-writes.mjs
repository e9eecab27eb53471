/**
 * `node bench/store/engine-writes.mjs [--writes 3000] [--rounds 9]`: a node's CPU time per write, against the last release.
 * Needs both servers, `scripts/released-setup.sh`, and `npm run build` in the root.
 *
 * Each build runs two nodes in this process, which write ten values at a time. The server's CPU time is left out. The
 * builds take turns in going first, and each figure is the median of the rounds' ratios.
 */
import { createRequire } from 'node:module'
import { parseArgs } from 'node:util'
import { startPostgres, startRedis } from '../harness/servers.mjs'
import { median } from '../harness/statistics.mjs'
import { released } from '../participants/nodes.mjs'

/** @typedef {import('../../dist/store/index.js').Store} Store */
/** @typedef {(store: Store, n: number) => Promise<unknown>} Write */

const CONCURRENCY = 10
const KEYS = 1000
const WARM_UP_ROUNDS = 3
const VALUE = 'x'.repeat(200)
/** @type {Record<string, Write>} */
const WRITES = {
  put: (store, n) => store.put(`key:${n % KEYS}`, VALUE),
  increment: (store, n) => store.increment(`counter:${n % KEYS}`),
}

const { values } = parseArgs({
  options: { writes: { type: 'string', default: '3000' }, rounds: { type: 'string', default: '9' } },
})

await compare('memory', undefined, 'all')
for (const [name, start] of Object.entries({ postgres: startPostgres, redis: startRedis })) {
  const server = await start()
  try {
    await compare(name, server.url, 'all')
    await compare(name, server.url, 'none')
  } finally {
    await server.stop()
  }
}

/** @param {string} engine @param {string | undefined} url @param {'all' | 'none'} keep */
async function compare(engine, url, keep) {
  /** @param {string} name @param {string | URL} build */
  async function open(name, build) {
    /** @type {typeof import('../../dist/testing/index.js')} */
    const { startCluster } = createRequire(build)('./testing/index.js')
    const cluster = await startCluster(2, url === undefined ? {} : { stores: url })
    const stores = cluster.nodes.map((node) => node.store({ name: `${name}-${keep}`, keep }))
    await Promise.all(stores.map((store) => store.ready({ nodes: 1, timeout: 60_000 })))
    return { cluster, stores, cpuUs: 0 }
  }
  const today = await open('today', new URL('../../dist/index.js', import.meta.url))
  const last = await open('last', released)

  for (const [kind, write] of Object.entries(WRITES)) {
    const ratios = /** @type {number[]} */ ([])
    for (let round = -WARM_UP_ROUNDS; round < Number(values.rounds); round++) {
      for (const build of round % 2 === 0 ? [today, last] : [last, today]) build.cpuUs = await run(build.stores, write)
      if (round >= 0) ratios.push(today.cpuUs / last.cpuUs)
    }
    const range = `${Math.min(...ratios).toFixed(2)} to ${Math.max(...ratios).toFixed(2)}`
    console.log(`${engine}, keep: ${keep}, ${kind}: ${median(ratios).toFixed(2)}× of the last release (${range})`)
  }
  await Promise.all([today.cluster.close(), last.cluster.close()])
}

/** Returns the CPU time of one round in microseconds. @param {Store[]} stores @param {Write} write */
async function run(stores, write) {
  const before = process.cpuUsage()
  let count = 0

  /** @param {Store} store */
  const writeAll = async (store) => {
    while (count < Number(values.writes)) await write(store, count++)
  }
  await Promise.all(stores.flatMap((store) => Array.from({ length: CONCURRENCY }, () => writeAll(store))))
  const { user, system } = process.cpuUsage(before)
  return user + system
}
