/**
 * `node bench/store/watches.mjs [--starts 3] [--rounds 11]`: the CPU time of a write beside 10,000 watches of other keys,
 * relative to a write without watches. Needs `npm run build` in the root first.
 *
 * Each side is a process with one node and the default store, whose writes are the cheapest. The sides take turns, and all
 * are restarted `--starts` times. A ratio is the median of all rounds, and its range is that of the starts' medians.
 */
import { parseArgs } from 'node:util'
import { answerParent, startChild } from '../harness/children.mjs'
import { median } from '../harness/statistics.mjs'

const WATCHES = 10_000
const WRITES = 5_000
const WRITERS = 100
const WARM_UP_ROUNDS = 5
const GOAL = 1.5
const LABELS = { keys: '10,000 watches of other keys', prefixes: '10,000 watches of other prefixes' }

const { values } = parseArgs({
  options: {
    starts: { type: 'string', default: '3' },
    rounds: { type: 'string', default: '11' },
    child: { type: 'string' },
  },
})

if (values.child !== undefined) await runChild(JSON.parse(values.child))
else {
  console.log('| A write beside | CPU, relative to no watches | Target | |')
  console.log('|---|--:|--:|---|')
  for (const [watches, label] of Object.entries(LABELS)) {
    const starts = []
    for (let i = 0; i < Number(values.starts); i++) starts.push(await measure(watches))
    const [ratio, medians] = [median(starts.flat()), starts.map(median)]
    const range = `${Math.min(...medians).toFixed(2)}–${Math.max(...medians).toFixed(2)}`
    console.log(`| ${label} | ${ratio.toFixed(2)}× (${range}) | ≤ ${GOAL}× | ${ratio <= GOAL ? 'met' : 'MISSED'} |`)
  }
}

/** Returns the ratio of each round. @param {string} watches */
async function measure(watches) {
  const watched = await startChild(import.meta.url, { watches })
  const alone = await startChild(import.meta.url, { watches: 'none' })
  const ratios = []
  for (let round = -WARM_UP_ROUNDS; round < Number(values.rounds); round++) {
    const first = round % 2 === 0 ? await watched('write') : undefined
    const baseline = await alone('write')
    const cpu = first ?? (await watched('write'))
    if (round >= 0) ratios.push(cpu / baseline)
  }
  await Promise.all([watched.stop(), alone.stop()])
  return ratios
}

/** @param {{ watches: string }} setup */
async function runChild({ watches }) {
  const { startNode } = await import('../../dist/index.js')
  const node = await startNode({
    name: 'watches@127.0.0.1',
    cookie: 'bench',
    epmd: false,
    listen: false,
    stores: 'memory:',
  })
  const store = node.store()
  await store.ready()
  for (let i = 0; i < WATCHES; i++) {
    if (watches === 'keys') void store.watch(`session:${i}`, { snapshot: false }).next()
    if (watches === 'prefixes') void store.watch({ prefix: `user:${i}:`, snapshot: false }).next()
  }

  const writer = async (/** @type {unknown} */ _, /** @type {number} */ first) => {
    for (let i = first; i < WRITES; i += WRITERS) await store.put(`page:${i}:views`, i)
  }
  answerParent({
    async write() {
      const before = process.cpuUsage()
      await Promise.all(Array.from({ length: WRITERS }, writer))
      const { system, user } = process.cpuUsage(before)
      return user + system
    },
  })
}
