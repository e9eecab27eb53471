/**
 * `node bench/actors/workerd.mjs [--rounds 5]`: a durable counter over HTTP, as an actor and as a Durable Object on a local workerd.
 * Needs Linux, PostgreSQL, and `npm run build` in the root.
 *
 * Each side flushes to the local disk before it replies. CPU time is the server's and its database's,
 * without the client. The temporary directory must be on a real disk.
 */
import { equal } from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { copyFileSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { Pool } from 'undici'
import { repeat } from '../harness/repeat.mjs'
import { processTreeCpuUs } from '../harness/servers.mjs'
import { accepting, freePort } from '../harness/stage.mjs'
import { median } from '../harness/statistics.mjs'
import { finish, startActorHost, temporaryDirectory, thisBuild } from '../participants/actor-host.mjs'

const CALLERS = 64
const CALLS = 3000
const SEQUENTIAL_CALLS = 300
const IDS = 300
const WARM_UP_ROUNDS = 2

const CONFIG = `using Workerd = import "/workerd/workerd.capnp";
const config :Workerd.Config = (
  services = [
    (name = "main", worker = (
      modules = [(name = "main.mjs", esModule = embed "main.mjs")],
      compatibilityDate = "2026-06-01",
      durableObjectNamespaces = [(className = "Counter", uniqueKey = "counter", enableSql = true, preventEviction = true)],
      durableObjectStorage = (localDisk = "disk"),
      bindings = [(name = "counters", durableObjectNamespace = "Counter")])),
    (name = "disk", disk = (path = ".", writable = true)),
    (name = "internet", network = (allow = []))],
  sockets = [(name = "http", address = "127.0.0.1:PORT", http = (), service = "main")]);`

/** @param {number} port */
async function startWorkerd(port) {
  const cwd = temporaryDirectory()
  copyFileSync(new URL('../endpoints/durable-object.mjs', import.meta.url), join(cwd, 'main.mjs'))
  writeFileSync(join(cwd, 'config.capnp'), CONFIG.replace('PORT', `${port}`))
  const require = createRequire(import.meta.url)
  const server = spawn(require('workerd').default, ['serve', 'config.capnp'], { cwd, stdio: 'inherit' })
  process.prependListener('exit', () => server.kill('SIGKILL'))
  return { cpuUs: () => processTreeCpuUs(Number(server.pid)) }
}

/** @param {string} name @param {typeof startWorkerd} start */
async function open(name, start) {
  const port = await freePort()
  const { cpuUs } = await start(port)
  await accepting(port)
  const pool = new Pool(`http://127.0.0.1:${port}`, { connections: CALLERS })
  /** @param {number} id */
  const increment = async (id) => Number(await (await pool.request({ method: 'POST', path: `/${id}` })).body.text())
  return { name, cpuUs, increment, samples: /** @type {number[][]} */ ([]) }
}

const rounds = Number(parseArgs({ options: { rounds: { type: 'string', default: '5' } } }).values.rounds)
const servers = [
  await open('Tsunagi with a `directory`', (port) => startActorHost('directory', thisBuild, port)),
  await open('Tsunagi on PostgreSQL', (port) => startActorHost('PostgreSQL', thisBuild, port)),
  await open('Durable Object on a local workerd', startWorkerd),
]

for (let round = -WARM_UP_ROUNDS; round < rounds; round++) {
  for (const { cpuUs, increment, samples } of round % 2 === 0 ? servers : servers.toReversed()) {
    const before = cpuUs()
    const spreadMs = await repeat(CALLS, CALLERS, (i) => increment(i % IDS))
    const cpu = (cpuUs() - before) / CALLS
    const hotMs = await repeat(CALLS, CALLERS, () => increment(0))
    const latencyMs = (await repeat(SEQUENTIAL_CALLS, 1, (i) => increment(i % IDS))) / SEQUENTIAL_CALLS
    if (round >= 0) samples.push([cpu, (1000 * CALLS) / spreadMs, (1000 * CALLS) / hotMs, latencyMs])
  }
}

console.log(`| | CPU per write, µs | Writes/s, ${IDS} ids | Writes/s, one id | Mean latency, ms |`)
console.log('|---|--:|--:|--:|--:|')
for (const { increment, name, samples } of servers) {
  let total = 0
  for (let id = 0; id < IDS; id++) total += (await increment(id)) - 1
  equal(total, (rounds + WARM_UP_ROUNDS) * (2 * CALLS + SEQUENTIAL_CALLS), `${name} has miscounted`)

  const cells = [0, 1, 2, 3].map((column) => median(samples.map((sample) => Number(sample[column]))))
  console.log(`| ${name} | ${cells.map((cell) => Number(cell.toPrecision(3))).join(' | ')} |`)
}
await finish()
