/**
 * What automatic fencing costs. Before Node.js 24, following a lock's function across its `await`s slows down every promise
 * in the process. A lock handle follows nothing, so it is the baseline. Each workload runs in a fresh process, where the
 * two forms take turns, so the ratio of their CPU times holds on a busy machine. Needs a build.
 *
 *     node bench/store/fencing.mjs
 */
import { execFileSync } from 'node:child_process'
import { Agent, createServer, get } from 'node:http'
import { createRequire } from 'node:module'
import { fileURLToPath } from 'node:url'

const ROUNDS = 15
const load = createRequire(new URL('../../package.json', import.meta.url))

/** @typedef {import('../../src/store/index.ts').Store} Store */
/** @typedef {() => Promise<unknown>} Step */

/** @param {number} count @param {Step} step */
async function repeat(count, step) {
  for (let i = 0; i < count; i++) await step()
}

/** @param {Store} store @param {(fence: number) => Promise<unknown>} work */
async function withHandle(store, work) {
  const lock = await store.lock('job')
  await work(lock.fence)
  await lock.release()
}

/** The same steps while a handle is held, and while a function is. @param {Store} store @param {number} count @param {Step} step */
const whileHeld = (store, count, step) => ({
  count,
  handle: () => withHandle(store, () => repeat(count, step)),
  fenced: () => store.lock('job', () => repeat(count, step)),
})

/** @type {Record<string, (store: Store) => { count: number, handle: Step, fenced: Step }>} */
const WORKLOADS = {
  'take a lock, put, and release': (store) => ({
    count: 500,
    handle: () => repeat(500, () => withHandle(store, (fence) => store.put('key', 1, { fence }))),
    fenced: () => repeat(500, () => store.lock('job', () => store.put('key', 1))),
  }),
  'put, while a lock is held': (store) => whileHeld(store, 2000, () => store.put('key', 1)),
  'HTTP request with a get, while a lock is held': (store) => {
    const server = createServer(async (_, response) => response.end(String(await store.get('key')))).listen(
      0,
      '127.0.0.1',
    )
    const agent = new Agent({ keepAlive: true })
    const port = () => /** @type {import('node:net').AddressInfo} */ (server.address()).port
    return whileHeld(store, 500, async () => {
      await new Promise((done) => get({ agent, host: '127.0.0.1', port: port() }, (it) => it.resume().on('end', done)))
    })
  },
  'empty await, while a lock is held': (store) => whileHeld(store, 100_000, async () => {}),
}

/** @param {number[]} values */
const median = (values) => values.sort((a, b) => a - b)[values.length >> 1] ?? 0

const workload = WORKLOADS[process.argv[2] ?? '']
if (workload === undefined) {
  console.log(`Microseconds of CPU time on Node.js ${process.version}: the median of ${ROUNDS} rounds\n`)
  console.log('| Operation | Handle | Function | Ratio |\n|---|--:|--:|--:|')
  for (const name of Object.keys(WORKLOADS))
    execFileSync(process.execPath, [fileURLToPath(import.meta.url), name], { stdio: 'inherit' })
} else {
  const store = (await load('tsunagi/testing').startCluster(1)).nodes[0].store()
  await store.ready()
  const { count, handle, fenced } = workload(store)

  /** @param {Step} run */
  const measure = async (run) => {
    const before = process.cpuUsage()
    await run()
    const { user, system } = process.cpuUsage(before)
    return (user + system) / count
  }
  const rounds = []
  for (let i = 0; i < ROUNDS + 3; i++) rounds.push({ plain: await measure(handle), fenced: await measure(fenced) })

  const warm = rounds.slice(3)
  const figures = [warm.map((it) => it.plain), warm.map((it) => it.fenced), warm.map((it) => it.fenced / it.plain)]
  console.log(`| ${process.argv[2]} | ${figures.map((it) => median(it).toFixed(2)).join(' | ')} |`)
  process.exit()
}
