/**
 * `node bench/actors/durable-actors.mjs [--rounds 5] [--only callers,tasks]`: an actor's writes with many calling nodes, and the cost of
 * tasks that are due at once. Needs Linux, PostgreSQL, and `npm run build` and `scripts/released-setup.sh` in the root.
 *
 * The calling nodes share this process, and take turns calling 64 actors, whose state and reply have 2 KB. Each ratio is
 * the median over alternating rounds.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { pathToFileURL } from 'node:url'
import { parseArgs } from 'node:util'
import { repeat } from '../harness/repeat.mjs'
import { median } from '../harness/statistics.mjs'
import { finish, startActorHost, thisBuild } from '../participants/actor-host.mjs'
import { released } from '../participants/nodes.mjs'

const IDS = 64
const NODES = 32
const DUE_AT_ONCE = 10_000
/** The time for setting them, except in the warm-up round. */
const LEAD_MS = 15_000

const { values } = parseArgs({
  options: { rounds: { type: 'string', default: '5' }, only: { type: 'string', default: 'callers,tasks' } },
})

/** Prints the ratio of two measurements, after one round of warm-up. @param {string} label @param {(() => Promise<number>)[]} pair */
async function compare(label, ...pair) {
  const sides = pair.map((measure) => ({ measure, samples: /** @type {number[]} */ ([]) }))
  for (let round = 0; round <= Number(values.rounds); round++) {
    for (const { measure, samples } of round % 2 === 0 ? sides : sides.toReversed()) samples.push(await measure())
  }
  const [ours = [], baseline = []] = sides.map(({ samples }) => samples.slice(1))
  const ratio = median(ours.map((sample, round) => sample / Number(baseline[round])))
  console.log(`| ${label} | ${ratio.toFixed(2)}× | ${Math.round(median(ours))} | ${Math.round(median(baseline))} |`)
}

/** Returns a function that measures writes per second. @param {{ port: number }} host @param {number} size */
async function startCallers({ port }, size, build = thisBuild) {
  /** @type {typeof import('../../dist/index.js')} */
  const { startNode } = await import(pathToFileURL(build).href)
  /** @type {import('../../dist/index.js').StartOptions} */
  const options = { cookie: 'bench', epmd: false, listen: false, mesh: false, connectTo: [`host@127.0.0.1:${port}`] }
  const nodes = await Promise.all(
    Array.from({ length: size }, (_, i) => startNode({ name: `web${size}-${i}@127.0.0.1`, ...options })),
  )
  const proxies = nodes.flatMap((node) => Array.from({ length: IDS }, (_, id) => node.actor('Cart', `${size}-${id}`)))
  const carts = /** @type {{ increment(): Promise<unknown> }[]} */ (/** @type {unknown} */ (proxies))
  const calls = NODES * IDS
  return async () => (1000 * calls) / (await repeat(calls, IDS, async (i) => carts[i % carts.length]?.increment()))
}

/** Returns a function that measures the CPU time per alarm or task. @param {'alarms' | 'tasks'} kind */
async function startTimers(kind) {
  const { ask, cpuUs } = await startActorHost('PostgreSQL')
  let leadMs = 0
  return async () => {
    const [dueAt, expected] = [Date.now() + leadMs, (await ask('fired')) + DUE_AT_ONCE]
    await ask('dueAt', dueAt)
    const armedInMs = await ask(kind, DUE_AT_ONCE)
    if (leadMs > 0 && armedInMs > leadMs - 2000) throw new Error(`the ${kind} were set too late`)
    leadMs = LEAD_MS

    await sleep(Math.max(0, dueAt - Date.now() - 200))
    const before = cpuUs()
    while ((await ask('fired')) < expected) await sleep(100)
    // Commits and cleanup continue after the last run.
    await sleep(2000)
    return (cpuUs() - before) / DUE_AT_ONCE
  }
}

console.log('| | Ratio | Result | Baseline |\n|---|--:|--:|--:|')
for (const store of values.only.includes('callers') ? /** @type {const} */ (['directory', 'PostgreSQL']) : []) {
  const host = await startActorHost(store, thisBuild)
  const [one, many] = [await startCallers(host, 1), await startCallers(host, NODES)]
  const previous = await startCallers(await startActorHost(store, released), 1, released)
  await compare(`Writes/s from one node, relative to the last release (${store})`, one, previous)
  await compare(`Writes/s from ${NODES} nodes, relative to one (${store})`, many, one)
}
if (values.only.includes('tasks')) {
  await compare(
    'CPU µs per task, relative to an alarm (PostgreSQL)',
    await startTimers('tasks'),
    await startTimers('alarms'),
  )
}
await finish()
