/**
 * `node bench/store/copies.mjs [--rounds 11]`: what it costs to give each reader its own copy of a stored value, beside
 * the last release and `JSON.parse`. Needs `npm run build` and `scripts/released-setup.sh` in the root first.
 *
 * Each build runs in its own process, which first reads objects of many shapes, because V8 copies much faster while it has
 * seen only a few. The sides take turns, and each figure is the median CPU time of its rounds.
 */
import { fileURLToPath, pathToFileURL } from 'node:url'
import { parseArgs } from 'node:util'
import { pick } from '../growth/loops.mjs'
import { answerParent, startChild } from '../harness/children.mjs'
import { median } from '../harness/statistics.mjs'
import { inMemory } from '../harness/stores.mjs'
import { released } from '../participants/nodes.mjs'

const WARM_UP_ROUNDS = 2
const SHAPES = 30

const row = (/** @type {number} */ id) => ({
  id,
  name: `user ${id}`,
  email: `u${id}@example.com`,
  isActive: true,
  score: id * 1.5,
})
const rows = (/** @type {number} */ length) => Array.from({ length }, (_, id) => row(id))
const widen = (/** @type {ReturnType<typeof row>} */ it) => ({
  ...it,
  ...Object.fromEntries(rows(25).map(({ id }) => [`field${id}`, `value ${id} of ${it.name}`])),
})

/** `against` and `goal` give a workload's target. */
const WORKLOADS = [
  { title: '`get`, an object with 5 fields', value: row(1), times: 200_000, against: 'released', goal: 2 },
  { title: '`get`, 50 rows', value: rows(50), times: 3000, against: 'json', goal: 1 / 3 },
  { title: '`get`, 5,000 rows', value: rows(5000), times: 30, against: 'json', goal: 1 / 3 },
  { title: '`get`, 50 rows of 30 fields', value: rows(50).map(widen), times: 500, against: 'json', goal: 1 / 3 },
  {
    title: '`get`, an object with 2,000 keys',
    value: Object.fromEntries(rows(2000).map(({ id, name }) => [name, id])),
    times: 100,
    against: 'json',
    goal: 1 / 3,
  },
  { title: '`update`, 50 rows', value: rows(50), times: 200, operation: 'update' },
  { title: '`update` in a burst of 100, 50 rows', value: rows(50), times: 500, operation: 'burst' },
  { title: 'A service call that reads 50 rows', value: rows(50), times: 300, operation: 'call' },
]

const { values } = parseArgs({ options: { rounds: { type: 'string', default: '11' }, child: { type: 'string' } } })
if (values.child !== undefined) await runChild(JSON.parse(values.child))
else await compare()

async function compare() {
  const today = await startChild(import.meta.url, {
    entry: fileURLToPath(new URL('../../dist/index.js', import.meta.url)),
  })
  const last = await startChild(import.meta.url, { entry: released })

  console.log('| CPU time, in µs | Today | Last release | `JSON.parse` | Ratio | Target | |')
  console.log('|---|--:|--:|--:|--:|--:|---|')
  for (const [index, { title, operation = 'get', against, goal }] of WORKLOADS.entries()) {
    /** @type {number[][]} */
    const rounds = []
    for (let round = -WARM_UP_ROUNDS; round < Number(values.rounds); round++) {
      const sample = [await today(operation, index), await last(operation, index), await today('parse', index)]
      if (round >= 0) rounds.push(sample)
    }

    const times = [0, 1, 2].map((side) => median(rounds.map((it) => pick(it, side))))
    const ratio = pick(times, 0) / pick(times, against === 'json' ? 2 : 1)
    const target = goal === undefined ? ' | ' : `≤ ${goal.toFixed(2)}× | ${ratio <= goal ? 'met' : 'MISSED'}`
    const base = against === 'json' ? '`JSON.parse`' : 'the release'
    console.log(
      `| ${title} | ${times.map((it) => it.toFixed(2)).join(' | ')} | ${ratio.toFixed(2)}× ${base} | ${target} |`,
    )
  }
  await Promise.all([today.stop(), last.stop()])
}

/** @param {{ entry: string }} setup */
async function runChild({ entry }) {
  const { startNode } = await import(pathToFileURL(entry).href)
  const node = await startNode({
    name: 'copies@127.0.0.1',
    cookie: 'bench',
    epmd: false,
    listen: false,
    ...inMemory(entry),
  })
  const store = node.store()
  await store.ready()
  for (let i = 0; i < SHAPES; i++) {
    await store.put('shape', { [`field${i}`]: i, nested: {} })
    for (let read = 0; read < 100; read++) await store.get('shape')
  }
  await store.putMany(WORKLOADS.map(({ title, value }) => [title, value]))

  // Before Node.js 24, a service's fencing slows down every promise, which `fencing.mjs` measures. So it starts last.
  let hasService = false
  const startService = () =>
    store.service('rows', (/** @type {any} */ shared) => {
      shared.set('rows', rows(50))
      return { handleCall: (/** @type {number} */ id, /** @type {any} */ { state }) => state.get('rows')[id].name }
    })

  /** @param {(workload: (typeof WORKLOADS)[number]) => unknown} run */
  const timed = (run) => async (/** @type {number} */ index) => {
    const [workload, before] = [pick(WORKLOADS, index), process.cpuUsage()]
    await run(workload)
    const { system, user } = process.cpuUsage(before)
    return (user + system) / workload.times
  }
  const update = (/** @type {string} */ key) =>
    store.update(key, (/** @type {object[]} */ list) => [...list.slice(1), row(1)])

  answerParent({
    get: timed(async ({ title, times }) => {
      for (let i = 0; i < times; i++) await store.get(title)
    }),
    update: timed(async ({ title, times }) => {
      for (let i = 0; i < times; i++) await update(title)
    }),
    burst: timed(async ({ title, times }) => {
      for (let i = 0; i < times; i += 100) await Promise.all(Array.from({ length: 100 }, () => update(title)))
    }),
    call: timed(async ({ times }) => {
      if (!hasService) startService()
      hasService = true
      for (let i = 0; i < times; i++) await node.service('rows').call(i % 50)
    }),
    parse: timed(({ value, times }) => {
      const text = JSON.stringify(value)
      for (let i = 0; i < times; i++) JSON.parse(text)
    }),
  })
}
