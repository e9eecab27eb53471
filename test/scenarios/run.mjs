// Runs application scenarios with real processes. See README.md.
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { appendFileSync, existsSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { parseArgs } from 'node:util'
import { programs } from '../kubernetes/control-plane.mjs'
import { rollouts } from '../kubernetes/rollouts.mjs'
import { deploys } from './deploys.mjs'
import { failures, libfaketime } from './failures.mjs'
import { cache, install, installDependencies } from './install.mjs'
import { platformScenarios } from './platforms/platforms.mjs'
import { recipeScenarios } from './recipes/recipes.mjs'
import { cells } from './year/table.mjs'

const PORTS_PER_LANE = 50
const FULL_SIZE = { sessions: 100_000, jobs: 20_000 }
const CELL_SIZE = { sessions: 2000, jobs: 600 }
const scenariosByScript = {
  'year/run-cell.mjs': cells,
  'run-failure.mjs': failures,
  'run-deploy.mjs': deploys,
  'run-production.mjs': { 'deploy/production': {}, 'deploy/production+pooler': {} },
  'recipes/run-recipe.mjs': recipeScenarios,
  'platforms/run-platform.mjs': platformScenarios,
  '../kubernetes/run-rollout.mjs': rollouts,
}
const names = Object.values(scenariosByScript).flatMap(Object.keys)

function exitWithUsage(problem) {
  console.error(`${problem}

Usage: node test/scenarios/run.mjs PACKAGE [SCENARIO ...] [OPTIONS]

  PACKAGE        a packed .tgz or a built checkout
  SCENARIO       a name, in which * matches anything, or "failures" (default: all)
  --sessions N   sessions to seed (default: ${FULL_SIZE.sessions}, or ${CELL_SIZE.sessions} in year/*)
  --jobs N       jobs to seed (default: ${FULL_SIZE.jobs}, or ${CELL_SIZE.jobs} in year/*)
  --deploys N    deploys in platform/* (default: 20, or 3 where each waits for a lock)
  --repeat N     runs of each scenario (default: 1)
  --at-once N    concurrent runs (default: 1)
  --shard I/N    only every Nth run, starting with the Ith
  --handler NAME the SIGTERM handler: "leave" (default), or "manual", which drains HTTP and stops the adapters itself

Scenarios:
  ${names.join('\n  ')}`)
  process.exit(2)
}

function parseCommandLine() {
  const counts = ['sessions', 'jobs', 'deploys', 'repeat', 'at-once']
  const options = Object.fromEntries([...counts, 'shard', 'handler'].map((option) => [option, { type: 'string' }]))
  const { positionals, values } = parseArgs({ allowPositionals: true, options })

  const [path, ...patterns] = positionals
  if (path === undefined) throw new Error('PACKAGE is missing')

  const [sessions, jobs, deploys, repeat = 1, atOnce = 1] = counts.map((option) => {
    if (values[option] === undefined) return undefined
    const value = Number(values[option])
    if (!Number.isInteger(value) || value < 1) throw new Error(`--${option} must be a positive integer`)
    return value
  })

  const [, index, count] = /^(\d+)\/(\d+)$/.exec(values.shard ?? '1/1')?.map(Number) ?? []
  if (!(index >= 1 && index <= count)) throw new Error('--shard must look like 1/3')
  const isInShard = (_run, position) => position % count === index - 1

  const { handler = 'leave' } = values
  if (!['leave', 'manual'].includes(handler)) throw new Error('--handler must be leave or manual')

  const selected = (patterns.length > 0 ? patterns : ['*']).flatMap((pattern) => {
    if (pattern === 'failures') return Object.keys(failures)
    const expression = new RegExp(`^${pattern.replace(/[^\w*]/g, '\\$&').replaceAll('*', '.*')}$`)
    const matches = names.filter((name) => expression.test(name))
    if (matches.length === 0) throw new Error(`No scenario matches ${pattern}`)
    return matches
  })
  return {
    path,
    handler,
    selected: [...new Set(selected)],
    sizeOf(name) {
      const fallback = name in cells ? CELL_SIZE : FULL_SIZE
      return { sessions: sessions ?? fallback.sessions, jobs: jobs ?? fallback.jobs, deploys }
    },
    repeat,
    atOnce,
    isInShard,
  }
}

let commandLine
try {
  commandLine = parseCommandLine()
} catch (error) {
  exitWithUsage(error.message)
}
const { path, handler, selected, sizeOf, repeat, atOnce } = commandLine

const isCut = (name) => name.startsWith('cut-link/')
installDependencies()
const build = install(path, handler)

/** Returns what a scenario needs and this machine lacks, if anything. */
function missingFor(name) {
  const has = (...tools) => process.getuid() === 0 && tools.every((tool) => spawnSync('which', [tool]).status === 0)
  if (name.startsWith('deploy/production') && !existsSync('/usr/lib/postgresql')) return 'scripts/services-setup.sh'
  if (name === 'clock-set' && libfaketime === undefined) return 'libfaketime'
  if (isCut(name) && !has('ip', 'nft', 'nsenter', 'unshare')) return 'root, iproute2, nftables and util-linux'
  if (name === 'new-container' && !has('unshare')) return 'root and util-linux'
  if (name in recipeScenarios && !has('dnsmasq', 'erl', 'ip', 'nft', 'nsenter', 'pg_ctlcluster', 'unshare'))
    return 'root, scripts/otp-setup.sh and scripts/services-setup.sh'
  if (name in platformScenarios && !has('dnsmasq', 'ip', 'nsenter', 'unshare'))
    return 'root and scripts/services-setup.sh'
  if (name in cells && !has('dnsmasq', 'ip', 'nft', 'nsenter', 'pg_ctlcluster', 'redis-server', 'unshare'))
    return 'root and scripts/services-setup.sh'
  if (cells[name]?.setup.server === 'pooler' && !has('pgbouncer')) return 'root and scripts/services-setup.sh'
  if (name in rollouts && !has('ip', 'nsenter', 'openssl', 'unshare')) return 'root, iproute2, OpenSSL and util-linux'
  if (name in rollouts && !existsSync(programs)) return 'test/kubernetes/setup.sh'
}

/** Runs a scenario in its own process, which kills its children when it exits. Resolves with whether it passed. */
async function run(name, title, lane) {
  const logFile = join(cache, `${title.replace(/[^\w+]+/g, '-')}.log`)
  const script = Object.keys(scenariosByScript).find((file) => name in scenariosByScript[file])
  const isolation = isCut(name) || name in rollouts ? ['unshare', '--net'] : []
  if (name in recipeScenarios || name in cells || name in platformScenarios)
    isolation.push('unshare', '--net', '--ipc', '--pid', '--mount-proc', '--kill-child')
  const [command, ...args] = [...isolation, process.execPath, fileURLToPath(new URL(script, import.meta.url))]

  const size = sizeOf(name)
  const child = spawn(command, [...args, JSON.stringify({ name, title, build, size, logFile })], {
    env: { ...process.env, SCENARIO_PORT: String(Number(process.env.SCENARIO_PORT ?? 28_000) + PORTS_PER_LANE * lane) },
    stdio: ['ignore', 'inherit', 'inherit', 'ipc'],
  })
  const [code] = await once(child, 'exit')
  return code === 0
}

const counts = { numPassedTests: 0, numFailedTests: 0 }
const retried = []
const pending = Array.from({ length: repeat }, (_, round) =>
  selected.map((name) => ({ name, title: repeat === 1 ? name : `${name} #${round + 1}` })),
)
  .flat()
  .filter(commandLine.isInShard)
  .values()

async function runLane(lane) {
  for (const { name, title } of pending) {
    if (cells[name]?.outcome.notApplicable !== undefined) {
      console.log(`${title}: not applicable, because ${cells[name].outcome.notApplicable}`)
      continue
    }

    const missing = missingFor(name)
    if (missing !== undefined) {
      console.log(`${title}: skipped, because it needs ${missing}`)
      if (process.env.TSUNAGI_REQUIRE_INTEROP === '1') counts.numFailedTests++
      continue
    }

    // CI retries a failure scenario once, because its latency limits depend on the machine. A deploy gets no second chance.
    const mayRetry = process.env.CI === 'true' && name in failures
    let hasPassed = await run(name, title, lane)
    if (!hasPassed && mayRetry) {
      retried.push(`scenario ${title}`)
      hasPassed = await run(name, `${title} retry`, lane)
    }
    counts[hasPassed ? 'numPassedTests' : 'numFailedTests']++
  }
}

for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => process.exit(130))
await Promise.all(Array.from({ length: atOnce }, (_, lane) => runLane(lane)))
for (const title of retried) {
  console.log(`RETRIED ${title}`)
  if (process.env.TSUNAGI_RETRY_LOG) appendFileSync(process.env.TSUNAGI_RETRY_LOG, `${title}\n`)
}
console.log(`${counts.numPassedTests} passed, ${counts.numFailedTests} failed`)

// .ci/steps reads this subset of Vitest's JSON report.
const report = process.env.TSUNAGI_TEST_REPORT
if (report !== undefined) writeFileSync(report, JSON.stringify(counts))
if (counts.numFailedTests > 0) process.exitCode = 1
