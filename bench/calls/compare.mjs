/**
 * The headline comparison: the cost of a call and of a one-way message between two services, for Tsunagi and its
 * alternatives, with and without encryption. Tsunagi's encrypted link is the one that it uses between machines. Writes
 * `results/compare.md` and `results/compare.svg`. Needs `openssl`, and Linux to read other processes' CPU time.
 *
 *     node bench/calls/compare.mjs [--rounds 3] [--ms 1000] [--only proxy,tsunagi,json,join]
 */
import { mkdirSync, writeFileSync } from 'node:fs'
import { loadavg } from 'node:os'
import { parseArgs } from 'node:util'
import { barChart } from '../harness/chart.mjs'
import { describeMachine, describeVersions } from '../harness/machine.mjs'
import { asMarkdown, asText, table } from '../harness/report.mjs'
import { Results } from '../harness/results.mjs'
import { onPath, Stage } from '../harness/stage.mjs'
import { judge } from '../harness/targets.mjs'
import { count, microseconds, perSecond, preciseMicroseconds } from '../harness/units.mjs'
import { contenders } from '../participants/contenders.mjs'
import { measureCalls, measureLargeSends, measureLatency, measureRows, measureSends } from '../work/efficiency.mjs'
import { runJoin } from '../work/mesh.mjs'

const COMMAND_TIMEOUT_MS = 120_000
const MEASURES = { calls: measureCalls, sends: measureSends, rows: measureRows, large: measureLargeSends }

/** @type {(name: string, work: string) => [string, string, string]} */
const cpu = (name, work) => [work, name, 'CPU ns']

/** @type {readonly import('../harness/targets.mjs').Target[]} */
const targets = [
  {
    title: 'CPU per node.call, relative to JSON lines',
    ours: cpu('tsunagi', 'calls'),
    theirs: cpu('json', 'calls'),
    atMost: 0.8,
  },
  {
    title: 'CPU per send, relative to JSON lines',
    ours: cpu('tsunagi', 'sends'),
    theirs: cpu('json', 'sends'),
    atMost: 0.8,
  },
  {
    title: 'CPU per proxy call, relative to node.call',
    ours: cpu('proxy', 'calls'),
    theirs: cpu('tsunagi', 'calls'),
    atMost: 1.3,
  },
  ...contenders
    .filter(({ name }) => ['capnweb', 'fastify', 'grpc'].includes(name))
    .map(({ name, title }) => ({
      title: `CPU per proxy call, relative to ${title}`,
      ours: cpu('proxy', 'calls'),
      theirs: cpu(name, 'calls'),
      atMost: 0.15,
    })),
  { title: 'Messages when the 101st node joins', ours: ['join', 'tsunagi', 'messages'], atMost: 1000, unit: count },
]

const names = [...contenders.map(({ name }) => name), 'join']
const { values: options } = parseArgs({
  options: {
    rounds: { type: 'string', default: '3' },
    ms: { type: 'string', default: '1000' },
    only: { type: 'string', default: names.join(',') },
  },
})
const [rounds, ms] = [Number(options.rounds), Number(options.ms)]
const selected = options.only.split(',')
if (!(rounds >= 1 && ms > 0)) throw new Error('--rounds and --ms must be positive numbers')
if (!selected.every((name) => names.includes(name))) throw new Error(`--only accepts ${names.join(', ')}`)

const results = new Results()
/** @type {Set<string>} */
const notes = new Set()

/**
 * Gives a measurement its own stage, so that only its own broker is running. A failure becomes a note in the report.
 *
 * @param {string} title
 * @param {(stage: Stage) => Promise<void>} measure
 */
async function attempt(title, measure) {
  console.error(title)
  const stage = new Stage(COMMAND_TIMEOUT_MS)
  stage.filledHeaps = true
  try {
    await measure(stage)
  } catch (error) {
    notes.add(`${title}: ${error instanceof Error ? error.message : error}`)
    process.exitCode = 1
  } finally {
    await stage.close()
  }
}

/** @param {Stage} stage @param {(typeof contenders)[number]} contender @param {boolean} isEncrypted */
async function measureContender(stage, { name, open, works, broker }, isEncrypted) {
  const pair = await open(stage, isEncrypted)
  const pids = [pair.sender.pid, pair.receiver.pid, broker && stage.serverPid(broker)].filter(Boolean).map(Number)
  for (const work of works) {
    results.add(isEncrypted ? work : `plain ${work}`, name, await MEASURES[work](pair, pids, ms))
    if (work === 'calls' && isEncrypted) results.add(work, name, await measureLatency(pair))
  }
}

async function measureAll() {
  const [load = 0] = loadavg()
  if (load > 0.5) notes.add(`the machine had other work when the run began (load average ${load.toFixed(1)})`)
  const present = contenders.filter(({ name, title, needs }) => {
    const missing = needs.find((program) => !onPath(program))
    if (missing !== undefined && selected.includes(name)) notes.add(`${title}: left out, ${missing} not found`)
    return missing === undefined && selected.includes(name)
  })

  for (let round = 1; round <= rounds; round++) {
    for (const it of present) {
      await attempt(`${round}/${rounds}: ${it.title}`, (stage) => measureContender(stage, it, true))
      await attempt(`${round}/${rounds}: ${it.title}, plain`, (stage) => measureContender(stage, it, false))
    }
  }
  if (selected.includes('join')) {
    await attempt('the 101st node', async (stage) => results.add('join', 'tsunagi', await runJoin(stage)))
  }
}

/** @param {string} title @param {string} work @returns {import('../harness/chart.mjs').Panel} */
function cpuPanel(title, work) {
  const bars = contenders.flatMap(({ name, title }) => {
    const value = results.median(...cpu(name, work))
    if (value === undefined) return []
    return [{ title, value, label: preciseMicroseconds(value), isHighlighted: title.startsWith('Tsunagi') }]
  })
  return { title, bars }
}

function report() {
  const tables = [
    table('Encrypted calls and one-way messages', results, contenders, [
      ['CPU per call', 'calls', 'CPU ns', preciseMicroseconds],
      ['Calls', 'calls', 'per second', perSecond],
      ['Latency', 'calls', 'p50 ns', microseconds],
      ['CPU per call, 100 rows', 'rows', 'CPU ns', preciseMicroseconds],
      ['CPU per message', 'sends', 'CPU ns', preciseMicroseconds],
      ['Messages', 'sends', 'per second', perSecond],
      ['CPU per 1 MiB message', 'large', 'CPU ns', preciseMicroseconds],
    ]),
    table('CPU time without encryption', results, contenders, [
      ['Call', 'plain calls', 'CPU ns', preciseMicroseconds],
      ['Call, 100 rows', 'plain rows', 'CPU ns', preciseMicroseconds],
      ['Message', 'plain sends', 'CPU ns', preciseMicroseconds],
      ['1 MiB message', 'plain large', 'CPU ns', preciseMicroseconds],
    ]),
    {
      title: 'Targets',
      head: ['', 'Measured', 'Target', 'Met'],
      rows: judge(results, targets).map((it) => [it.title, it.measured, it.bound, it.reached ? 'yes' : 'no']),
    },
  ]
  console.log(asText(tables))
  for (const note of notes) console.log(`note: ${note}`)

  const markdown = asMarkdown(tables, {
    date: new Date().toISOString().slice(0, 10),
    command: ['node bench/calls/compare.mjs', ...process.argv.slice(2)].join(' '),
    rounds,
    ms,
    machine: describeMachine(),
    versions: describeVersions(),
    notes: [...notes],
  })
  const chart = barChart([
    cpuPanel('CPU time per encrypted call, 64 callers (lower is better)', 'calls'),
    cpuPanel('CPU time per encrypted call that returns 100 rows, 8 callers (lower is better)', 'rows'),
    cpuPanel('CPU time per encrypted one-way message (lower is better)', 'sends'),
  ])

  const folder = new URL('../results/', import.meta.url)
  mkdirSync(folder, { recursive: true })
  writeFileSync(new URL('compare.md', folder), `${markdown}\n`)
  writeFileSync(new URL('compare.svg', folder), chart)
}

// This also stops the children: each exits when its standard input closes, and the `exit` handler stops the servers.
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP']) process.once(signal, () => process.exit(1))

await measureAll()
report()
