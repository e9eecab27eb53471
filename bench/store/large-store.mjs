/**
 * `node bench/store/large-store.mjs [--sessions 1000000] [--bytes 1000] [--only join,restart,rejoin,expiry] [--members]`
 *
 * Takes a large session store through a join, a failover and a restart from disk, with real processes, and prints the
 * results next to their targets. Exits with 1 if a target is missed. The default size needs about 5 GB of memory and
 * 5 GB of temporary disk space. Run `npm run build` first.
 */
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { Cluster } from './large-store/cluster.mjs'

const MAX_TURN_MS = 200
const MAX_MEMORY_RATIO = 1.25

const { values: options } = parseArgs({
  options: {
    sessions: { type: 'string', default: '1000000' },
    bytes: { type: 'string', default: '1000' },
    only: { type: 'string', default: 'join,restart,rejoin,expiry' },
    members: { type: 'boolean', default: false },
  },
})
const sessions = Number(options.sessions)
const bytes = Number(options.bytes)

/** @type {Record<string, (cluster: Cluster) => Promise<void>>} */
const scenarios = { join: joinAndFailover, restart, rejoin, expiry }

console.log(`${sessions.toLocaleString('en')} sessions of ${bytes} bytes, Node.js ${process.version}\n`)
console.log('| measurement | result | target | met |\n|---|---|---|---|')

for (const name of options.only.split(',')) {
  const scenario = scenarios[name]
  if (scenario === undefined) throw new Error(`unknown scenario ${name}: use ${Object.keys(scenarios).join(', ')}`)

  const cluster = await Cluster.create()
  try {
    await scenario(cluster)
  } finally {
    await cluster.close()
  }
}

/** @param {Cluster} cluster */
async function joinAndFailover(cluster) {
  const store = options.members ? { members: ['a', 'b', 'c'].map(Cluster.nodeName) } : {}
  const first = await Promise.all((options.members ? ['a', 'b', 'c'] : ['a']).map((name) => cluster.start(name)))
  await Promise.all(first.map((member) => member.call('open', store)))
  const loader = first[0] ?? fail('no process was started')
  await loader.call('fill', sessions, bytes)
  const running = await loader.call('measure')

  // With members, the joiner replaces a member that has lost its data.
  await first[2]?.kill()
  const joiner = await cluster.start('c')
  await joiner.call('open', store)
  const joined = await joiner.call('measure')
  expectSize(joined)
  addTurn(`join (${seconds(joined.wallMs)}, ${seconds(joined.cpuMs)} CPU), joiner`, joined)
  addTurn('join, loader', await loader.call('measure'))
  addMemory('joining', joined, running)

  const survivors = [joiner, ...first.slice(1, 2)]
  await Promise.all(survivors.map((survivor) => survivor.call('measure')))
  await loader.kill()
  await Promise.all(survivors.map((survivor) => survivor.call('keepWriting', 5000)))
  const results = await Promise.all(survivors.map((survivor) => survivor.call('measure')))
  addTurn('failover', results.find(({ role }) => role === 'loader') ?? fail('no process has taken over'))
}

/** @param {Cluster} cluster */
async function restart(cluster) {
  const directory = mkdtempSync(join(tmpdir(), 'tsunagi-large-store-'))
  const store = { directory, ...(options.members && { members: [Cluster.nodeName('a')] }) }
  try {
    const before = await cluster.start('a')
    await before.call('open', store)
    await before.call('fill', sessions, bytes)
    const running = await before.call('measure')
    // Rewritten sessions leave a long log behind the snapshot, as in a store that has been in use.
    await before.call('fill', Math.floor(sessions * 0.9), bytes)
    await before.kill()

    const after = await cluster.start('a')
    await after.call('open', store)
    const restarted = await after.call('measure')
    expectSize(restarted)
    addTurn(`restart from disk (${seconds(restarted.wallMs)}, ${seconds(restarted.cpuMs)} CPU)`, restarted)
    addMemory('restarting', restarted, running)
  } finally {
    await cluster.close()
    rmSync(directory, { recursive: true })
  }
}

/**
 * A process returns with a directory in which every session is outdated, as after a long time between two deploys.
 *
 * @param {Cluster} cluster
 */
async function rejoin(cluster) {
  if (options.members) return

  const directory = mkdtempSync(join(tmpdir(), 'tsunagi-large-store-'))
  try {
    const before = await cluster.start('a')
    await before.call('open', { directory: join(directory, 'a') })
    await before.call('fill', sessions, bytes)
    const running = await before.call('measure')

    const loader = await cluster.start('b')
    // A vote never moves from a directory into memory.
    await loader.call('open', { directory: join(directory, 'b') })
    await before.kill()
    await loader.call('fill', sessions, bytes)

    const after = await cluster.start('a')
    await after.call('open', { directory: join(directory, 'a') })
    const rejoined = await after.call('measure')
    expectSize(rejoined)
    addTurn(`join with an outdated directory (${seconds(rejoined.wallMs)}, ${seconds(rejoined.cpuMs)} CPU)`, rejoined)
    addMemory('rejoining', rejoined, running)
  } finally {
    await cluster.close()
    rmSync(directory, { recursive: true })
  }
}

/** @param {Cluster} cluster */
async function expiry(cluster) {
  const process = await cluster.start('a')
  await process.call('open', options.members ? { members: [Cluster.nodeName('a')] } : {})
  const { written, removed } = await process.call('expire', sessions)

  const rate = (/** @type {number} */ perSecond) => Math.round(perSecond).toLocaleString('en')
  addRow({
    measurement: 'expired keys removed per second',
    result: rate(removed),
    target: `≥ ${rate(written)} (keys written per second)`,
    met: removed >= written,
  })
}

/** @param {{ measurement: string, result: string, target: string, met: boolean }} row */
function addRow({ measurement, result, target, met }) {
  console.log(`| ${measurement} | ${result} | ${target} | ${met ? 'yes' : 'no'} |`)
  if (!met) process.exitCode = 1
}

/** @typedef {import('./large-store/process.mjs').Measurement} Measurement */

/** @param {string} phase @param {Measurement} measured */
function addTurn(phase, { longestTurn: { wallMs, cpuMs } }) {
  addRow({
    measurement: `longest event-loop turn: ${phase}`,
    result: `${Math.round(wallMs)} ms wall, ${Math.round(cpuMs)} ms CPU`,
    target: `≤ ${MAX_TURN_MS} ms`,
    met: wallMs <= MAX_TURN_MS,
  })
}

/** @param {string} phase @param {Measurement} measured @param {Measurement} running */
function addMemory(phase, { peakRssBytes }, { rssBytes }) {
  const ratio = peakRssBytes / rssBytes
  const megabytes = (/** @type {number} */ size) => Math.round(size / 2 ** 20)
  addRow({
    measurement: `peak RSS of a ${phase} process, relative to a running one`,
    result: `${ratio.toFixed(2)}× (${megabytes(peakRssBytes)} MB, ${megabytes(rssBytes)} MB)`,
    target: `≤ ${MAX_MEMORY_RATIO}×`,
    met: ratio <= MAX_MEMORY_RATIO,
  })
}

/** @param {Measurement} measured */
function expectSize({ size }) {
  if (size !== sessions) fail(`the store has ${size} of ${sessions} sessions`)
}

/** @param {number} ms */
function seconds(ms) {
  return `${(ms / 1000).toFixed(1)} s`
}

/** @param {string} message @returns {never} */
function fail(message) {
  throw new Error(message)
}
