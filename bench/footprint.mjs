/**
 * `node bench/footprint.mjs`: the time to import the package and to start a node, and the CPU use of an idle node with a store, a
 * module and 300 live actors. Takes two minutes. Needs Linux, and `npm run build` and `scripts/released-setup.sh` in the root.
 */
import { execFileSync } from 'node:child_process'
import { setTimeout as sleep } from 'node:timers/promises'
import { pathToFileURL } from 'node:url'
import { median } from './harness/statistics.mjs'
import { startActorHost, thisBuild } from './participants/actor-host.mjs'
import { released } from './participants/nodes.mjs'

const STARTS = 16
/** V8 keeps collecting garbage for a while after a start. */
const SETTLE_MS = 50_000
const IDLE_MS = 60_000
const builds = [thisBuild, released]

/** @param {string} build @returns {number[]} the milliseconds until the import, and until the start, has finished */
function timeStart(build) {
  const program = `
    const since = performance.now()
    const { startNode } = await import(${JSON.stringify(pathToFileURL(build.replace(/\.js$/, '.mjs')))})
    const imported = performance.now()
    await startNode({ name: 'a@127.0.0.1', cookie: 'bench', epmd: false, listen: false })
    console.log(JSON.stringify([imported - since, performance.now() - since]))
    process.exit()`
  return JSON.parse(execFileSync(process.execPath, ['--input-type=module', '-e', program], { encoding: 'utf8' }))
}

/** @param {string} label @param {number[]} results */
function print(label, [ours = 0, previous = 0]) {
  console.log(`| ${label} | ${ours.toPrecision(3)} | ${previous.toPrecision(3)} | ${(ours / previous).toFixed(2)}× |`)
}

console.log('| | This build | Last release | Ratio |\n|---|--:|--:|--:|')
const starts = Array.from({ length: STARTS }, (_, round) =>
  round % 2 === 0 ? builds.map(timeStart) : builds.toReversed().map(timeStart).reverse(),
)
for (const [step, label] of ['Import, ms', 'Import and start, ms'].entries()) {
  print(
    label,
    builds.map((_, side) => median(starts.map((pair) => Number(pair[side]?.[step])))),
  )
}

const hosts = await Promise.all(builds.map((build) => startActorHost('memory', build)))
for (const { ask } of hosts) await ask('populate', 300)
await sleep(SETTLE_MS)
const before = hosts.map(({ cpuUs }) => cpuUs())
await sleep(IDLE_MS)
print(
  'Idle, % of a core',
  hosts.map(({ cpuUs }, side) => (cpuUs() - Number(before[side])) / IDLE_MS / 10),
)
process.exit()
