/**
 * `npm run bench:all [-- SECTION …]`: measures every figure in `docs/reference/benchmarks.md` and
 * `bench/README.md`, and writes the reports to `results/all.md`. Takes 1 to 3 hours. Exits with 1 if a benchmark
 * fails, or reports a missed target that way.
 */
import { spawnSync } from 'node:child_process'
import { appendFileSync, mkdirSync, writeFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import { describeMachine, describeVersions } from './harness/machine.mjs'

/** @type {Record<string, string>} */
const COMMANDS = {
  calls: 'node calls/compare.mjs',
  ratios: 'node calls/ratios.mjs',
  'typed-calls': 'node calls/typed-calls.mjs',
  streams: 'node calls/streams.mjs',
  'call-memory': 'node calls/call-memory.mjs',
  monitoring: 'node calls/observe.mjs calls',
  'large-messages': 'node calls/large-messages.mjs',
  actors: 'node actors/actors.mjs',
  'actor-storage': 'node actors/actor-storage.mjs',
  'actor-deletions': 'node actors/deletions.mjs',
  'durable-actors': 'node actors/durable-actors.mjs',
  workerd: 'node actors/workerd.mjs',
  footprint: 'node footprint.mjs',
  'retained-memory': 'node retained-memory.mjs',
  connections: 'node actors/actor-connections.mjs',
  'pubsub-and-store': 'node run.mjs --only pubsub,store --rounds 3',
  'write-cost': 'node cost.mjs --only writes',
  commits: 'node store/postgres-commits.mjs',
  snapshot: 'node store/postgres-snapshot.mjs',
  pooler: 'node store/pooler.mjs',
  'engine-writes': 'node store/engine-writes.mjs',
  'redis-cluster': 'node store/redis-cluster.mjs',
  'default-writes': 'node store/default-writes.mjs',
  servers: 'node store/server-engines.mjs',
  'server-recovery': 'node store/server-recovery.mjs',
  'consistent-reads': 'node store/consistent-reads.mjs --seconds 1',
  'large-store': 'node store/large-store.mjs',
  'durable-writes': 'node store/durable-writes.mjs',
  'quorum-cost': 'node store/quorum-cost.mjs',
  operations: 'node store/operations.mjs',
  interfaces: 'node interfaces.mjs',
  copies: 'node store/copies.mjs',
  watches: 'node store/watches.mjs',
  rejoin: 'node store/rejoin.mjs',
  bullmq: 'node queues/bullmq.mjs --only memory,copies,disks --workers 1',
  'postgres-libraries': 'node store/postgres-libraries.mjs',
  'large-queue': 'node queues/large-queue.mjs',
  elixir: 'elixir elixir/elixir.exs 3',
}

const directory = fileURLToPath(new URL('.', import.meta.url))
const reportFile = new URL('results/all.md', import.meta.url)

const sections = process.argv.length > 2 ? process.argv.slice(2) : Object.keys(COMMANDS)
const unknown = sections.find((name) => !Object.hasOwn(COMMANDS, name))
if (unknown !== undefined) {
  console.error(`There is no section "${unknown}". Use ${Object.keys(COMMANDS).join(', ')}.`)
  process.exit(2)
}

mkdirSync(new URL('.', reportFile), { recursive: true })
const setup = Object.entries({ ...describeMachine(), ...describeVersions() }).map(
  ([name, value]) => `- ${name}: ${value}`,
)
writeFileSync(reportFile, `# Benchmark results\n\n${setup.join('\n')}\n`)

for (const name of sections) {
  const command = COMMANDS[name] ?? ''
  const [program = '', ...args] = command.split(' ')
  const startedAt = performance.now()
  const { error, signal, status, stdout } = spawnSync(program, args, {
    cwd: directory,
    encoding: 'utf8',
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  if (status !== 0) process.exitCode = 1

  const seconds = Math.round((performance.now() - startedAt) / 1000)
  const outcome =
    error === undefined ? `exited with ${signal ?? status} after ${seconds} s` : `failed: ${error.message}`
  const section = `\n## ${name}\n\n\`${command}\` ${outcome}.\n\n${stdout ?? ''}`
  appendFileSync(reportFile, section)
  console.log(section)
}
