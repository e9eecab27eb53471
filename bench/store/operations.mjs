/**
 * `node bench/store/operations.mjs [--starts 25] [--rounds 21]`: the CPU time of a store's operations and of an actor call,
 * relative to the last release. Needs `npm run build` and `scripts/released-setup.sh` in the root first.
 *
 * Each side is a process with a single node. No network time dilutes a difference, so this finds smaller ones than
 * `calls/ratios.mjs` does. The sides take turns, and all are restarted `--starts` times. A ratio is the median of all
 * rounds, and its range is that of the starts' medians. The last release runs twice, and their ratio shows the noise.
 */
import { pathToFileURL } from 'node:url'
import { parseArgs } from 'node:util'
import { answerParent, startChild } from '../harness/children.mjs'
import { median } from '../harness/statistics.mjs'
import { inMemory } from '../harness/stores.mjs'
import { released } from '../participants/nodes.mjs'

const WARM_UP_ROUNDS = 15
const ENTRIES = {
  today: new URL('../../dist/index.js', import.meta.url).href,
  released: pathToFileURL(released).href,
  control: pathToFileURL(released).href,
}
const MAP = { id: 42, name: 'Ada Lovelace', email: 'ada@example.com', active: true, visits: 0 }

/** @type {Record<string, { count: number, run: (side: any) => Promise<unknown> }>} */
const workloads = {
  '`get` of a five-key map': { count: 100_000, run: ({ store }) => store.get('plain') },
  'The same with a date': { count: 10_000, run: ({ store }) => store.get('dated') },
  '`put` of that map': { count: 2_000, run: ({ store }) => store.put('written', MAP) },
  '`update` of one of its fields': {
    count: 1_000,
    run: ({ store }) => store.update('updated', (map = MAP) => ({ ...map, visits: map.visits + 1 })),
  },
  'A lock around an empty function': { count: 500, run: ({ store }) => store.lock('job', () => {}) },
  'An actor call that echoes it': { count: 2_000, run: ({ actor }) => actor.echo(MAP) },
}

const { values } = parseArgs({
  options: {
    starts: { type: 'string', default: '25' },
    rounds: { type: 'string', default: '21' },
    child: { type: 'string' },
  },
})

if (values.child !== undefined) await runChild(JSON.parse(values.child))
else {
  const starts = []
  for (let i = 0; i < Number(values.starts); i++) starts.push(await measure())

  console.log('| On one node | CPU, relative to the last release | Noise |')
  console.log('|---|--:|--:|')
  for (const [i, title] of Object.keys(workloads).entries()) {
    const rounds = starts.map((start) => start[i] ?? [])
    const [today, noise] = [summarize(rounds, 'today'), summarize(rounds, 'control')]
    console.log(`| ${title} | ${today} | ${noise} |`)
  }
}

/** @param {Record<string, number>[][]} starts @param {string} side */
function summarize(starts, side) {
  const ratios = starts.map((rounds) => rounds.map((round) => Number(round[side]) / Number(round.released)))
  const [ratio, medians] = [median(ratios.flat()), ratios.map(median)]
  return `${ratio.toFixed(3)}× (${Math.min(...medians).toFixed(2)}–${Math.max(...medians).toFixed(2)})`
}

/** Returns each workload's rounds, with the CPU time of every side. */
async function measure() {
  const sides = []
  for (const [name, entry] of Object.entries(ENTRIES))
    sides.push({ name, ask: await startChild(import.meta.url, { entry }) })

  const results = []
  for (const title of Object.keys(workloads)) {
    const rounds = []
    for (let i = -WARM_UP_ROUNDS; i < Number(values.rounds); i++) {
      /** @type {Record<string, number>} */
      const round = {}
      for (const { name, ask } of sides) round[name] = await ask(title)
      if (i >= 0) rounds.push(round)
      sides.push(...sides.splice(0, 1))
    }
    results.push(rounds)
  }
  await Promise.all(sides.map(({ ask }) => ask.stop()))
  return results
}

/** @param {{ entry: string }} setup */
async function runChild({ entry }) {
  const { Actor, startNode } = await import(entry)
  const node = await startNode({
    name: 'operations@127.0.0.1',
    cookie: 'bench',
    epmd: false,
    listen: false,
    ...inMemory(entry),
  })
  const store = node.store()
  await store.put('plain', MAP)
  await store.put('dated', { ...MAP, seenAt: new Date(0) })

  class Echo extends Actor {
    /** @param {unknown} value */
    echo(value) {
      return value
    }
  }
  await node.hostActors({ Echo })
  const side = { store, actor: node.actor('Echo', 'one') }

  /** @param {(typeof workloads)[string]} workload */
  async function cpuTime({ count, run }) {
    const before = process.cpuUsage()
    for (let i = 0; i < count; i++) await run(side)
    const { system, user } = process.cpuUsage(before)
    return user + system
  }
  answerParent(Object.fromEntries(Object.entries(workloads).map(([title, it]) => [title, () => cpuTime(it)])))
}
