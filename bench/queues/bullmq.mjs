/**
 * `node bench/queues/bullmq.mjs [--rounds 3] [--jobs 10000] [--warm-up 30000] [--only memory,copies,disks,killed]
 * [--workers 1,2]`
 *
 * Compares BullMQ on `tsunagi/bullmq` with BullMQ on `redis-server`, in interleaved rounds. Run `npm run build` in the
 * root and `npm ci` here first.
 *
 * One process adds 200-byte jobs, 50 at a time, and workers process them with a concurrency of 50. CPU time is summed
 * over all processes. Every participant first runs `--warm-up` jobs, so that the JIT compiler has finished its work.
 *
 * - `memory`: one process holds the queues, and Redis has no persistence.
 * - `copies`: three processes hold replicas. Redis runs alone, and then with two replicas. It replicates
 *   asynchronously, whereas Tsunagi replies only when another node has the change.
 * - `disks`: three processes with a `directory`, and both Redis setups with `appendfsync always`.
 * - `killed`: the time until a killed worker's job is retried, even if that process served the queues. With Redis, this
 * takes a minute.
 */
import { fork, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { connect } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as after } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { parseArgs } from 'node:util'

const TEXT = 'x'.repeat(170)
/** A port below the ephemeral range. */
const port = () => 15_000 + Math.floor(Math.random() * 17_000)
/** Milliseconds on a clock that all processes of the machine share. */
const now = () => Number(process.hrtime.bigint()) / 1e6

if (process.send === undefined) await measure()
else await run(JSON.parse(/** @type {string} */ (process.argv[2])))

/** @typedef {{ name: string, names: string[], epmd: number, redis?: number, directory?: string, serve?: boolean }} Part */

/** @typedef {'redis' | 'replicated' | 'tsunagi'} Kind */

/** One process: `serve…`, `add` or `work…`. @param {Part} part */
async function run({ name, names, epmd, redis, directory, serve = name.startsWith('serve') }) {
  const { Queue, Worker } = await import('bullmq')
  /** @type {any} */
  let connection = { host: '127.0.0.1', port: redis }
  let factory
  if (redis === undefined) {
    const { startNode } = await import('../../dist/index.js')
    const { createTsunagiBackend } = await import('../../dist/adapters/bullmq/index.js')
    const connectTo = names.filter((other) => other !== name)
    const options = { name, cookie: 'bench', epmd: { port: epmd }, connectTo, listen: { host: '127.0.0.1' } }
    const logger = { debug() {}, info() {}, warn() {}, error: console.error }
    const node = await startNode({ ...options, stores: 'memory:', logger })
    connection = { node, serve, ...(serve && directory && { directory }) }
    factory = /** @type {any} */ (createTsunagiBackend)
  }
  const isWorker = name.startsWith('work')
  let done = 0
  let last = 0
  /** @type {number[]} */
  let times = []
  let slow = 0
  const work = async (/** @type {any} */ job) => {
    if (job.name === 'slow') {
      slow = now()
      await after(120_000)
    }
    last = now()
    done++
    if (job.data.at !== undefined) times.push(last - job.data.at)
  }
  const it = isWorker
    ? new Worker('mails', work, { connection, concurrency: 50 }, factory)
    : new Queue('mails', { connection, defaultJobOptions: { removeOnComplete: true } }, factory)
  const emitter = /** @type {import('node:events').EventEmitter} */ (it)
  emitter.on('error', (error) => console.error(String(error)))
  /** @type {Record<string, (count: number) => Promise<unknown>>} */
  const steps = {
    async fill(count) {
      const queue = /** @type {import('bullmq').Queue} */ (it)
      const start = now()
      let i = 0
      const add = async () => {
        while (i++ < count) await queue.add('mail', { i, text: TEXT })
      }
      await Promise.all(Array.from({ length: 50 }, add))
      return now() - start
    },
    async single(count) {
      for (let i = 0; i < count; i++) {
        await /** @type {import('bullmq').Queue} */ (it).add('mail', { at: now(), text: TEXT })
        await after(5)
      }
    },
    slow: () => /** @type {import('bullmq').Queue} */ (it).add('slow', {}),
    started: async () => slow,
    pause: () => /** @type {import('bullmq').Queue} */ (it).pause(),
    resume: () => /** @type {import('bullmq').Queue} */ (it).resume(),
    async state() {
      const taken = times
      times = []
      return { done, last, times: taken }
    },
  }
  process.on('message', async (/** @type {[string, number]} */ [step, count]) =>
    process.send?.((await steps[step]?.(count)) ?? null),
  )
  process.on('disconnect', () => process.exit())
  await it.waitUntilReady()
  process.send?.('ready')
}

/** CPU time of a process in milliseconds. @param {number | undefined} pid */
function cpuOf(pid) {
  const fields = readFileSync(`/proc/${pid}/stat`, 'utf8').split(') ')[1]?.split(' ') ?? []
  return (Number(fields[11]) + Number(fields[12])) * 10
}

/** Resolves with the reply to an inline command, or with undefined if nothing listens. @param {number} at @param {string} command */
async function askRedis(at, command) {
  const socket = connect(at, '127.0.0.1')
  socket.write(`${command}\r\n`)
  const [reply] = await once(socket, 'data').catch(() => [])
  socket.destroy()
  return reply?.toString()
}

/**
 * Starts a primary and its replicas, and waits until they are in sync.
 *
 * @param {string} directory
 * @param {{ isDurable?: boolean, replicas?: number }} [options]
 */
async function startRedis(directory, { isDurable = false, replicas = 0 } = {}) {
  const primary = port()
  const servers = Array.from({ length: 1 + replicas }, (_, i) => {
    const words = ['--port', `${primary + i}`, '--bind', '127.0.0.1', '--save', '', '--repl-diskless-sync-delay', '0']
    words.push('--dir', mkdtempSync(join(directory, 'redis-')))
    if (isDurable) words.push('--appendonly', 'yes', '--appendfsync', 'always')
    if (i > 0) words.push('--replicaof', '127.0.0.1', `${primary}`)
    return spawn('redis-server', words, { stdio: 'ignore' })
  })
  while ((await askRedis(primary, 'INFO replication'))?.split('state=online').length !== 1 + replicas) await after(50)

  const stop = () => Promise.all(servers.map((server) => server.kill() && once(server, 'exit')))
  return { port: primary, pids: servers.map(({ pid }) => pid), stop }
}

/**
 * One round of one participant.
 *
 * @param {Kind} kind @param {string} mode @param {number} workers @param {number} jobs @param {number} warmUp
 */
async function round(kind, mode, workers, jobs, warmUp) {
  const directory = mkdtempSync(join(tmpdir(), 'bench-bullmq-'))
  const options = { isDurable: mode === 'disks', replicas: kind === 'replicated' ? 2 : 0 }
  const redis = kind === 'tsunagi' ? undefined : await startRedis(directory, options)
  const serving =
    kind !== 'tsunagi' ? [] : Array.from({ length: mode === 'memory' ? 1 : 3 }, (_, i) => `serve${i}@127.0.0.1`)
  const names = [...serving, 'add@127.0.0.1', ...Array.from({ length: workers }, (_, i) => `work${i}@127.0.0.1`)]
  const common = { names, epmd: port(), redis: redis?.port }
  const children = await Promise.all(
    names.map(async (name) => {
      const part = { ...common, name, directory: mode === 'disks' ? join(directory, name) : undefined }
      const child = fork(fileURLToPath(import.meta.url), [JSON.stringify(part)])
      await once(child, 'message')
      return child
    }),
  )
  const [adder, ...working] =
    /** @type {[import('node:child_process').ChildProcess, ...import('node:child_process').ChildProcess[]]} */ (
      children.slice(serving.length)
    )
  const ask = async (
    /** @type {import('node:child_process').ChildProcess} */ child,
    /** @type {string} */ step,
    count = 0,
  ) => {
    child.send([step, count])
    return (await once(child, 'message'))[0]
  }
  const pids = [...children.map(({ pid }) => pid), ...(redis?.pids ?? [])]
  const cpu = () => pids.map(cpuOf).reduce((sum, ms) => sum + ms, 0)
  const until = async (/** @type {number} */ count) => {
    for (;;) {
      const states = await Promise.all(working.map((child) => ask(child, 'state')))
      if (states.reduce((sum, { done }) => sum + done, 0) >= count) return Math.max(...states.map(({ last }) => last))
      await after(20)
    }
  }
  /** @type {Record<string, number>} */
  const result = {}
  await ask(adder, 'fill', warmUp)
  await until(warmUp)
  await ask(adder, 'pause')
  let before = cpu()
  result.add = (jobs / (await ask(adder, 'fill', jobs))) * 1000
  result.addCpu = ((cpu() - before) / jobs) * 1000
  before = cpu()
  let start = now()
  await ask(adder, 'resume')
  result.process = (jobs / ((await until(warmUp + jobs)) - start)) * 1000
  result.processCpu = ((cpu() - before) / jobs) * 1000
  before = cpu()
  start = now()
  await ask(adder, 'fill', jobs)
  result.both = (jobs / ((await until(warmUp + 2 * jobs)) - start)) * 1000
  result.bothCpu = ((cpu() - before) / jobs) * 1000
  await after(300)
  for (const child of working) await ask(child, 'state')
  await ask(adder, 'single', 300)
  await after(100)
  const times = (await Promise.all(working.map((child) => ask(child, 'state'))))
    .flatMap((it) => it.times)
    .sort((a, b) => a - b)
  result.p50 = times[Math.floor(times.length / 2)]
  result.p99 = times[Math.floor(times.length * 0.99)]
  const ended = children.map((child) => once(child, 'exit'))
  for (const child of children) child.disconnect()
  await Promise.all(ended)
  await redis?.stop()
  rmSync(directory, { recursive: true, force: true })
  return result
}

/**
 * Kills a busy worker, and returns the milliseconds until its job is retried.
 *
 * @param {'redis' | 'tsunagi'} kind
 * @param {boolean} serves
 */
async function killed(kind, serves) {
  const directory = mkdtempSync(join(tmpdir(), 'bench-bullmq-'))
  const redis = kind === 'redis' ? await startRedis(directory) : undefined
  const names = ['work0', 'add', 'work1'].map((name) => `${name}@127.0.0.1`)
  const common = { names, epmd: port(), redis: redis?.port }
  const start = async (/** @type {string} */ name) => {
    // The first process that can serve the queues becomes the server.
    const part = { ...common, name: `${name}@127.0.0.1`, serve: serves || name === 'add' }
    const child = fork(fileURLToPath(import.meta.url), [JSON.stringify(part)])
    await once(child, 'message')
    return child
  }
  const ask = async (/** @type {import('node:child_process').ChildProcess} */ child, /** @type {string} */ step) => {
    child.send([step])
    return (await once(child, 'message'))[0]
  }
  const until = async (/** @type {import('node:child_process').ChildProcess} */ child) => {
    for (;;) {
      const time = await ask(child, 'started')
      if (time > 0) return time
      await after(5)
    }
  }
  const [first, second] = serves
    ? [await start('work0'), await start('add')]
    : [await start('add'), await start('work0')]
  const [victim, adder] = serves ? [first, second] : [second, first]
  await ask(adder, 'slow')
  await until(victim)
  const other = await start('work1')
  await after(1000)
  const time = now()
  victim.kill('SIGKILL')
  const result = (await until(other)) - time
  for (const child of [adder, other]) {
    child.disconnect()
    await once(child, 'exit')
  }
  await redis?.stop()
  rmSync(directory, { recursive: true, force: true })
  return result
}

async function measure() {
  const { values } = parseArgs({
    options: {
      rounds: { type: 'string' },
      jobs: { type: 'string' },
      'warm-up': { type: 'string' },
      only: { type: 'string' },
      workers: { type: 'string' },
    },
  })
  const [jobs, warmUp] = [Number(values.jobs ?? 10_000), Number(values['warm-up'] ?? 30_000)]
  const median = (/** @type {number[]} */ list) =>
    /** @type {number} */ (list.sort((a, b) => a - b)[Math.floor(list.length / 2)])
  for (const mode of (values.only ?? 'memory,copies,disks,killed').split(',')) {
    if (mode === 'killed') {
      console.log(`\nkilled worker: redis ${(await killed('redis', false)).toFixed(0)} ms`)
      for (const serves of [false, true]) {
        const times = []
        for (let i = 0; i < 5; i++) times.push(await killed('tsunagi', serves))
        console.log(`tsunagi${serves ? ', it also served' : ''}: ${times.map((it) => it.toFixed(0)).join(', ')} ms`)
      }
      continue
    }
    for (const workers of (values.workers ?? '1,2').split(',').map(Number)) {
      /** @type {Kind[]} */
      const kinds = mode === 'memory' ? ['tsunagi', 'redis'] : ['tsunagi', 'redis', 'replicated']
      /** @type {Record<Kind, Record<string, number>[]>} */
      const rounds = { tsunagi: [], redis: [], replicated: [] }
      for (let i = 0; i < Number(values.rounds ?? 3); i++) {
        for (const kind of kinds) rounds[kind].push(await round(kind, mode, workers, jobs, warmUp))
      }

      console.log(`\n${mode}, ${workers} worker(s)`)
      for (const field of Object.keys(rounds.redis[0] ?? {})) {
        const figure = (/** @type {Kind} */ kind) => median(rounds[kind].map((it) => it[field] ?? Number.NaN))
        const cells = kinds.map((kind) => {
          const ratio = kind === 'tsunagi' ? '' : ` (${(figure('tsunagi') / figure(kind)).toFixed(2)} x)`
          return `${kind} ${figure(kind).toFixed(1).padStart(9)}${ratio}`
        })
        console.log(field.padEnd(12), cells.join('  '))
      }
    }
  }
}
