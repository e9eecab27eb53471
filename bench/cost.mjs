/**
 * `node bench/cost.mjs [--rounds 5] [--only writes,idle,messages,memory,requests] [--build FOLDER …]`
 *
 * Compares the resource usage of a store with `redis-server`, in interleaved rounds. Run `npm run build` in the root
 * and `npm ci` here first. Repeat `--build` to compare other builds.
 *
 * - `writes`: CPU time of sequential 200-byte `put`s. All nodes share one process, which minimizes noise.
 * - `requests`: 32 concurrent HTTP requests to four processes. Each reads and writes a Keyv session, or counts toward a
 * rate limit.
 * - `idle`: four processes with three stores each.
 * - `messages`: CPU time of a small message between two processes, for the sender and the receiver.
 * - `memory`: 100,000 values of 1,000 characters on two nodes.
 *
 * CPU time is summed over all processes, including `redis-server`.
 */
import { fork, spawn } from 'node:child_process'
import { once } from 'node:events'
import { readdirSync, readFileSync } from 'node:fs'
import { Agent, createServer, get } from 'node:http'
import { setTimeout as after } from 'node:timers/promises'
import { fileURLToPath, pathToFileURL } from 'node:url'
import { parseArgs } from 'node:util'
import { inMemory } from './harness/stores.mjs'

const ROOT = fileURLToPath(new URL('..', import.meta.url))
const SIZES = [2, 4, 8, 16, 32]
const [FLOOD, VALUES, KEYS] = [400_000, 100_000, 200]
/** Ports below the ephemeral range. */
const port = () => 15_000 + Math.floor(Math.random() * 17_000)

/** @typedef {{ build?: string, redis?: number, lag?: number, stores?: number, nodes: number, first: number, epmd: number, tag: string }} Part */
/** @typedef {{ label: string, build?: string | undefined, redis?: number, lag?: number }} Side */

/** One process of the measured application. @param {Part} part */
async function run(part) {
  /** @type {any[]} */
  const clients = []
  for (let i = 0; i < part.nodes; i++) {
    clients.push(await (part.redis === undefined ? nodeOf(part, part.first + i) : clientOf(part.redis)))
  }
  let next = part.first * 7
  let turn = 0
  const one = (/** @type {string} */ what) => {
    next = (next + 13) % KEYS
    return clients[turn++ % clients.length][what](next)
  }
  process.on('message', async (/** @type {any} */ { what, seconds = 1, atOnce = 1, to }) => {
    const cpu = process.cpuUsage()
    const end = performance.now() + seconds * 1000
    let done = 0
    const [client] = clients
    if (what === 'idle') await after(seconds * 1000)
    else if (what === 'heap') done = await client.heap()
    else if (what === 'fill') await client.fill()
    else if (what === 'flood') await client.flood(to)
    else if (what === 'sink') await client.sink()
    else {
      const loop = async () => {
        for (; performance.now() < end; done++) await one(what)
      }
      await Promise.all(Array.from({ length: atOnce }, loop))
    }
    const { user, system } = process.cpuUsage(cpu)
    process.send?.({ done, cpu: user + system })
  })
  process.on('disconnect', () => process.exit())
  const server = createServer((request, response) => {
    one(/** @type {string} */ (request.url).slice(1)).then(
      () => response.end('ok'),
      (/** @type {Error} */ error) => response.writeHead(500).end(error.message),
    )
  })
  server.listen(0, '127.0.0.1')
  await once(server, 'listening')
  process.send?.(/** @type {import('node:net').AddressInfo} */ (server.address()).port)
}

/** @param {number} redisPort */
async function clientOf(redisPort) {
  const { Redis } = await import('ioredis')
  const { Keyv } = await import('keyv')
  const { default: KeyvRedis } = await import('@keyv/redis')
  const redis = new Redis({ port: redisPort })
  const sessions = new Keyv({ store: new KeyvRedis(`redis://127.0.0.1:${redisPort}`) })
  redis.defineCommand('hit', {
    numberOfKeys: 1,
    lua: "local n = redis.call('INCR', KEYS[1]) if n == 1 then redis.call('PEXPIRE', KEYS[1], ARGV[1]) end return { n, redis.call('PTTL', KEYS[1]) }",
  })
  return {
    put: (/** @type {number} */ i) => redis.set(`k${i}`, 'v'.repeat(200)),
    session: (/** @type {number} */ i) => visit(sessions, i),
    limit: (/** @type {number} */ i) => /** @type {any} */ (redis).hit(`ip${i}`, 60_000),
  }
}

/** @param {Part} part @param {number} i */
async function nodeOf({ build, lag, stores = 1, epmd, tag }, i) {
  const load = (/** @type {string} */ path) => import(pathToFileURL(`${build}/dist/${path}.js`).href)
  const { startNode, atom, tuple } = await load('index')
  const { KeyvTsunagi } = await load('adapters/keyv')
  const { TsunagiRateLimitStore } = await load('adapters/rate-limit')
  const { Keyv } = await import('keyv')
  const name = (/** @type {number} */ of) => `${tag}${of}@127.0.0.1`
  const connectTo = Array.from({ length: i }, (_, of) => name(of))
  const options = { name: name(i), cookie: 'bench', epmd: { port: epmd }, connectTo, listen: { host: '127.0.0.1' } }
  const logger = { debug() {}, info() {}, warn() {}, error: console.error }
  const node = await startNode({ ...options, ...inMemory(pathToFileURL(`${build}/dist/index.js`)), logger })
  await node.ready({ nodes: i })
  const lagging = lag === undefined ? {} : { lag }
  const opened = Array.from({ length: stores }, (_, of) => node.store({ name: `s${of}`, ...lagging }))
  for (const store of opened) await store.ready()
  const [store] = opened
  const sessions = new Keyv({ store: new KeyvTsunagi(node, lagging) })
  const limits = new TsunagiRateLimitStore(node)
  limits.init({ windowMs: 60_000 })
  let received = 0
  let all = () => {}
  const sink = async (/** @type {AsyncIterable<unknown>} */ self) => {
    for await (const _ of self) if (++received === FLOOD) all()
  }
  node.spawn(sink, { name: 'sink' })
  return {
    put: (/** @type {number} */ i) => store.put(`k${i}`, 'v'.repeat(200)),
    session: (/** @type {number} */ i) => visit(sessions, i),
    limit: (/** @type {number} */ i) => limits.increment(`ip${i}`),
    async flood(/** @type {number} */ to) {
      const message = tuple(atom('temperature'), 42, 'hello')
      const address = { name: 'sink', node: name(to) }
      for (let left = FLOOD; left > 0; left--) if (!node.send(address, message)) await node.drained(name(to))
    },
    async sink() {
      received = 0
      await new Promise((resolve) => {
        all = () => resolve(undefined)
      })
    },
    async fill() {
      let next = 0
      const write = async () => {
        while (next < VALUES) await store.put(`key:${next}`, `${'v'.repeat(990)}${1e9 + next++}`)
      }
      await Promise.all(Array.from({ length: 256 }, write))
    },
    /** The process's memory usage after V8 has released unused memory. */
    async heap() {
      for (let i = 0; i < 4; i++) {
        globalThis.gc?.()
        await after(150)
      }
      return process.memoryUsage().rss
    },
  }
}

/** Simulates a request with a session. @param {any} sessions @param {number} i */
async function visit(sessions, i) {
  const session = (await sessions.get(`s${i}`)) ?? { user: 'ada@example.com', visits: 0, csrf: 'x'.repeat(64) }
  await sessions.set(`s${i}`, { ...session, visits: session.visits + 1 })
}

async function measure() {
  const { values } = parseArgs({
    options: {
      rounds: { type: 'string', default: '5' },
      only: { type: 'string', default: 'writes,requests,idle,messages,memory' },
      build: { type: 'string', multiple: true, default: [ROOT] },
    },
  })
  const rounds = Number(values.rounds)
  const redis = port()
  const server = spawn('redis-server', ['--port', `${redis}`, '--bind', '127.0.0.1', '--save', ''], { stdio: 'ignore' })
  await after(500)
  /** @type {Side[]} */
  const builds = values.build.map((build, i) => ({ label: i === 0 ? 'tsunagi' : build, build }))
  const exact = [...builds, { label: 'redis', redis }]
  const withLag = [...builds, { label: 'tsunagi, lag: 10', build: values.build[0], lag: 10 }, { label: 'redis', redis }]
  /**
   * Measures the sides in interleaved rounds, and returns the median of each figure.
   *
   * @param {Side[]} sides
   * @param {Partial<Part> & { processes: number }} shape
   * @param {(group: Group) => Promise<number[]>} round
   */
  const inTurns = async (sides, { processes, ...shape }, round) => {
    const groups = []
    for (const side of sides) groups.push(await Group.start(side, processes, shape, server.pid))
    await after(1500)
    /** @type {number[][][]} */
    const results = groups.map(() => [])
    for (let i = 0; i <= rounds; i++) {
      for (const [at, group] of i % 2 === 0 ? [...groups.entries()] : [...groups.entries()].reverse()) {
        const result = await round(group)
        // The first round warms up.
        if (i > 0) results[at]?.push(result)
      }
    }
    for (const group of groups) group.stop()
    return results.map((of) => (of[0] ?? []).map((_, column) => median(of.map((row) => row[column] ?? 0))))
  }
  const table = (/** @type {string[]} */ head, /** @type {(string | number)[][]} */ rows) => {
    console.log(`\n| ${head.join(' | ')} |\n|${'---|'.repeat(head.length)}`)
    for (const row of rows) console.log(`| ${row.join(' | ')} |`)
  }
  const only = values.only.split(',')
  if (only.includes('writes')) {
    const rows = []
    for (const nodes of SIZES) {
      const results = await inTurns(withLag, { processes: 1, nodes }, async (group) => {
        const before = group.written
        const { cpu, done } = await group.ask({ what: 'put' })
        return [cpu / done, (group.written - before) / done]
      })
      const base = results.at(-1)?.[0] ?? 1
      rows.push([
        nodes,
        ...results.map(
          ([cpu = 0, writes = 0]) => `${cpu.toFixed(0)} µs (${(cpu / base).toFixed(1)} ×), ${writes.toFixed(1)}`,
        ),
      ])
    }
    table(['nodes', ...withLag.map(({ label }) => `${label}: CPU for a put, socket writes`)], rows)
  }
  if (only.includes('requests')) {
    const results = await inTurns(exact, { processes: 4, nodes: 1 }, async (group) => {
      const rates = []
      for (const path of ['session', 'limit']) rates.push(await group.visit(path, 2))
      return rates
    })
    const head = ['requests a second', 'with a session', 'with a rate limit']
    table(
      head,
      results.map((row, i) => [exact[i]?.label ?? '', ...row.map((it) => it.toFixed(0))]),
    )
  }
  if (only.includes('idle')) {
    const results = await inTurns(builds, { processes: 4, nodes: 1 }, async (group) => {
      const { cpu } = await group.ask({ what: 'idle', seconds: 4 })
      return [cpu / 4e4]
    })
    table(
      ['', 'CPU of four idle processes'],
      results.map(([share = 0], i) => [builds[i]?.label ?? '', `${share.toFixed(2)} % of a core`]),
    )
  }
  if (only.includes('messages')) {
    const results = await inTurns(builds, { processes: 2, nodes: 1 }, async (group) => {
      const start = performance.now()
      const [sender, receiver] = await Promise.all([
        group.one(0, { what: 'flood', to: 1 }),
        group.one(1, { what: 'sink' }),
      ])
      return [sender.cpu / FLOOD, receiver.cpu / FLOOD, FLOOD / (performance.now() - start) / 1000]
    })
    const head = ['', 'CPU of the sender', 'of the receiver', 'million messages/s']
    table(
      head,
      results.map(([a = 0, b = 0, rate = 0], i) => [
        builds[i]?.label ?? '',
        `${a.toFixed(2)} µs`,
        `${b.toFixed(2)} µs`,
        rate.toFixed(2),
      ]),
    )
  }
  if (only.includes('memory')) {
    const rows = []
    for (const side of builds) {
      const group = await Group.start(side, 2, { nodes: 1 }, undefined)
      const before = [(await group.one(0, { what: 'heap' })).done, (await group.one(1, { what: 'heap' })).done]
      await group.one(0, { what: 'fill' })
      // V8 returns memory only after a while.
      await after(10_000)
      const grown = []
      for (const i of [0, 1])
        grown.push((await group.one(i, { what: 'heap' })).done - /** @type {number} */ (before[i]))
      rows.push([side.label, ...grown.map((bytes) => `${(bytes / 1e6).toFixed(0)} MB`)])
      group.stop()
    }
    table(['100,000 values', 'the loader, which wrote them', 'the other node'], rows)
  }
  server.kill()
}

/** The processes of one side. */
class Group {
  /** @param {import('node:child_process').ChildProcess[]} children @param {number[]} ports @param {number | undefined} server */
  constructor(children, ports, server) {
    this.children = children
    this.ports = ports
    this.server = server
  }

  /** @param {Side} side @param {number} count @param {Partial<Part>} shape @param {number | undefined} server */
  static async start({ label: _, ...side }, count, shape, server) {
    const children = []
    const ports = []
    const [epmd, tag] = [port(), `c${port()}x`]
    for (let first = 0; first < count; first++) {
      const part = { ...side, ...shape, first, epmd, tag }
      const child = fork(fileURLToPath(import.meta.url), [JSON.stringify(part)], { execArgv: ['--expose-gc'] })
      ports.push((await once(child, 'message'))[0])
      children.push(child)
    }
    return new Group(children, ports, side.redis === undefined ? undefined : server)
  }

  /** The number of writes that the processes have made to sockets and files. */
  get written() {
    let sum = 0
    for (const { pid } of this.children)
      sum += Number(/syscw: (\d+)/.exec(readFileSync(`/proc/${pid}/io`, 'utf8'))?.[1])
    return sum
  }

  /** The CPU time of the server, in microseconds. */
  get #server() {
    if (this.server === undefined) return 0
    const tasks = `/proc/${this.server}/task`
    return readdirSync(tasks).reduce(
      (sum, task) => sum + Number.parseInt(readFileSync(`${tasks}/${task}/schedstat`, 'utf8'), 10) / 1000,
      0,
    )
  }

  /** @param {number} i @param {object} question @returns {Promise<{ done: number, cpu: number }>} */
  async one(i, question) {
    const child = /** @type {import('node:child_process').ChildProcess} */ (this.children[i])
    child.send(question)
    return (await once(child, 'message'))[0]
  }

  /** Sends the same command to all processes. @param {object} question */
  async ask(question) {
    const before = this.#server
    const answers = await Promise.all(this.children.map((_, i) => this.one(i, question)))
    const sum = { done: 0, cpu: this.#server - before }
    for (const { done, cpu } of answers) {
      sum.done += done
      sum.cpu += cpu
    }
    return sum
  }

  /** Sends requests, 32 at a time, and returns requests per second. @param {string} path @param {number} seconds */
  async visit(path, seconds) {
    const agent = new Agent({ keepAlive: true })
    const end = performance.now() + seconds * 1000
    let done = 0
    const user = async (/** @type {number} */ i) => {
      for (; performance.now() < end; done++) {
        const port = this.ports[(i + done) % this.ports.length]
        /** @type {import('node:http').IncomingMessage} */
        const response = await new Promise((resolve, reject) => {
          get({ agent, host: '127.0.0.1', port, path: `/${path}` }, resolve).on('error', reject)
        })
        if (response.statusCode !== 200) throw new Error(`${path} was answered with ${response.statusCode}`)
        await once(response.resume(), 'end')
      }
    }
    await Promise.all(Array.from({ length: 32 }, (_, i) => user(i)))
    agent.destroy()
    return done / seconds
  }

  stop() {
    for (const child of this.children) child.disconnect()
  }
}

/** @param {number[]} values */
function median(values) {
  return [...values].sort((a, b) => a - b)[values.length >> 1] ?? 0
}

if (process.send === undefined) await measure()
else await run(JSON.parse(/** @type {string} */ (process.argv[2])))
