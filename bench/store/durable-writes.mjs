/**
 * `node bench/store/durable-writes.mjs [--rounds 7] [--ms 500] [--only 'today 1,redis 1']`: durable puts of 200 bytes on
 * the default store, against Redis with `appendfsync always`, etcd and the last release. Takes about two minutes. Needs
 * Linux, `redis-server`, `etcd`, `scripts/released-setup.sh`, and `npm run build` in the root.
 *
 * Every node and server is a process with its own directory. The writer is one of the nodes, and not the loader if there
 * are three. The last release has `members`, which was its setting with a quorum. CPU time is the sum over all processes.
 * Today's nodes encrypt their links, as they do between machines, and the other sides do not.
 * The sides take turns, and each figure is the median of the rounds or of their ratios.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { createRequire } from 'node:module'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { parseArgs } from 'node:util'
import { answerParent, startChild } from '../harness/children.mjs'
import { processTreeCpuUs, startEtcd, startRedis } from '../harness/servers.mjs'
import { freePort } from '../harness/stage.mjs'
import { median } from '../harness/statistics.mjs'
import { released } from '../participants/nodes.mjs'

/** @typedef {Awaited<ReturnType<typeof startChild>>} Child */
/** @typedef {{ writer: Child, children: Child[], servers: import('../harness/servers.mjs').Server[] }} Side */
/** @typedef {{ kind: 'redis' | 'etcd', url: string } | { kind: keyof typeof BUILDS, options: object }} Setup */

const VALUE = 'x'.repeat(200)
const KEYS = 1000
const WARM_UP_ROUNDS = 3
const BUILDS = { today: fileURLToPath(new URL('../../dist/index.js', import.meta.url)), released }

/** @type {Record<string, (root: string) => Promise<Side>>} */
const SIDES = {
  'today 1': (root) => startNodes('today', 1, root),
  'redis 1': async () => startClient('redis', [await startRedis()]),
  'released 1': (root) => startNodes('released', 1, root),
  'today 3': (root) => startNodes('today', 3, root),
  'etcd 3': async () => startClient('etcd', await startEtcd(3)),
  'released 3': (root) => startNodes('released', 3, root),
}

/** The lowest ratio of today's rate to a peer's, by the number of callers. @type {Record<string, Record<number, number>>} */
const TARGETS = { 'redis 1': { 1: 1, 64: 1 }, 'etcd 3': { 1: 1.5, 64: 8 } }

const { values } = parseArgs({
  options: {
    rounds: { type: 'string', default: '7' },
    ms: { type: 'string', default: '500' },
    only: { type: 'string', default: Object.keys(SIDES).join() },
    child: { type: 'string' },
  },
})

if (values.child === undefined) await measure()
else await serve(JSON.parse(values.child))

async function measure() {
  const root = mkdtempSync(join(tmpdir(), 'tsunagi-bench-'))
  /** @type {Map<string, Side>} */
  const sides = new Map()
  for (const [name, start] of Object.entries(SIDES)) {
    if (values.only.split(',').includes(name)) sides.set(name, await start(root))
  }

  console.log('| Nodes | Callers | Puts per second | CPU per put | Rate of today against it (range) | Target |')
  console.log('|---|--:|--:|--:|--:|---|')
  // Many callers come first, because the JIT compiler needs more puts than one caller makes while warming up.
  for (const callers of [64, 1]) {
    const samples = new Map([...sides.keys()].map((name) => [name, /** @type {Sample[]} */ ([])]))
    for (let round = -WARM_UP_ROUNDS; round < Number(values.rounds); round++) {
      for (const [name, side] of sides) {
        const sample = await runRound(side, callers)
        if (round >= 0) samples.get(name)?.push(sample)
      }
    }
    for (const [name, own] of samples) report(name, callers, own, samples.get(name.replace(/\w+/, 'today')) ?? own)
  }

  for (const { children, servers } of sides.values()) {
    await Promise.all(children.map((child) => child.stop()))
    await Promise.all(servers.map((server) => server.stop()))
  }
  rmSync(root, { recursive: true })
}

/** @param {keyof typeof BUILDS} kind @param {number} size @param {string} root @returns {Promise<Side>} */
async function startNodes(kind, size, root) {
  const names = Array.from({ length: size }, (_, i) => `${kind}${size}-${i}@127.0.0.1`)
  const common = { cluster: `${kind}${size}`, cookie: 'bench', epmd: { port: await freePort() } }
  const start = (/** @type {string} */ name) => {
    const stores = { directory: join(root, name), ...(kind === 'released' && size > 1 && { members: names }) }
    const options = { ...common, name, stores, ...(kind === 'today' && { plaintext: 'never' }) }
    return startChild(import.meta.url, { kind, options, ms: values.ms })
  }
  const children = await Promise.all(names.map(start))
  await Promise.all(children.map((ask) => ask('join', size)))
  const [first] = /** @type {[Child]} */ (children)
  return { writer: (await first('isLoader')) ? (children[1] ?? first) : first, children, servers: [] }
}

/** @param {'redis' | 'etcd'} kind @param {Side['servers']} servers @returns {Promise<Side>} */
async function startClient(kind, servers) {
  const writer = await startChild(import.meta.url, { kind, url: servers[0]?.url, ms: values.ms })
  return { writer, children: [writer], servers }
}

/** @typedef {{ rate: number, cpu: number }} Sample puts per second, and CPU in µs per put */

/** @param {Side} side @param {number} callers @returns {Promise<Sample>} */
async function runRound({ writer, children, servers }, callers) {
  const totalCpuUs = async () => {
    const own = await Promise.all(children.map((ask) => ask('cpu')))
    return [...own, ...servers.map(({ pid }) => processTreeCpuUs(pid))].reduce((a, b) => a + b)
  }
  const before = await totalCpuUs()
  const startedAt = performance.now()
  const puts = await writer('run', callers)
  return { rate: (1000 * puts) / (performance.now() - startedAt), cpu: ((await totalCpuUs()) - before) / puts }
}

/** @param {string} name @param {number} callers @param {Sample[]} own @param {Sample[]} today */
function report(name, callers, own, today) {
  const ratios = own.map(({ rate }, i) => Number(today[i]?.rate) / rate)
  const range = `${Math.min(...ratios).toFixed(2)} to ${Math.max(...ratios).toFixed(2)}`
  const target = TARGETS[name]?.[callers]
  const cells = [
    name,
    callers,
    median(own.map(({ rate }) => rate)).toFixed(0),
    `${median(own.map(({ cpu }) => cpu)).toFixed(1)} µs`,
    own === today ? '' : `${median(ratios).toFixed(2)}× (${range})`,
    target === undefined ? '' : `at least ${target}×: ${median(ratios) >= target ? 'met' : 'MISSED'}`,
  ]
  console.log(`| ${cells.join(' | ')} |`)
}

/** Runs one node, or a server's client. @param {Setup & { ms: string }} setup */
async function serve(setup) {
  const store = 'options' in setup ? await openStore(setup.kind, setup.options) : undefined
  const put =
    'url' in setup ? await openClient(setup.kind, setup.url) : (/** @type {string} */ key) => store?.put(key, VALUE)

  answerParent({
    async join(size) {
      await store?.ready({ nodes: size - 1, timeout: 60_000 })
      await put('warm')
    },
    isLoader: () => store?.status.role === 'loader',
    async run(callers) {
      const until = performance.now() + Number(setup.ms)
      let puts = 0
      const keepWriting = async () => {
        while (performance.now() < until) await put(`key${puts++ % KEYS}`)
      }
      await Promise.all(Array.from({ length: callers }, keepWriting))
      return puts
    },
    cpu: () => Object.values(process.cpuUsage()).reduce((a, b) => a + b),
  })
}

/** @param {keyof typeof BUILDS} build @param {object} options */
async function openStore(build, options) {
  /** @type {typeof import('../../dist/index.js')} */
  const { silentLogger, startNode } = createRequire(BUILDS[build])('./index.js')
  return (await startNode({ ...options, logger: silentLogger })).store()
}

/** @param {'redis' | 'etcd'} kind @param {string} url @returns {Promise<(key: string) => Promise<unknown>>} */
async function openClient(kind, url) {
  if (kind === 'etcd') {
    const etcd = new (await import('etcd3')).Etcd3({ hosts: url })
    return (key) => etcd.put(key).value(VALUE).exec()
  }
  const redis = new (await import('ioredis')).Redis(url)
  return (key) => redis.set(key, VALUE)
}
