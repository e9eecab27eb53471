/**
 * Measures the CPU time that monitoring adds to a call, on both of its nodes. The same two nodes make short batches of
 * calls with monitoring switched off and on in turn, so that the machine's load and the JIT affect all modes alike.
 * Each side reads the clock at the end of a call even while monitoring is off, so that cost is not included.
 */
import { openObservatory } from '../../dist/observe/index.js'
import { startCluster } from '../../dist/testing/index.js'

const BUDGET = 0.03
const CALLERS = 64
const CALLS_PER_CALLER = 16
const WARM_UP_ROUNDS = 20
const PAYLOAD = { id: 42, name: 'tea', price: 3.5, tags: ['green', 'loose'], inStock: true }

/** @typedef {'off' | 'default' | 'scraped and watched'} Mode */
/** @type {readonly Mode[]} */
const MODES = ['off', 'default', 'scraped and watched']

/** @param {number} rounds */
export async function measureCalls(rounds) {
  const cluster = await startCluster(2, { dashboard: { port: 0, processMetrics: false } })
  const [caller, provider] = cluster.nodes
  const bench = { echo: async (/** @type {unknown} */ value) => value }
  provider.expose({ bench })
  await provider.start({ handleCall: (request) => request }, { name: 'echo' })

  for (const node of cluster.nodes) {
    await (await fetch(`${node.dashboard?.url}metrics`)).text()
  }
  openObservatory(caller).follow(() => {})

  const proxy = /** @type {typeof bench} */ (/** @type {unknown} */ (caller.proxy('bench')))
  const server = { name: 'echo', node: provider.name }
  const workloads = { 'typed call': () => proxy.echo(PAYLOAD), 'GenServer call': () => caller.call(server, PAYLOAD) }
  const setMode = createSwitch(caller, provider)

  for (const [title, call] of Object.entries(workloads)) {
    const times = await runRounds(call, setMode, rounds)
    console.log(`${title}: ${median(times.map(({ off }) => off)).toFixed(2)} µs of CPU without monitoring`)
    for (const mode of MODES.slice(1)) {
      const overhead = median(times.map((round) => round[mode] / round.off)) - 1
      console.log(`  ${mode.padEnd(22)}${(overhead * 100).toFixed(1)}% more`)
      if (overhead > BUDGET) process.exitCode = 1
    }
  }
  await cluster.close()
}

/**
 * No option turns the statistics off, so this replaces the functions that record them.
 *
 * @param {Node} caller
 * @param {Node} provider
 * @typedef {import('../../dist/index.js').TsunagiNode} Node
 */
function createSwitch(caller, provider) {
  const callsOf = (/** @type {any} */ node) => node[Symbol.for('tsunagi.node-internals')].calls
  const { responseTimes, durations } = callsOf(caller).core.processes
  const { core, stats } = callsOf(provider)
  const method = stats.add('bench', ['echo'], false).get('echo')
  if (method === undefined) throw new Error('the method has no statistics')
  const [recordResponse, recordMethod, skip] = [responseTimes.record, method.record, () => {}]

  return (/** @type {Mode} */ mode) => {
    responseTimes.record = mode === 'off' ? skip : recordResponse
    method.record = mode === 'off' ? skip : recordMethod
    for (const it of [durations.outgoing, core.processes.durations.served]) it.isEnabled = mode === MODES[2]
  }
}

/**
 * Returns each round's CPU time per call in each mode, in microseconds.
 *
 * @param {() => Promise<unknown>} call
 * @param {(mode: Mode) => void} setMode
 * @param {number} rounds
 */
async function runRounds(call, setMode, rounds) {
  const callRepeatedly = async () => {
    for (let i = 0; i < CALLS_PER_CALLER; i++) await call()
  }

  const times = []
  for (let round = 0; round < WARM_UP_ROUNDS + rounds; round++) {
    const time = { off: 0, default: 0, 'scraped and watched': 0 }
    const first = round % MODES.length
    for (const mode of [...MODES.slice(first), ...MODES.slice(0, first)]) {
      setMode(mode)
      const before = process.cpuUsage()
      await Promise.all(Array.from({ length: CALLERS }, callRepeatedly))
      const { user, system } = process.cpuUsage(before)
      time[mode] = (user + system) / (CALLERS * CALLS_PER_CALLER)
    }
    times.push(time)
  }
  return times.slice(WARM_UP_ROUNDS)
}

/** @param {number[]} values */
function median(values) {
  return values.toSorted((a, b) => a - b)[values.length >> 1] ?? Number.NaN
}
