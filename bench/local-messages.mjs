/**
 * The CPU time of messages within one node, where each receiver gets a copy, compared with the last release. Each build
 * runs in its own process, which first sends objects of many shapes, because V8 copies much faster while it has seen
 * only a few. The sides take turns, and each figure is the median of its rounds.
 *
 *     node bench/local-messages.mjs [FILTER]
 */
import { fileURLToPath, pathToFileURL } from 'node:url'
import { answerParent, startChild } from './harness/children.mjs'
import { median } from './harness/statistics.mjs'
import { released } from './participants/nodes.mjs'

const ROUNDS = 15
const WARM_UP_ROUNDS = 3
const SHAPES = 30

const row = (/** @type {number} */ id) => ({
  id,
  name: `user ${id}`,
  email: `u${id}@example.com`,
  isActive: true,
  score: 1.5,
})
const rows = Array.from({ length: 50 }, (_, id) => row(id))

const WORKLOADS = [
  { title: 'A broadcast of 5 fields to 1,000 callbacks', topic: 'callbacks', value: row(1), times: 500 },
  { title: 'A broadcast of 5 fields to 1,000 iterators', topic: 'iterators', value: row(1), times: 100 },
  { title: 'A broadcast of 50 rows to 1,000 callbacks', topic: 'callbacks', value: rows, times: 20 },
  { title: 'A GenServer call that echoes 5 fields', topic: undefined, value: row(1), times: 20_000 },
  { title: 'The same call, 1,000 at a time', topic: undefined, value: row(1), times: 20_000, batch: 1000 },
]

if (process.argv[2] === '--child') await runChild(JSON.parse(process.argv[3] ?? ''))
else await compare(process.argv[2] ?? '')

/** @param {string} filter */
async function compare(filter) {
  const entries = [fileURLToPath(new URL('../dist/index.js', import.meta.url)), released]
  const children = await Promise.all(entries.map((entry) => startChild(import.meta.url, { entry })))
  for (const [index, { title }] of WORKLOADS.entries()) {
    if (!title.includes(filter)) continue
    /** @type {number[][]} */
    const rounds = [[], []]
    for (let round = -WARM_UP_ROUNDS; round < ROUNDS; round++) {
      for (const [side, child] of children.entries()) {
        const microseconds = await child('measure', index)
        if (round >= 0) rounds[side]?.push(microseconds)
      }
    }
    const [now = 0, before = 0] = rounds.map(median)
    console.log(`${title}: ${now.toFixed(1)} µs, released ${before.toFixed(1)} µs (${(now / before).toFixed(2)}×)`)
  }
  for (const child of children) await child.stop()
}

/** @param {{ entry: string }} options */
async function runChild({ entry }) {
  const { startNode } = await import(pathToFileURL(entry).href)
  const node = await startNode({ listen: false, epmd: false })
  const pubsub = node.pubsub('Bench')
  const server = await node.start({ handleCall: (/** @type {unknown} */ request) => request })

  /** Keeps V8 from optimizing the copies away. @type {unknown[]} */
  const latest = []
  for (let i = 0; i < 1000; i++) {
    pubsub.subscribe('callbacks', {
      onMessage: (/** @type {unknown} */ message) => {
        latest[i] = message
      },
    })
    void (async () => {
      for await (latest[i] of pubsub.subscribe('iterators'));
    })()
  }
  for (let i = 0; i < SHAPES; i++)
    pubsub.broadcast('callbacks', { [`field${i}`]: i, [`list${i}`]: [{ [`key${i}`]: i }] })

  const measure = async (/** @type {number} */ index) => {
    const { topic, value, times, batch = 1 } = /** @type {(typeof WORKLOADS)[number]} */ (WORKLOADS[index])
    const start = process.cpuUsage()
    for (let i = 0; i < times; i += batch) {
      if (batch > 1) await Promise.all(Array.from({ length: batch }, () => server.call(value)))
      else if (topic === undefined) await server.call(value)
      else await new Promise((resolve) => setImmediate(resolve, pubsub.broadcast(topic, value)))
    }
    const { user, system } = process.cpuUsage(start)
    return (user + system) / times
  }
  answerParent({ measure })
}
