/**
 * `node bench/store/rejoin.mjs [--sessions 100000] [--keys 1000000] [--only cut,restart,cpu] [--members]`
 *
 * Measures what it costs one of three nodes to rejoin a large store, and prints the results next to their targets.
 * Exits with 1 if a target is missed. `cut` and `restart` use `--sessions` values of 1 KB. `cpu` uses `--keys` values
 * of 100 bytes, and needs the last release: see `scripts/released-setup.sh`. Run `npm run build` first.
 */
import { existsSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { pathToFileURL } from 'node:url'
import { parseArgs } from 'node:util'
import { released } from '../participants/nodes.mjs'
import { Cluster } from './large-store/cluster.mjs'

const SESSION_BYTES = 1000
const SMALL_VALUE_BYTES = 100
const CUT_MS = 500
/** On each of the three nodes, which makes 30 writes per second. */
const WRITE_INTERVAL_MS = 100
/** Lets the garbage collector finish with the initial writes. */
const SETTLE_MS = 3000
/** The outdated keys are rewritten this often, so that the loader's log no longer reaches back to the directory. */
const REWRITES = 20

const MAX_CUT_BYTES = 1e6
const MAX_RESTART_SHARE = 0.03
const MAX_CPU_RATIO = 1

const { values: options } = parseArgs({
  options: {
    sessions: { type: 'string', default: '100000' },
    keys: { type: 'string', default: '1000000' },
    only: { type: 'string', default: 'cut,restart,cpu' },
    members: { type: 'boolean', default: false },
  },
})
const sessions = Number(options.sessions)
const keys = Number(options.keys)
const names = ['a', 'b', 'c']
const store = options.members ? { members: names.map(Cluster.nodeName) } : {}

/** @type {Record<string, () => Promise<void>>} */
const scenarios = { cut, restart, cpu }

console.log('| measurement | result | target | met |\n|---|---|---|---|')
for (const name of options.only.split(',')) {
  const scenario = scenarios[name]
  if (scenario === undefined) throw new Error(`unknown scenario ${name}: use ${Object.keys(scenarios).join(', ')}`)
  await scenario()
}

async function cut() {
  const { bytes, storeBytes } = await measureCut(sessions, SESSION_BYTES)
  addRow({
    measurement: `bytes to rejoin a store of ${megabytes(storeBytes)} after a cut of ${CUT_MS} ms`,
    result: megabytes(bytes),
    target: `≤ ${megabytes(MAX_CUT_BYTES)}`,
    met: bytes <= MAX_CUT_BYTES,
  })
}

async function restart() {
  const directory = mkdtempSync(join(tmpdir(), 'tsunagi-rejoin-'))
  const cluster = await Cluster.create({ timesTurns: false })
  try {
    const { loader, last } = await startFilled(cluster, sessions, SESSION_BYTES, { directory })
    await last.kill()
    const [rewritten, deleted] = [Math.ceil(sessions * 0.008), Math.ceil(sessions * 0.002)]
    await loader.call('remove', rewritten, deleted)
    for (let i = 0; i < REWRITES; i++) await loader.call('fill', rewritten, SESSION_BYTES)

    const restarted = await cluster.start('c')
    await restarted.call('open', { ...store, directory })
    const { size } = await restarted.call('measure')
    if (size !== sessions - deleted) throw new Error(`the store has ${size} of ${sessions - deleted} sessions`)

    const { bytes, storeBytes } = await restarted.call('usage')
    addRow({
      measurement: 'bytes to rejoin it from a directory that is 1% out of date',
      result: `${megabytes(bytes)} (${((100 * bytes) / storeBytes).toFixed(1)}%)`,
      target: `≤ ${100 * MAX_RESTART_SHARE}% of the store`,
      met: bytes <= MAX_RESTART_SHARE * storeBytes,
    })
  } finally {
    await cluster.close()
    rmSync(directory, { recursive: true })
  }
}

async function cpu() {
  // Members catch up from the log after a short cut, in every release.
  if (options.members) return

  const measurement = `CPU time to rejoin with ${keys.toLocaleString('en')} keys, relative to the last release`
  const target = `≤ ${MAX_CPU_RATIO}×`
  if (!existsSync(released)) return addRow({ measurement, result: `${released} is missing`, target, met: false })

  const current = await measureCut(keys, SMALL_VALUE_BYTES)
  const baseline = await measureCut(keys, SMALL_VALUE_BYTES, pathToFileURL(released).href)
  const ratio = current.cpuMs / baseline.cpuMs
  const details = [current, baseline].map(({ cpuMs, bytes }) => `${Math.round(cpuMs)} ms and ${megabytes(bytes)}`)
  addRow({ measurement, result: `${ratio.toFixed(2)}× (${details.join('; ')})`, target, met: ratio <= MAX_CPU_RATIO })
}

/**
 * Cuts a follower off while all nodes write. Returns its traffic, and the CPU time of all nodes, until it has rejoined.
 *
 * @param {number} count @param {number} valueBytes @param {string} [entry] the URL of another build
 */
async function measureCut(count, valueBytes, entry) {
  const cluster = await Cluster.create({ timesTurns: false, ...(entry && { entry }) })
  try {
    const { all, last } = await startFilled(cluster, count, valueBytes)
    await Promise.all(all.map((each) => each.call('writeSteadily', count, valueBytes, WRITE_INTERVAL_MS)))
    await sleep(SETTLE_MS)
    const totalCpuMs = async () =>
      (await Promise.all(all.map((each) => each.call('usage')))).reduce((sum, { cpuMs }) => sum + cpuMs, 0)

    const before = await totalCpuMs()
    await last.call('cutLinks', CUT_MS)
    while (new Set(await Promise.all(all.map((each) => each.call('loader')))).size > 1) await sleep(50)
    return { ...(await last.call('usage')), cpuMs: (await totalCpuMs()) - before }
  } finally {
    await cluster.close()
  }
}

/**
 * @param {Cluster} cluster @param {number} count @param {number} valueBytes
 * @param {import('../../dist/store/index.js').StoreOptions} lastOptions
 */
async function startFilled(cluster, count, valueBytes, lastOptions = {}) {
  const [loader, second, last] = [await cluster.start('a'), await cluster.start('b'), await cluster.start('c')]
  const filled = loader.call('open', store).then(() => loader.call('fill', count, valueBytes))
  // Members must start together. Otherwise it is faster for the followers to copy the full store.
  if (!options.members) await filled
  await Promise.all([filled, second.call('open', store), last.call('open', { ...store, ...lastOptions })])

  await loader.call('awaitAll')
  return { loader, last, all: [loader, second, last] }
}

/** @param {{ measurement: string, result: string, target: string, met: boolean }} row */
function addRow({ measurement, result, target, met }) {
  console.log(`| ${measurement} | ${result} | ${target} | ${met ? 'yes' : 'no'} |`)
  if (!met) process.exitCode = 1
}

/** @param {number} bytes */
function megabytes(bytes) {
  return `${Number((bytes / 1e6).toPrecision(3))} MB`
}
