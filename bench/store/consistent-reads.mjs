/**
 * `node bench/store/consistent-reads.mjs [--seconds 2] [--rounds 3]`: the cost of consistent reads for sessions and Keyv,
 * compared with local reads, Redis and the last release. Needs `npm run build` in the root and `npm ci` here first, and
 * `scripts/released-setup.sh` for the last column.
 *
 * One of four processes reads a value of 200 bytes through Keyv, alone or 20 at a time. CPU time is the sum over all
 * processes, including `redis-server`. Each figure is the median of the rounds, which alternate between the variants.
 */
import { fork, spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { fileURLToPath, pathToFileURL } from 'node:url'
import { parseArgs } from 'node:util'
import KeyvRedis from '@keyv/redis'
import { Redis } from 'ioredis'
import { Keyv } from 'keyv'
import { freePort } from '../harness/stage.mjs'
import { median } from '../harness/statistics.mjs'
import { inMemory } from '../harness/stores.mjs'
import { released } from '../participants/nodes.mjs'

const NAMES = ['loader', 'follower', 'other', 'non-member'].map((name) => `${name}@127.0.0.1`)
const CONCURRENCIES = [1, 20]
/** The entry points of this build and of the last release. Each has its own cluster. */
const BUILDS = [new URL('../../dist/index.js', import.meta.url).href]
if (existsSync(released)) BUILDS.push(pathToFileURL(released).href)
/**
 * The label, the index of the reading process, the cache that it reads, and the last release's cache to compare with.
 *
 * @type {[string, number, string, string?][]}
 */
const VARIANTS = [
  ['Redis', 1, 'redis'],
  ['consistent, on a follower', 1, 'consistent', 'consistent'],
  ['consistent, on the loader', 0, 'consistent', 'consistent'],
  ['consistent with members, on a follower', 1, 'members', 'members'],
  ['consistent with members, on the loader', 0, 'members', 'members'],
  ['consistent with members, on a non-member', 3, 'members', 'members'],
  ['local (`consistent: false`)', 1, 'local'],
]

/** @typedef {{ cache: string, concurrency: number, ms: number }} Task */
/** @typedef {{ reads: number, p50: number, p99: number }} Result */

const { values } = parseArgs({
  options: {
    seconds: { type: 'string', default: '2' },
    rounds: { type: 'string', default: '3' },
    child: { type: 'string' },
  },
})
if (values.child === undefined) await measure(1000 * Number(values.seconds), Number(values.rounds))
else await serve(JSON.parse(values.child))

/** @param {{ build: string, name: string, epmdPort: number, redisPort: number }} setup */
async function serve({ build, name, epmdPort, redisPort }) {
  process.on('disconnect', () => process.exit())
  /** @type {typeof import('../../dist/index.js')} */
  const { startNode } = await import(build)
  /** @type {typeof import('../../dist/adapters/keyv.js')} */
  const { KeyvTsunagi } = await import(new URL('adapters/keyv.js', build).href)
  const members = NAMES.slice(0, 3)
  const connectTo = NAMES.filter((other) => other !== name)
  const node = await startNode({ name, cookie: 'bench', epmd: { port: epmdPort }, connectTo, ...inMemory(build) })
  /** @param {string} name @param {object} options */
  const keyv = (name, options = {}) =>
    new Keyv({ store: new KeyvTsunagi(node, { name, loader: NAMES.slice(0, 1), ...options }) })
  /** @type {Record<string, Keyv>} */
  const caches = {
    redis: new Keyv({ store: new KeyvRedis(`redis://127.0.0.1:${redisPort}`) }),
    consistent: keyv('consistent'),
    members: keyv('members', { members }),
    local: keyv('local', { consistent: false }),
  }
  await Promise.all(node.stores().map((store) => store.ready({ nodes: NAMES.length - 1, timeout: 60_000 })))
  for (const cache of Object.values(caches)) await cache.set('key', 'v'.repeat(200))

  process.on('message', async (/** @type {Task | 'cpu'} */ task) => {
    if (task === 'cpu') return void process.send?.(process.cpuUsage().user + process.cpuUsage().system)
    const result = await read(/** @type {Keyv} */ (caches[task.cache]), task)
    process.send?.(result)
  })
  process.send?.('ready')
}

/** @param {Keyv} cache @param {Task} task */
async function read(cache, { concurrency, ms }) {
  /** @type {number[]} */
  const times = []
  const end = performance.now() + ms
  const loop = async () => {
    for (let start = performance.now(); start < end; start = performance.now()) {
      if ((await cache.get('key')) === undefined) throw new Error('the value is missing')
      times.push(performance.now() - start)
    }
  }
  await Promise.all(Array.from({ length: concurrency }, loop))

  const sorted = Float64Array.from(times).sort()
  const percentile = (/** @type {number} */ share) => 1000 * (sorted[Math.floor(sorted.length * share)] ?? Number.NaN)
  return { reads: times.length, p50: percentile(0.5), p99: percentile(0.99) }
}

/** @param {number} ms @param {number} rounds */
async function measure(ms, rounds) {
  const redisPort = await freePort()
  const server = spawn('redis-server', ['--bind', '127.0.0.1', '--port', `${redisPort}`, '--save', ''], {
    stdio: 'ignore',
  })
  process.on('exit', () => server.kill())
  const redis = new Redis({ host: '127.0.0.1', port: redisPort }).on('error', () => {})
  await redis.ping()

  const script = fileURLToPath(import.meta.url)
  /** @type {import('node:child_process').ChildProcess[][]} */
  const clusters = []
  for (const build of BUILDS) {
    const epmdPort = await freePort()
    const children = NAMES.map((name) =>
      fork(script, ['--child', JSON.stringify({ build, name, epmdPort, redisPort })]),
    )
    await Promise.all(children.map((child) => once(child, 'message')))
    clusters.push(children)
  }

  /** @param {number} build @param {number} index @param {Task | 'cpu'} task */
  const ask = async (build, index, task) => {
    const child = /** @type {import('node:child_process').ChildProcess} */ (clusters[build]?.[index])
    child.send(task)
    return (await once(child, 'message'))[0]
  }
  const cpuMicroseconds = async (/** @type {number} */ build) => {
    const seconds = [...(await redis.info('cpu')).matchAll(/^used_cpu_(?:sys|user):([\d.]+)/gm)]
    const all = await Promise.all(NAMES.map((_, index) => ask(build, index, 'cpu')))
    return [...all, ...seconds.map((match) => 1e6 * Number(match[1]))].reduce((sum, time) => sum + time)
  }
  /** @param {number} build @param {number} index @param {Task} task @returns {Promise<Result & { cpu: number }>} */
  const sample = async (build, index, task) => {
    const before = await cpuMicroseconds(build)
    const result = await ask(build, index, task)
    return { ...result, cpu: ((await cpuMicroseconds(build)) - before) / result.reads }
  }

  const rows = CONCURRENCIES.flatMap((concurrency) =>
    VARIANTS.map((variant) => ({
      variant,
      concurrency,
      samples: /** @type {(Result & { cpu: number, ratio: number })[]} */ ([]),
    })),
  )
  // Round 0 warms up.
  for (let round = 0; round <= rounds; round++) {
    for (const { variant, concurrency, samples } of rows) {
      const [, index, cache, oldCache] = variant
      const result = await sample(0, index, { cache, concurrency, ms })
      const old = oldCache && clusters[1] ? await sample(1, index, { cache: oldCache, concurrency, ms }) : undefined
      if (round > 0) samples.push({ ...result, ratio: old === undefined ? 0 : result.cpu / old.cpu })
    }
  }

  console.log(
    '| Keyv `get` | Concurrency | Reads/s | p50 / p99 (µs) | CPU per read (µs) | CPU relative to the last release |\n|---|--:|--:|--:|--:|--:|',
  )
  for (const { variant, concurrency, samples } of rows) {
    const middle = (/** @type {keyof (typeof samples)[number]} */ figure) => median(samples.map((it) => it[figure]))
    const rate = Math.round((1000 * middle('reads')) / ms).toLocaleString('en')
    const latency = `${middle('p50').toFixed(0)} / ${middle('p99').toFixed(0)}`
    const ratio = middle('ratio') === 0 ? '' : `${middle('ratio').toFixed(2)}×`
    console.log(`| ${[variant[0], concurrency, rate, latency, middle('cpu').toFixed(1), ratio].join(' | ')} |`)
  }
  // Before Redis stops, which its clients would report as an error.
  for (const child of clusters.flat()) child.kill('SIGKILL')
  process.exit()
}
