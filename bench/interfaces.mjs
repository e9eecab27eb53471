/**
 * `node bench/interfaces.mjs [--nodes 3] [--rounds 5] [--ms 200] [--only REGEXP]`: the time of one operation through the
 * API, the adapters, the CLI and Elixir, with small and large inputs, relative to the last release with a `directory`.
 * Takes about three minutes. Needs `elixir`, `scripts/released-setup.sh`, and `npm run build` in the root.
 *
 * Every node is a process with its own directory. The caller is one of them, and not the loader if there are several.
 * The builds take turns, and each figure is the median of the rounds or of their ratios.
 */
import { execFile } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { createRequire } from 'node:module'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { parseArgs, promisify } from 'node:util'
import { answerParent, startChild } from './harness/children.mjs'
import { freePort } from './harness/stage.mjs'
import { median } from './harness/statistics.mjs'
import { released } from './participants/nodes.mjs'
import { openInterfaces, WORKLOADS } from './work/interfaces.mjs'

/** @typedef {Awaited<ReturnType<typeof startChild>>} Child */
/** @typedef {{ entry: string, options: any, root: string, ms: string }} Setup */

const WARM_UP_ROUNDS = 2
const BUILDS = { today: fileURLToPath(new URL('../dist/index.js', import.meta.url)), released }

const { values } = parseArgs({
  options: {
    nodes: { type: 'string', default: '3' },
    rounds: { type: 'string', default: '5' },
    ms: { type: 'string', default: '200' },
    only: { type: 'string', default: '' },
    child: { type: 'string' },
  },
})

if (values.child === undefined) await measure()
else await serve(JSON.parse(values.child))

async function measure() {
  const root = mkdtempSync(join(tmpdir(), 'tsunagi-bench-'))
  const [today, before] = [await startNodes('today', root), await startNodes('released', root)]

  console.log('| Operation | Today | 1.1.0 | Ratio (range) |\n|---|--:|--:|--:|')
  for (const title of Object.keys(WORKLOADS).filter((it) => new RegExp(values.only).test(it))) {
    const rounds = []
    for (let i = -WARM_UP_ROUNDS; i < Number(values.rounds); i++) {
      const round = { today: await today.caller(title), before: await before.caller(title) }
      if (i >= 0) rounds.push(round)
    }
    const ratios = rounds.map((it) => it.today / it.before)
    const times = [rounds.map((it) => it.today), rounds.map((it) => it.before)].map((it) => median(it).toPrecision(3))
    const range = `${Math.min(...ratios).toFixed(2)} to ${Math.max(...ratios).toFixed(2)}`
    console.log(`| ${title} | ${times.join(' ms | ')} ms | ${median(ratios).toFixed(2)}× (${range}) |`)
  }

  await Promise.all([...today.children, ...before.children].map((child) => child.stop()))
  rmSync(root, { recursive: true })
}

/** @param {keyof typeof BUILDS} build @param {string} root */
async function startNodes(build, root) {
  const common = { cluster: build, cookie: 'bench', epmd: { port: await freePort() } }
  const start = (/** @type {unknown} */ _, /** @type {number} */ i) => {
    const options = { ...common, name: `${build}-${i}@127.0.0.1`, stores: { directory: join(root, `${build}-${i}`) } }
    return startChild(import.meta.url, { entry: BUILDS[build], options, root, ms: values.ms })
  }
  const children = await Promise.all(Array.from({ length: Number(values.nodes) }, start))
  await Promise.all(children.map((ask) => ask('join', children.length)))
  const [first] = /** @type {[Child]} */ (children)
  return { children, caller: (await first('isLoader')) ? (children[1] ?? first) : first }
}

/** Runs one node. @param {Setup} setup */
async function serve({ entry, options, root, ms }) {
  const load = createRequire(entry)
  const { silentLogger, startNode } = load('./index.js')
  const node = await startNode({ ...options, logger: silentLogger })
  const env = { ...process.env, ERL_EPMD_PORT: `${options.epmd.port}`, TSUNAGI_COOKIE: options.cookie }
  const run = async (/** @type {string} */ program, /** @type {string[]} */ ...args) =>
    (await promisify(execFile)(program, args, { env, cwd: root, maxBuffer: 2 ** 26 })).stdout
  /** @type {Awaited<ReturnType<typeof openInterfaces>>} */
  let side

  /** Returns the milliseconds per operation. @param {(typeof WORKLOADS)[string]} workload */
  async function time({ prepare, run: operation, timesItself }) {
    await prepare?.(side)
    if (timesItself) return await operation(side)
    const startedAt = performance.now()
    let count = 0
    for (; performance.now() - startedAt < Number(ms); count++) await operation(side)
    return (performance.now() - startedAt) / count
  }

  answerParent({
    async join(size) {
      side = await openInterfaces(node, load, run, size)
    },
    isLoader: () => node.store().status.role === 'loader',
    ...Object.fromEntries(Object.entries(WORKLOADS).map(([title, workload]) => [title, () => time(workload)])),
  })
}
