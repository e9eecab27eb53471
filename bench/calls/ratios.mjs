/**
 * The CPU time of calls, messages and writes, relative to JSON lines and to the last release. Needs `npm run build` and
 * `scripts/released-setup.sh` in the root first.
 *
 *     node bench/calls/ratios.mjs [--starts 3] [--rounds 21] [--sides today,json,released,control]
 *       [--only call,single,send,get,getDated,put,update,actor,rows,undated,shapes,ecto,ectoDated,instances]
 *
 * This short run checks the store and actors against the last release:
 *
 *     node bench/calls/ratios.mjs --only get,getDated,put,update,actor --sides today,released,control --starts 2 --rounds 11
 *
 * Each side has two processes, whose CPU time is summed. The sides take turns in short rounds, and a ratio is the median
 * of the rounds' ratios. V8 optimizes each process differently, so all are restarted `--starts` times. The last release
 * runs twice, and the ratio of those two shows the noise. To profile, set `NODE_OPTIONS=--cpu-prof`, and select a single
 * workload and `--sides today`. The last column compares elapsed time: the inverse of throughput, or one caller's latency.
 */
import { parseArgs } from 'node:util'
import { Stage } from '../harness/stage.mjs'
import { median } from '../harness/statistics.mjs'
import { openBuild } from '../participants/nodes.mjs'
import { join } from '../participants/participant.mjs'
import { CALLERS, ROW_CALLERS } from '../work/efficiency.mjs'
import { flood } from '../work/send.mjs'

const COMMAND_TIMEOUT_MS = 120_000
const WARM_UP_ROUNDS = 15

/**
 * @typedef {import('../participants/participant.mjs').Pair} Pair
 * @typedef {object} Workload
 * @property {string} title
 * @property {number} count operations per round, which takes 50 to 200 ms
 * @property {'ecto' | 'instances'} [rows] such rows change how a node encodes other values, so they get their own nodes
 * @property {boolean} [usesStore] JSON lines have no equivalent
 * @property {(pair: Pair, count: number) => Promise<unknown>} run
 */

/** @type {Record<string, Workload>} */
const workloads = {
  call: {
    title: 'Typed call that echoes a five-key map',
    count: 64 * CALLERS,
    run: ({ sender }, count) => sender.ask('crowd', count, CALLERS, 'map'),
  },
  single: {
    title: 'The same with one caller',
    count: 1_000,
    run: ({ sender }, count) => sender.ask('crowd', count, 1, 'map'),
  },
  send: { title: '`send` of that map', count: 20_000, run: (pair, count) => flood(pair, 'map', count) },
  get: {
    title: '`get` of that map',
    count: 200_000,
    usesStore: true,
    run: ({ sender }, count) => sender.ask('gets', count, 'plain'),
  },
  getDated: {
    title: 'The same with a date, which is decoded for each read',
    count: 15_000,
    usesStore: true,
    run: ({ sender }, count) => sender.ask('gets', count, 'dated'),
  },
  put: {
    title: '`put` of that map, on two nodes',
    count: 2_000,
    usesStore: true,
    run: ({ sender }, count) => sender.ask('puts', count, CALLERS),
  },
  update: {
    title: '`update` of one of its fields',
    count: 1_000,
    usesStore: true,
    run: ({ sender }, count) => sender.ask('updates', count, CALLERS),
  },
  actor: {
    title: 'Actor call that echoes it',
    count: 32 * CALLERS,
    usesStore: true,
    run: ({ sender }, count) => sender.ask('actorCalls', count, CALLERS),
  },
  rows: {
    title: 'Typed call that returns 100 rows with two dates each',
    count: 8 * ROW_CALLERS,
    run: ({ sender }, count) => sender.ask('crowd', count, ROW_CALLERS, 'rows'),
  },
  undated: {
    title: 'The same rows without dates',
    count: 16 * ROW_CALLERS,
    run: ({ sender }, count) => sender.ask('crowd', count, ROW_CALLERS, 'undated'),
  },
  shapes: {
    title: 'Typed calls that echo maps of 50 shapes',
    count: 64 * CALLERS,
    run: ({ sender }, count) => sender.ask('crowd', count, CALLERS, 'shapes'),
  },
  ecto: {
    title: '100 Ecto rows without dates',
    count: 8 * ROW_CALLERS,
    rows: 'ecto',
    run: ({ sender }, count) => sender.ask('crowd', count, ROW_CALLERS, 'undated'),
  },
  ectoDated: {
    title: '100 Ecto rows with two dates each',
    count: 8 * ROW_CALLERS,
    rows: 'ecto',
    run: ({ sender }, count) => sender.ask('crowd', count, ROW_CALLERS, 'rows'),
  },
  instances: {
    title: '100 rows with an instance of a registered class each',
    count: 8 * ROW_CALLERS,
    rows: 'instances',
    run: ({ sender }, count) => sender.ask('crowd', count, ROW_CALLERS, 'undated'),
  },
}

const { values: options } = parseArgs({
  options: {
    starts: { type: 'string', default: '3' },
    rounds: { type: 'string', default: '21' },
    only: { type: 'string', default: Object.keys(workloads).join(',') },
    sides: { type: 'string', default: 'today,json,released,control' },
  },
})
const selected = Object.entries(workloads).filter(([name]) => options.only.split(',').includes(name))

/** @param {Stage} stage @param {string} side @param {Workload['rows']} rows @returns {Promise<Pair>} */
async function open(stage, side, rows) {
  if (side === 'json') return join({ sender: stage.node('json-lines'), receiver: stage.node('json-lines') })
  const pair = await openBuild(stage, side === 'today' ? 'today' : 'released', rows)
  await pair.receiver.ask('expose')
  await pair.sender.ask('proxy')
  // The receiver opens the store first, so the writes come from a follower.
  await pair.receiver.ask('store', 0)
  await pair.sender.ask('store', 1)
  await pair.receiver.ask('hostActors')
  return pair
}

/** @param {Pair} pair */
async function cpuMicroseconds({ sender, receiver }) {
  const [a, b] = await Promise.all([sender.ask('cpu'), receiver.ask('cpu')])
  return a.user + a.system + b.user + b.system
}

/** Returns the rounds, each with every side's CPU time per operation and elapsed time. @param {[string, Pair][]} sides @param {Workload} workload */
async function takeTurns(sides, { count, run }) {
  const rounds = []
  for (let i = -WARM_UP_ROUNDS; i < Number(options.rounds); i++) {
    /** @type {Record<string, number>} */
    const round = {}
    for (const [side, pair] of i % 2 === 0 ? sides : sides.toReversed()) {
      const before = await cpuMicroseconds(pair)
      const startedAt = performance.now()
      await run(pair, count)
      round[`${side} elapsed`] = performance.now() - startedAt
      round[side] = ((await cpuMicroseconds(pair)) - before) / count
    }
    if (i >= 0) rounds.push(round)
  }
  return rounds
}

/** The rounds of each workload, by start. @type {Record<string, Record<string, number>[][]>} */
const results = Object.fromEntries(selected.map(([name]) => [name, []]))

/** @param {Workload['rows']} rows */
async function measure(rows) {
  const stage = new Stage(COMMAND_TIMEOUT_MS)
  stage.filledHeaps = true
  try {
    /** @type {[string, Pair][]} */
    const sides = []
    for (const side of options.sides.split(',')) sides.push([side, await open(stage, side, rows)])
    for (const [name, workload] of selected) {
      if (workload.rows !== rows) continue
      const able = sides.filter(([side]) => side !== 'json' || !workload.usesStore)
      results[name]?.push(await takeTurns(able, workload))
    }
  } finally {
    await stage.close()
  }
}

/** The median of all rounds, and the range of the starts' medians. @param {Record<string, number>[][]} starts @param {string} side @param {string} base */
function formatRatio(starts, side, base) {
  const ratios = starts.map((rounds) => rounds.map((round) => Number(round[side]) / Number(round[base])))
  const overall = median(ratios.flat())
  if (Number.isNaN(overall)) return ''
  const medians = ratios.map(median)
  return `${overall.toFixed(2)}× (${Math.min(...medians).toFixed(2)}–${Math.max(...medians).toFixed(2)})`
}

for (let start = 0; start < Number(options.starts); start++) {
  for (const rows of new Set(selected.map(([, workload]) => workload.rows))) await measure(rows)
}

console.log(
  `| Node.js ${process.versions.node} | CPU | Relative to JSON lines | To the last release | Noise | Elapsed, to the last release |`,
)
console.log('|---|--:|--:|--:|--:|--:|')
for (const [name, { title }] of selected) {
  const starts = results[name] ?? []
  const cells = [
    title,
    `${median(starts.flat().map(({ today }) => Number(today))).toFixed(1)} µs`,
    formatRatio(starts, 'today', 'json'),
    formatRatio(starts, 'today', 'released'),
    formatRatio(starts, 'control', 'released'),
    formatRatio(starts, 'today elapsed', 'released elapsed'),
  ]
  console.log(`| ${cells.join(' | ')} |`)
}
