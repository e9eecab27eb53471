/**
 * `node bench/queues/large-queue.mjs [--jobs 250000] [--events 10000] [--only jobs,events,warm,cold] [--profile DIRECTORY]`
 *
 * Measures BullMQ queues at a large size, with real processes. Run `npm run build` first.
 *
 * - `jobs`: one process holds waiting jobs with 200 bytes of data each, and two more join. The serving process is killed.
 *   Then all processes are killed, and one restarts from its directory.
 * - `events`: the serving process is killed after it has stored the events in separate writes.
 * - `warm` and `cold`: the jobs are on PostgreSQL, with two standbys of that kind. The serving process is killed, and then
 *   its successor leaves. Each time, one `add` has to outlast the takeover.
 *
 * Each result is shown as wall time and as CPU time of the main thread, which other load on the machine affects less.
 * Exits with 1 if a target is missed. Targets are wall times, except for a standby's longest turn.
 * `--profile` writes CPU profiles of the processes that take over.
 */
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { Session } from 'node:inspector/promises'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { parseArgs } from 'node:util'
import { startPostgres } from '../harness/servers.mjs'

const TURN_TARGET_MS = 200
/** In CPU time, for a standby on PostgreSQL that takes over. */
const STANDBY_TURN_TARGET_MS = 50
const JOBS_FAILOVER_TARGET_MS = 5_000
const EVENTS_FAILOVER_TARGET_MS = 500
/** The timeout of `add`. */
const TAKEOVER_TARGET_MS = 30_000
const TIMEOUT_MS = 240_000
const BULK_SIZE = 1_000
const THREAD_STATS = '/proc/thread-self/schedstat'

/** @typedef {{ directory?: string | undefined, stores?: string, standby?: 'warm' | 'cold' }} Storage */
/** @typedef {{ name: string, peers: string[], epmd: number } & Storage} ProcessOptions */
/** @typedef {{ wall: number, cpu: number }} Duration */
/** @typedef {{ turn: Duration, cpu: number }} Usage */

// --- In each child process ---

const hasThreadStats = existsSync(THREAD_STATS)

/** The main thread's CPU time in ms. Outside Linux, this includes the other threads. */
function cpuTime() {
  if (hasThreadStats) return Number.parseInt(readFileSync(THREAD_STATS, 'utf8'), 10) / 1e6
  const { system, user } = process.cpuUsage()
  return (system + user) / 1000
}

/** Returns a function that reports the longest event-loop turn and the CPU time since its previous call. */
function watchEventLoop() {
  let last = { wall: performance.now(), cpu: cpuTime() }
  let turn = { wall: 0, cpu: 0 }
  let startCpu = last.cpu

  const sample = () => {
    const now = { wall: performance.now(), cpu: cpuTime() }
    turn = { wall: Math.max(turn.wall, now.wall - last.wall), cpu: Math.max(turn.cpu, now.cpu - last.cpu) }
    last = now
  }
  setInterval(sample, 2)

  return () => {
    sample()
    const usage = { turn, cpu: last.cpu - startCpu }
    turn = { wall: 0, cpu: 0 }
    startCpu = last.cpu
    return usage
  }
}

/** @param {ProcessOptions} options */
async function serve({ directory, epmd, name, peers, standby, stores }) {
  process.on('disconnect', () => process.exit())
  const { Queue, QueueEvents } = await import('bullmq')
  const { startNode } = await import('../../dist/index.js')
  const { createTsunagiBackend } = await import('../../dist/adapters/bullmq/index.js')

  const usage = watchEventLoop()
  const logger = { debug() {}, info() {}, warn() {}, error: console.error }
  const listen = { host: '127.0.0.1' }
  const node = await startNode({
    name,
    cookie: 'bench',
    epmd: { port: epmd },
    connectTo: peers,
    listen,
    logger,
    stores: stores ?? 'memory:',
  })
  const connection = { node, directory, standby }
  const queue = new Queue('mails', { connection }, createTsunagiBackend)
  queue.on('error', () => {})
  const profiler = new Session()

  /** @type {Record<string, (argument: any) => unknown>} */
  const commands = {
    usage,
    server: () => node.service('bullmq_queues').node,
    ready: () => queue.waitUntilReady().then(() => {}),
    add: () => queue.add('mail', {}).then(({ id }) => id),
    leave: () => queue.close().then(() => node.leave()),
    async count() {
      for (;;) {
        const count = await queue.getWaitingCount().catch(() => undefined)
        if (count !== undefined) return count
      }
    },
    async copy() {
      await queue.getWaitingCount()
      await node.store({ name: 'bullmq', ...(directory && { directory }) }).ready({ timeout: TIMEOUT_MS })
    },
    async addJobs(count) {
      for (let added = 0; added < count; added += BULK_SIZE) {
        const job = (/** @type {unknown} */ _, /** @type {number} */ i) => ({
          name: 'mail',
          data: { text: `${added + i}`.padEnd(190, 'x') },
          // A tenth of the jobs are delayed, in random order, so that restoring them has to sort.
          opts: i % 10 === 0 ? { delay: Math.round(3_600_000 * (1 + Math.random())) } : {},
        })
        await queue.addBulk(Array.from({ length: Math.min(BULK_SIZE, count - added) }, job))
      }
    },
    async addEvents(count) {
      await new QueueEvents('mails', { connection }, createTsunagiBackend).on('error', () => {}).waitUntilReady()
      const job = await queue.add('mail', {})
      for (let i = 0; i < count; i++) await job.updateProgress(i)
    },
    async startProfile() {
      profiler.connect()
      await profiler.post('Profiler.enable')
      await profiler.post('Profiler.start')
    },
    async saveProfile(path) {
      writeFileSync(path, JSON.stringify((await profiler.post('Profiler.stop')).profile))
    },
  }
  process.on('message', async (/** @type {[string, unknown]} */ [command, argument]) => {
    process.send?.({ result: await commands[command]?.(argument) })
  })
  process.send?.({})
}

// --- In the parent process ---

class Child {
  /** @param {ProcessOptions} options */
  constructor(options) {
    this.name = options.name
    this.process = fork(fileURLToPath(import.meta.url), [JSON.stringify(options)])
    this.exited = once(this.process, 'exit')
    this.started = this.#reply()
  }

  /** @param {string} command @param {unknown} [argument] */
  ask(command, argument) {
    this.process.send([command, argument])
    return this.#reply()
  }

  async kill() {
    this.process.kill('SIGKILL')
    await this.exited
  }

  async #reply() {
    const crashed = this.exited.then(() => Promise.reject(new Error(`${this.name} has exited`)))
    const replied = once(this.process, 'message', { signal: AbortSignal.timeout(TIMEOUT_MS) })
    const [{ result }] = await Promise.race([replied, crashed])
    return result
  }
}

async function freePort() {
  const server = createServer().listen(0, '127.0.0.1')
  await once(server, 'listening')
  const { port } = /** @type {import('node:net').AddressInfo} */ (server.address())
  await once(server.close(), 'close')
  return port
}

/** @param {string} label @param {Duration} duration @param {Partial<Duration>} [target] */
function report(label, { cpu, wall }, target = {}) {
  const ms = (/** @type {number} */ value) => `${Math.round(value)} ms`.padStart(10)
  const isMissed = wall > (target.wall ?? wall) || cpu > (target.cpu ?? cpu)
  if (isMissed) process.exitCode = 1
  const limit = target.cpu ?? target.wall
  const unit = target.cpu === undefined ? '' : ' of CPU'
  const verdict = limit === undefined ? '' : `${ms(limit)}${unit}  ${isMissed ? 'MISSED' : 'met'}`
  console.log(`${label.padEnd(44)}${ms(wall)}${ms(cpu)}${verdict}`)
}

/** Reports how long an action took, and the longest event-loop turn of any of the children in that time. */
async function measure(
  /** @type {string} */ label,
  /** @type {Child[]} */ children,
  /** @type {() => Promise<unknown>} */ action,
  /** @type {number | undefined} */ target = undefined,
  /** @type {Partial<Duration>} */ turnTarget = { wall: TURN_TARGET_MS },
) {
  const start = performance.now()
  await action()
  const wall = performance.now() - start

  /** @type {Usage[]} */
  const usages = await Promise.all(children.map((child) => child.ask('usage')))
  const max = (/** @type {(usage: Usage) => number} */ pick) => Math.max(...usages.map(pick))
  report(`${label}: duration`, { wall, cpu: max(({ cpu }) => cpu) }, target === undefined ? {} : { wall: target })
  const turn = { wall: max(({ turn }) => turn.wall), cpu: max(({ turn }) => turn.cpu) }
  report(`${label}: longest turn`, turn, turnTarget)
}

/** @param {'jobs' | 'events'} kind @param {number} size @param {string | undefined} profiles */
async function run(kind, size, profiles) {
  const epmd = await freePort()
  const root = mkdtempSync(join(tmpdir(), 'bench-large-queue-'))
  /** @type {Child[]} */
  const children = []
  const start = (/** @type {string} */ alive, /** @type {Child[]} */ peers = []) => {
    const directory = kind === 'jobs' ? join(root, alive) : undefined
    const child = new Child({ name: `${alive}@127.0.0.1`, peers: peers.map(({ name }) => name), epmd, directory })
    children.push(child)
    return child
  }
  const askAll = (/** @type {Child[]} */ all, /** @type {string} */ command) =>
    Promise.all(all.map((child) => child.started.then(() => child.ask(command))))

  try {
    const first = start('a')
    await first.started
    await first.ask(kind === 'jobs' ? 'addJobs' : 'addEvents', size)
    const count = await first.ask('count')
    const expectCount = async (/** @type {Child[]} */ all) => {
      const counts = await askAll(all, 'count')
      if (counts.some((it) => it !== count)) throw new Error(`expected ${count} waiting jobs, found ${counts}`)
    }

    await first.ask('usage')
    const survivors = [start('b', [first]), start('c', [first])]
    await measure(`${size} ${kind}, join`, [first, ...survivors], () => askAll(survivors, 'copy'))

    // Lets the joiners finish writing their directories.
    await sleep(3_000)
    if ((await first.ask('server')) !== first.name) throw new Error('the queues moved during the join')
    if (profiles !== undefined) await askAll(survivors, 'startProfile')
    await askAll(survivors, 'usage')
    const target = kind === 'jobs' ? JOBS_FAILOVER_TARGET_MS : EVENTS_FAILOVER_TARGET_MS
    await measure(`${size} ${kind}, failover`, survivors, () => first.kill().then(() => expectCount(survivors)), target)
    if (profiles !== undefined) {
      for (const child of survivors) await child.ask('saveProfile', join(profiles, `${kind}-${child.name}.cpuprofile`))
    }
    if (kind === 'events') return

    // Once c has left, b is the only voter, and can restart alone.
    await survivors[1]?.ask('leave')
    await Promise.all(survivors.map((child) => child.kill()))
    const restarted = [start('b')]
    await measure(`${size} ${kind}, restart`, restarted, () => expectCount(restarted))
  } finally {
    await Promise.all(children.map((child) => child.kill()))
    rmSync(root, { recursive: true, force: true })
  }
}

/** @param {'warm' | 'cold'} standby @param {number} size @param {string | undefined} profiles */
async function runOnPostgres(standby, size, profiles) {
  const [epmd, server] = [await freePort(), await startPostgres()]
  /** @type {Child[]} */
  const children = []
  const start = async (/** @type {string} */ alive) => {
    const peers = children.map(({ name }) => name)
    const child = new Child({ name: `${alive}@127.0.0.1`, peers, epmd, standby, stores: server.url })
    children.push(child)
    await child.started
    await child.ask('ready')
    return child
  }

  try {
    const first = await start('a')
    await first.ask('addJobs', size)
    const [second, third] = [await start('b'), await start('c')]
    const count = await third.ask('count')
    const turnTarget = { cpu: STANDBY_TURN_TARGET_MS }

    if (profiles !== undefined) await second.ask('startProfile')
    await second.ask('usage')
    const failover = () => first.kill().then(() => third.ask('add'))
    await measure(`${size} jobs, ${standby} failover`, [second], failover, TAKEOVER_TARGET_MS, turnTarget)
    if (profiles !== undefined) await second.ask('saveProfile', join(profiles, `${standby}-${second.name}.cpuprofile`))
    if ((await third.ask('server')) !== second.name) throw new Error(`${second.name} did not take over`)

    await third.ask('usage')
    const handover = () => second.ask('leave').then(() => third.ask('add'))
    await measure(`${size} jobs, ${standby} handover`, [third], handover, TAKEOVER_TARGET_MS, turnTarget)
    if ((await third.ask('count')) !== count + 2) throw new Error('jobs were lost or duplicated')
  } finally {
    await Promise.all(children.map((child) => child.kill()))
    await server.stop()
  }
}

async function main() {
  const { values } = parseArgs({
    options: {
      jobs: { type: 'string', default: '250000' },
      events: { type: 'string', default: '10000' },
      only: { type: 'string', default: 'jobs,events,warm,cold' },
      profile: { type: 'string' },
    },
  })

  console.log(`${''.padEnd(44)}${['wall', 'CPU', 'target'].map((title) => title.padStart(10)).join('')}`)
  for (const kind of /** @type {const} */ (['jobs', 'events'])) {
    if (values.only.split(',').includes(kind)) await run(kind, Number(values[kind]), values.profile)
  }
  for (const standby of /** @type {const} */ (['warm', 'cold'])) {
    if (values.only.split(',').includes(standby)) await runOnPostgres(standby, Number(values.jobs), values.profile)
  }
}

if (process.send === undefined) await main()
else await serve(JSON.parse(/** @type {string} */ (process.argv[2])))
