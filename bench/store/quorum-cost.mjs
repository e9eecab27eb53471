/**
 * `node bench/store/quorum-cost.mjs [--nodes 1 --nodes 3] [--rounds 9]`: what a quorum costs a store in memory, against the
 * default store of 1.1.0, which had none. Needs `npm run build` and `scripts/released-setup.sh` in the root first.
 *
 * Each build has its own cluster of separate processes. A node other than the loader, if there is one, writes values of 200
 * bytes. CPU time is the sum over all nodes. The sides take turns, and each figure is the median of the rounds or of
 * their ratios. The last row is the time from opening a lone node's store until it is ready.
 */
import { createRequire } from 'node:module'
import { fileURLToPath } from 'node:url'
import { parseArgs } from 'node:util'
import { pick } from '../growth/loops.mjs'
import { answerParent, startChild } from '../harness/children.mjs'
import { median } from '../harness/statistics.mjs'
import { released } from '../participants/nodes.mjs'

const BUILDS = [fileURLToPath(new URL('../../dist/index.js', import.meta.url)), released]
const WARM_UP_ROUNDS = 3
const TARGET = 1.1
const KEYS = 200
const VALUE = 'x'.repeat(200)
const WORKLOADS = [
  { title: 'one at a time', writers: 1, writes: 1000 },
  { title: '64 at a time', writers: 64, writes: 19_200 },
]

const { values } = parseArgs({
  options: {
    nodes: { type: 'string', multiple: true, default: ['1', '3', '8'] },
    rounds: { type: 'string', default: '9' },
    child: { type: 'string' },
  },
})
if (values.child !== undefined) await runChild(JSON.parse(values.child))
else await compare()

async function compare() {
  console.log('| | Today | 1.1.0 | Ratio (range) | Target |\n|---|--:|--:|--:|---|')
  for (const size of values.nodes.map(Number)) {
    const sides = await Promise.all(BUILDS.map((entry) => startCluster(entry, size)))
    for (const [index, { title }] of WORKLOADS.entries()) {
      await measure(`CPU per put, ${size} node${size === 1 ? '' : 's'}, ${title}`, 'µs', sides, (nodes) =>
        write(nodes, index),
      )
    }
    if (size === 1) await measure('Until a lone store is ready', 'ms', sides, ([node]) => node('open'))
    await Promise.all(sides.flat().map((node) => node.stop()))
  }
}

/** @param {string} entry @param {number} size */
async function startCluster(entry, size) {
  const nodes = []
  const addresses = []
  for (let index = 0; index < size; index++) {
    const node = await startChild(import.meta.url, { entry, index, addresses })
    addresses.push(await node('address'))
    nodes.push(node)
  }
  await Promise.all(nodes.map((node) => node('ready', size - 1)))
  return nodes
}

/** @param {any[]} nodes @param {number} workload */
async function write(nodes, workload) {
  const cpu = async () => (await Promise.all(nodes.map((node) => node('cpu')))).reduce((a, b) => a + b)
  const before = await cpu()
  await nodes[Math.min(1, nodes.length - 1)]('write', workload)
  await Promise.all(nodes.map((node) => node('catchUp')))
  return ((await cpu()) - before) / pick(WORKLOADS, workload).writes
}

/** @param {string} title @param {string} unit @param {any[][]} sides @param {(nodes: any[]) => Promise<number>} run */
async function measure(title, unit, sides, run) {
  /** @type {[number, number][]} */
  const rounds = []
  for (let round = -WARM_UP_ROUNDS; round < Number(values.rounds); round++) {
    const [today, last] = [await run(pick(sides, 0)), await run(pick(sides, 1))]
    if (round >= 0) rounds.push([today, last])
  }

  const amounts = [0, 1].map((side) => `${median(rounds.map((it) => pick(it, side))).toFixed(1)} ${unit}`)
  const ratios = rounds.map(([today, last]) => today / last)
  const range = `${Math.min(...ratios).toFixed(2)} to ${Math.max(...ratios).toFixed(2)}`
  const verdict = `at most ${TARGET}×: ${median(ratios) <= TARGET ? 'met' : 'MISSED'}`
  console.log(`| ${title} | ${amounts.join(' | ')} | ${median(ratios).toFixed(2)}× (${range}) | ${verdict} |`)
}

/** @param {{ entry: string, index: number, addresses: string[] }} setup */
async function runChild({ entry, index, addresses }) {
  const { silentLogger, startNode } = createRequire(entry)('./index.js')
  const node = await startNode({
    name: `n${index}@127.0.0.1`,
    cookie: 'bench',
    epmd: false,
    listen: { host: '127.0.0.1', port: 0 },
    logger: silentLogger,
    ...(entry !== released && { stores: 'memory:' }),
  })
  for (const address of addresses) await node.connect(address)
  const store = node.store()
  await store.ready({ timeout: 60_000 })
  let opened = 0

  answerParent({
    address: () => `${node.name}:${node.listening.port}`,
    ready: (nodes) => store.ready({ nodes, timeout: 60_000 }).then(() => 0),
    cpu: () => Object.values(process.cpuUsage()).reduce((a, b) => a + b),
    catchUp: () => store.catchUp(),
    async write(workload) {
      const { writers, writes } = pick(WORKLOADS, workload)
      let written = 0
      const loop = async () => {
        while (written < writes) await store.put(`key:${written++ % KEYS}`, VALUE)
      }
      await Promise.all(Array.from({ length: writers }, loop))
    },
    async open() {
      const startedAt = performance.now()
      const other = node.store({ name: `other${opened++}` })
      await other.ready()
      const elapsed = performance.now() - startedAt
      await other.close()
      return elapsed
    },
  })
}
