/**
 * `node bench/growth.mjs [--only REGEXP] [--scale 1] [--rounds 1] [--no-released]`: whether CPU time, memory, disk
 * space and connections grow faster than the work. Needs Linux, PostgreSQL, PgBouncer, `redis-server`, Erlang,
 * `scripts/released-setup.sh`, and `npm run build` in the root.
 *
 * Each workload runs at a size N and at 10N, after a warm-up at 10N. All nodes are in this process. `--only` matches the
 * start of a row, as in `--only 'waiters.*redis'`, and `--scale` multiplies N. bench/README.md explains the columns.
 */
import { execFileSync, spawn } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { mkdtempSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { COPY_WORKLOADS } from './growth/copies.mjs'
import { DIRECTORY_WORKLOADS } from './growth/directories.mjs'
import { LINK_WORKLOADS } from './growth/links.mjs'
import { entries, pick, repeat, times, VALUE, WAIT } from './growth/loops.mjs'
import {
  askRedis,
  processTreeCpuUs,
  startPgBouncer,
  startPostgres,
  startRedis,
  startRedisCluster,
} from './harness/servers.mjs'
import { freePort } from './harness/stage.mjs'
import { median } from './harness/statistics.mjs'
import { released } from './participants/nodes.mjs'

/** @typedef {import('../dist/store/index.js').Store} Store */
/** @typedef {import('./harness/servers.mjs').Server} Server */
/** @typedef {keyof typeof SETUPS} Setup */
/** @typedef {{ nodeUs: number, serverUs: number, heapBytes: number, diskBytes: number, connections: number, passwords: number }} Cost */
/**
 * @typedef {object} Workload
 * @property {string} title what grows
 * @property {number} size N
 * @property {Setup[]} setups
 * @property {(run: Run) => Promise<void>} work
 * @property {boolean} [isNew] whether the last release lacks the feature
 */

const IDLE_SECONDS = 2
/** Closing sockets and timers keep a run's memory for a moment, which would count against the next run. */
const RELEASE_MS = 1500
const PASSWORD = randomUUID()
const TODAY = new URL('../dist/index.js', import.meta.url)

const { values } = parseArgs({
  options: {
    only: { type: 'string', default: '' },
    scale: { type: 'string', default: '1' },
    rounds: { type: 'string', default: '1' },
    'no-released': { type: 'boolean', default: false },
  },
})

// Each server has an `exit` listener.
process.setMaxListeners(20)
setFlagsFromString('--expose-gc')
const collectGarbage = runInNewContext('gc')

const database = await startPostgres()
const [pooler, single, shards] = [await startPgBouncer(database), await startRedis(), await startRedisCluster()]
/** The processes of each setup. Nodes are given the URL of the first. */
const SETUPS = {
  memory: /** @type {Server[]} */ ([]),
  directory: [],
  postgres: [database],
  pgbouncer: [pooler, database],
  redis: [single],
  'redis cluster': shards,
}

/** One run of a workload, at one size. */
export class Run {
  /** The cost of each phase. @type {Map<string, Cost>} */
  costs = new Map()
  passwords = 0
  /** @type {(() => unknown)[]} */
  cleanups = []
  /** Holds the nodes' directories. */
  root = mkdtempSync(join(tmpdir(), 'tsunagi-growth-'))
  #heapBefore = heapBytes()
  /** @type {Pick<Cost, 'heapBytes' | 'diskBytes' | 'connections'> | undefined} */
  #peak
  #samplingUs = 0

  /** @param {string | URL} build @param {Setup} setup @param {number} size */
  constructor(build, setup, size) {
    this.load = createRequire(build)
    this.setup = setup
    this.servers = SETUPS[setup]
    this.size = size
  }

  /** @param {number} count @param {import('../dist/testing/index.js').TestClusterOptions['stores']} stores */
  async startNodes(count, stores = this.servers[0]?.url) {
    const cluster = await this.startCluster()
    for (let i = 0; i < count; i++) {
      await cluster.add({ stores: this.setup === 'directory' ? { directory: join(this.root, `${i}`) } : stores })
    }
    return cluster.nodes
  }

  /** Starts a cluster without nodes. @param {string | URL} [build] */
  async startCluster(build) {
    const load = build === undefined ? this.load : createRequire(build)
    /** @type {typeof import('../dist/testing/index.js')} */
    const { startCluster } = load('./testing/index.js')
    const cluster = await startCluster(0, { logger: load('./index.js').silentLogger })
    this.cleanups.push(() => cluster.close())
    return cluster
  }

  /** Starts nodes that share a new store. @param {number} count @param {'all' | 'none'} keep */
  async openStore(count, keep = 'all') {
    const nodes = await this.startNodes(count)
    const name = randomUUID()
    const stores = nodes.map((node) => node.store({ name, keep }))
    await Promise.all(stores.map((store) => store.ready({ nodes: count - 1, ...WAIT })))
    this.#heapBefore = heapBytes()
    return stores
  }

  /** Records a phase's CPU time per item. @param {string} item @param {number} count @param {() => Promise<unknown>} work */
  async measure(item, count, work) {
    const serversUs = () =>
      this.servers.reduce((sum, { pid }) => sum + processTreeCpuUs(pid) + exitedChildrenUs(pid), 0)
    ;[this.#peak, this.#samplingUs, this.passwords] = [undefined, 0, 0]
    const [serversBefore, before] = [serversUs(), cpuUs()]
    await work()
    const [nodeUs, serverUs] = [(cpuUs() - before - this.#samplingUs) / count, (serversUs() - serversBefore) / count]
    this.costs.set(item, { nodeUs, serverUs, passwords: this.passwords, ...(this.#peak ?? this.sample()) })
  }

  /** Records memory, disk space and connections now, rather than at the end of the phase. */
  sample() {
    const before = cpuUs()
    this.#peak ??= {
      heapBytes: heapBytes() - this.#heapBefore,
      diskBytes: sizeOfFiles(this.root),
      connections: countConnections(this.servers),
    }
    this.#samplingUs += cpuUs() - before
    return this.#peak
  }
}

/** @type {Setup[]} */
const SERVERS = ['postgres', 'pgbouncer', 'redis']
/** @type {Setup[]} */
const ENGINES = ['memory', 'directory', 'postgres', 'redis']

/** @type {Workload[]} */
const WORKLOADS = [
  { title: 'stores', size: 10, setups: ['directory', ...SERVERS, 'redis cluster'], work: manyStores },
  {
    title: 'stores with a password function',
    size: 10,
    setups: ['postgres', 'redis', 'redis cluster'],
    work: reconnect,
    isNew: true,
  },
  { title: 'nodes', size: 3, setups: ['directory', ...SERVERS], work: manyNodes },
  { title: 'followed keys', size: 500, setups: SERVERS, work: followedKeys },
  { title: 'keys in a batch', size: 500, setups: ['directory', ...SERVERS], work: batches },
  { title: 'writes in flight', size: 500, setups: ['directory', ...SERVERS], work: writesInFlight },
  ...[1, 3].flatMap((nodes) => {
    const where = nodes === 1 ? 'one node' : 'three nodes'
    const semaphore = { setups: ENGINES, isNew: true }
    return /** @type {Workload[]} */ ([
      { title: `waiters for a lock, ${where}`, size: 200, setups: ENGINES, work: (run) => waiters(run, nodes, {}) },
      {
        title: `waiters for a semaphore, ${where}`,
        size: 500,
        work: (run) => waiters(run, nodes, { concurrency: 10 }),
        ...semaphore,
      },
      { title: `concurrency, ${where}`, size: 100, work: (run) => holders(run, nodes), ...semaphore },
    ])
  }),
  { title: 'queue of a full lock', size: 500, setups: ['memory'], work: (run) => rejections(run, {}) },
  {
    title: 'queue of a full semaphore',
    size: 500,
    setups: ['memory'],
    work: (run) => rejections(run, { concurrency: 10 }),
    isNew: true,
  },
  { title: 'callers of update', size: 300, setups: ENGINES, work: (run) => updates(run, 3, run.size, 15_000) },
  { title: 'nodes that update', size: 2, setups: ENGINES, work: (run) => updates(run, run.size, run.size, 300) },
  { title: 'streams of an actor', size: 500, setups: ['memory'], work: actorStreams },
  { title: 'pg scopes', size: 10, setups: ['memory'], work: missingScopes },
  ...DIRECTORY_WORKLOADS,
  ...COPY_WORKLOADS,
  ...LINK_WORKLOADS,
]

try {
  console.log(
    '| What grows | N | Per | Node CPU, µs | Server CPU, µs | Heap, KB | Disk, KB | Connections | Password calls |',
  )
  console.log('|---|--:|---|--:|--:|--:|--:|--:|--:|')
  await addPasswordUsers()
  for (const workload of WORKLOADS) {
    for (const setup of workload.setups) {
      const title = `${workload.title}, ${setup}`
      if (!new RegExp(`^(${values.only})`).test(title)) continue
      await compare(title, workload, setup, TODAY)
      if (workload.isNew || setup === 'redis cluster' || values['no-released']) continue
      await compare(`${title} (last release)`, workload, setup, released)
    }
  }
} finally {
  await pooler.stop()
  await Promise.all([database, single, ...shards].map((server) => server.stop()))
}

/** Prints a row for each phase. @param {string} title @param {Workload} workload @param {Setup} setup @param {string | URL} build */
async function compare(title, { size, work }, setup, build) {
  const small = Math.ceil(size * Number(values.scale))
  const runAt = async (/** @type {number} */ size) => {
    const run = new Run(build, setup, size)
    try {
      await work(run)
      return run.costs
    } finally {
      for (const cleanup of run.cleanups) await cleanup()
      rmSync(run.root, { recursive: true })
      await sleep(RELEASE_MS)
    }
  }

  const phases = (await runAt(10 * small)).keys()
  const rounds = /** @type {Map<string, Cost>[][]} */ ([])
  for (let i = 0; i < Number(values.rounds); i++) rounds.push([await runAt(small), await runAt(10 * small)])

  for (const phase of phases) {
    /** @param {keyof Cost} metric */
    const cell = (metric, unit = 1) => {
      const at = (/** @type {number} */ i) => median(rounds.map((round) => round[i]?.get(phase)?.[metric] ?? 0)) / unit
      const [before, after] = [at(0), at(1)]
      if (before === 0 && after === 0) return ''
      const ratio = metric.endsWith('Us') ? ` (${(after / before).toFixed(1)}×)` : ''
      return `${Math.round(before)} → ${Math.round(after)}${ratio}`
    }
    const sizes = [cell('heapBytes', 1000), cell('diskBytes', 1000)]
    const cells = [cell('nodeUs'), cell('serverUs'), ...sizes, cell('connections'), cell('passwords')]
    console.log(`| ${[title, small, phase, ...cells].join(' | ')} |`)
  }
}

/** Two nodes have the same stores open. @param {Run} run */
async function manyStores(run) {
  const [nodes, names] = [await run.startNodes(2), times(run.size, () => randomUUID())]
  /** @type {Store[]} */
  let stores = []
  await run.measure('opened store', 2 * run.size, () => {
    stores = nodes.flatMap((node) => names.map((name) => node.store({ name })))
    return Promise.all(stores.map((store) => store.ready({ nodes: 1, ...WAIT })))
  })
  await run.measure('idle store and second', stores.length * IDLE_SECONDS, () => sleep(IDLE_SECONDS * 1000))
  const puts = 10 * stores.length
  await run.measure('put', puts, () =>
    repeat(puts, stores.length, (i, n) => pick(stores, n).put(`key:${i}`, VALUE, WAIT)),
  )
}

/** The server closes all of a node's connections. @param {Run} run */
async function reconnect(run) {
  const url = new URL(pick(run.servers, 0).url)
  const kind = url.protocol.slice(0, -1)
  const password = () => {
    run.passwords++
    return PASSWORD
  }
  url.username = 'rotating'
  const engine = run.load(`./engines/database/${kind}/index.js`)[kind](url.href, { password })
  const node = pick(await run.startNodes(1, { engine }), 0)
  const stores = times(run.size, () => node.store({ name: randomUUID() }))
  const writeAll = () => Promise.all(stores.map((store) => store.put('key', VALUE, WAIT)))
  await writeAll()

  // These calls block, so the node notices nothing before the phase starts.
  if (kind === 'postgres') psql(`select pg_terminate_backend(pid) from pg_stat_activity where usename = 'rotating'`)
  else for (const it of run.servers) execFileSync('redis-cli', ['-u', it.url, 'client', 'kill', 'user', 'rotating'])
  await run.measure('reconnected store', run.size, writeAll)
}

/** Every node keeps a copy, so each put is work for all of them. @param {Run} run */
async function manyNodes(run) {
  const stores = await run.openStore(run.size)
  const puts = 40
  await run.measure('put and node, one writer', puts * run.size, () =>
    repeat(puts, 1, (i) => {
      const seen = stores.map((store) => new Promise((resolve) => store.once('change', resolve)))
      return Promise.all([pick(stores, 0).put(`key:${i}`, VALUE, WAIT), ...seen])
    }),
  )
  await run.measure('put and node, all writing', 300 * run.size, () =>
    repeat(300, run.size, (i, caller) => pick(stores, caller).put(`key:${i}`, VALUE, WAIT)),
  )
}

/** One node watches keys that it does not keep, and the other writes them. @param {Run} run */
async function followedKeys(run) {
  const stores = await run.openStore(2, 'none')
  await pick(stores, 0).putMany(entries(run.size), WAIT)
  /** @type {AsyncIterator<unknown>[]} */
  let watches = []
  await run.measure('opened watch', run.size, () => {
    watches = times(run.size, (i) => pick(stores, 1).watch(`key:${i}`))
    return Promise.all(watches.map((watch) => watch.next()))
  })
  await run.measure('put', 500, () =>
    repeat(500, 10, (i) => Promise.all([pick(watches, i).next(), pick(stores, 0).put(`key:${i % run.size}`, i, WAIT)])),
  )
}

/** @param {Run} run */
async function batches(run) {
  const store = pick(await run.openStore(2), 0)
  const count = Math.ceil(10_000 / run.size)
  await run.measure('key', count * run.size, () => repeat(count, 1, () => store.putMany(entries(run.size), WAIT)))
}

/** @param {Run} run */
async function writesInFlight(run) {
  const store = pick(await run.openStore(2), 0)
  const count = Math.max(10_000, run.size)
  await run.measure('put', count, () => {
    const writing = repeat(count, run.size, (_, caller) => store.put(`key:${caller}`, VALUE, WAIT))
    run.sample()
    return writing
  })
}

/** Callers queue behind a holder, and then pass through. @param {Run} run @param {number} nodes @param {object} options */
async function waiters(run, nodes, options) {
  const stores = await run.openStore(nodes)
  const gate = await pick(stores, 0).lock('job')
  await run.measure('waiter', run.size, async () => {
    const calls = times(run.size, (i) => pick(stores, i).lock('job', () => {}, { ...options, ...WAIT }))
    // A node's writes commit in order, so these follow its waiters' writes.
    await Promise.all(stores.map((store) => store.put('queued', true, WAIT)))
    run.sample()
    await Promise.all([gate.release(), ...calls])
  })
}

/** Calls with `timeout: 0` are rejected behind a queue. @param {Run} run @param {object} options */
async function rejections(run, options) {
  const stores = await run.openStore(3)
  const release = new AbortController()
  const finished = once(release.signal, 'abort')
  const calls = times(run.size, (i) => pick(stores, i).lock('job', () => finished, { ...options, ...WAIT }))
  await Promise.all(stores.map((store) => store.put('queued', true, WAIT)))

  const attempt = (/** @type {number} */ i) => pick(stores, i).lock('job', () => {}, { ...options, timeout: 0 })
  await run.measure('rejected call', 2000, () => repeat(2000, 10, (i) => attempt(i).catch(() => {})))
  release.abort()
  await Promise.all(calls)
}

/** All places but ten stay taken, and ten callers use those. @param {Run} run @param {number} nodes */
async function holders(run, nodes) {
  const stores = await run.openStore(nodes)
  const options = { concurrency: Math.min(run.size, 1000), ...WAIT }
  const take = (/** @type {number} */ i) => pick(stores, i).lock('job', options)
  const held = await Promise.all(times(options.concurrency - 10, take))
  await run.measure('call', 2000, () =>
    repeat(2000, 10, (_, caller) => pick(stores, caller).lock('job', () => {}, options)),
  )
  await Promise.all(held.map((lock) => lock.release()))
}

/** All callers update one key. @param {Run} run @param {number} nodes @param {number} callers @param {number} count */
async function updates(run, nodes, callers, count) {
  const stores = await run.openStore(nodes)
  const add = (/** @type {unknown} */ value) => Number(value ?? 0) + 1
  await run.measure('update and node', count * nodes, () => {
    const updating = repeat(count, callers, (_, caller) => pick(stores, caller).update('counter', add, WAIT))
    run.sample()
    return updating
  })
}

/** An actor with open streams deletes itself outside of a call, which ends them. @param {Run} run */
async function actorStreams(run) {
  /** @type {typeof import('../dist/index.js')} */
  const { Actor } = run.load('./index.js')
  const release = new AbortController()
  const deleting = once(release.signal, 'abort')
  class Feed extends Actor {
    async *follow() {
      yield 'first'
      await deleting
      this.deleteSelf()
    }
  }
  const node = pick(await run.startNodes(1), 0)
  await node.hostActors({ Feed })
  /** @type {import('../dist/index.js').RemoteActor<Feed>} */
  const feed = node.actor('Feed', 'news')

  await run.measure('stream', run.size, async () => {
    const streams = times(run.size, () => feed.follow()[Symbol.asyncIterator]())
    await repeat(run.size, 100, (i) => pick(streams, i).next())
    run.sample()
    release.abort()
    await Promise.allSettled(streams.map((stream) => stream.next()))
  })
}

/** A node polls a newly connected Erlang node for the scopes that it lacks. @param {Run} run */
async function missingScopes(run) {
  /** @type {typeof import('../dist/index.js')} */
  const { silentLogger, startNode } = run.load('./index.js')
  const [cookie, port] = [randomUUID(), await freePort()]
  const network = { listen: { host: '127.0.0.1' }, epmd: { port } }
  const node = await startNode({ name: 'js@127.0.0.1', cookie, logger: silentLogger, ...network })
  const flags = `-name erl@127.0.0.1 -setcookie ${cookie} -start_epmd false -kernel inet_dist_use_interface {127,0,0,1}`
  const program = 'io:format("up"), io:get_line(""), halt().'
  const env = { ...process.env, ERL_EPMD_PORT: `${port}` }
  const peer = spawn('erl', [...flags.split(' '), '-noshell', '-eval', program], { env })
  const exited = once(peer, 'exit')
  run.cleanups.push(
    () => peer.stdin.end(),
    () => exited,
    () => node.close(),
  )
  await once(peer.stdout, 'data')

  await node.connect('erl@127.0.0.1')
  for (let i = 0; i < run.size; i++) node.pg(`scope${i}`)
  await run.measure('scope and second', run.size * IDLE_SECONDS, () => sleep(IDLE_SECONDS * 1000))
}

/** Gives each server a user who needs a password. */
async function addPasswordUsers() {
  const rules = psql('show hba_file')
  writeFileSync(rules, `host all rotating 127.0.0.1/32 password\n${readFileSync(rules, 'utf8')}`)
  psql(`create role rotating superuser login password '${PASSWORD}'; select pg_reload_conf()`)
  const user = ['rotating', 'on', `>${PASSWORD}`, '~*', '&*', '+@all']
  for (const server of [single, ...shards]) await askRedis(server, 'acl', 'setuser', ...user)
}

/** @param {string} statement */
function psql(statement) {
  return execFileSync('psql', [database.url, '-Atc', statement], { encoding: 'utf8' }).trim()
}

/** Counts this process's connections to some servers. @param {Server[]} servers */
function countConnections(servers) {
  const ports = servers.map(({ url }) => Number(new URL(url).port))
  const inodes = new Set(
    readdirSync('/proc/self/fd').map((fd) => statSync(`/proc/self/fd/${fd}`, { throwIfNoEntry: false })?.ino),
  )
  const sockets = readFileSync('/proc/net/tcp', 'utf8').trim().split('\n')
  return sockets.filter((line) => {
    const [, , remote = '', , , , , , , inode] = line.trim().split(/ +/)
    return ports.includes(Number.parseInt(remote.slice(-4), 16)) && inodes.has(Number(inode))
  }).length
}

/** @param {string} folder */
function sizeOfFiles(folder) {
  const names = readdirSync(folder, { recursive: true, encoding: 'utf8' })
  const files = names.map((name) => statSync(join(folder, name), { throwIfNoEntry: false }))
  return files.reduce((sum, file) => sum + (file?.isFile() ? file.size : 0), 0)
}

function cpuUs() {
  const { user, system } = process.cpuUsage()
  return user + system
}

/** A PostgreSQL backend's CPU time passes to its parent when it exits. @param {number} pid */
function exitedChildrenUs(pid) {
  const [user, system] = readFileSync(`/proc/${pid}/stat`, 'utf8').split(' ').slice(15, 17)
  return (Number(user) + Number(system)) * 10_000
}

function heapBytes() {
  collectGarbage()
  collectGarbage()
  const { heapUsed, arrayBuffers } = process.memoryUsage()
  return heapUsed + arrayBuffers
}
