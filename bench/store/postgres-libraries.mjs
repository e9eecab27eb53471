/**
 * `node bench/store/postgres-libraries.mjs [--rounds 7] [--seconds 1] [--warm-up 3000] [--callers 1,50]
 * [--only jobs,five,sessions]`
 *
 * Compares jobs and sessions in a store on PostgreSQL with BullMQ's own PostgreSQL backend, pg-boss and connect-pg-simple.
 * Needs Linux, PostgreSQL, Node.js 22.12 or later, `npm run build` in the root, and `npm ci` here.
 *
 * Each participant has its own database on one server, which syncs every commit to disk. One process adds 200-byte jobs,
 * and another runs them. In the group `five`, three more processes have the queue open. With Tsunagi, the worker serves
 * the queues, and the other processes are cold or warm standbys. A single caller waits until each job has finished,
 * whereas concurrent callers build up a backlog.
 *
 * Sessions of the same size are written and read through the store interface of express-session. A request makes the
 * calls that express-session makes for an unchanged session: `get`, `createSession` and `touch`.
 *
 * CPU time is that of the participant's processes and the server. Each figure is the median of interleaved rounds, after
 * a warm-up. A group's processes run throughout, so the server's time includes the others' idle heartbeats.
 */
import { subscribe } from 'node:diagnostics_channel'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { connect, createServer } from 'node:net'
import { parseArgs, promisify } from 'node:util'
import pg from 'pg'
import { answerParent, startChild } from '../harness/children.mjs'
import { repeat } from '../harness/repeat.mjs'
import { processTreeCpuUs, startPostgres } from '../harness/servers.mjs'
import { freePort } from '../harness/stage.mjs'
import { median } from '../harness/statistics.mjs'

const CONCURRENT_CALLERS = 50
const SESSIONS = 1000
const TEXT = 'x'.repeat(170)
const QUEUE = 'emails'
/** The message that ends the server's reply to a query. */
const READY_FOR_QUERY = Buffer.from('Z\0\0\0\x05', 'latin1')
/** Pools would otherwise close their connections while the other participants are measured. */
const KEEP_CONNECTIONS = { idleTimeoutMillis: 0 }

const [COLD, WARM] = ['Tsunagi, cold standby', 'Tsunagi, warm standby']

/** Each participant is compared with the first one of its group. The process with the last role makes the calls. */
const GROUPS = {
  jobs: { participants: ['BullMQ', COLD, WARM, 'pg-boss'], roles: ['worker', 'producer'], operations: ['job'] },
  five: {
    participants: ['BullMQ', COLD, WARM],
    roles: ['worker', 'idle1', 'idle2', 'idle3', 'producer'],
    operations: ['job'],
  },
  sessions: {
    participants: ['connect-pg-simple', 'Tsunagi'],
    roles: ['web'],
    operations: ['session write', 'session read', 'session request'],
  },
}

/** @typedef {{ participant: string, role: string, url: string, epmdPort: number, reportPort: number }} Setup */
/** @typedef {Awaited<ReturnType<typeof startChild>>} Child */
/** @typedef {{ nodeUs: number, serverUs: number, totalUs: number, queries: number, perSecond: number }} Sample */
/** @typedef {Record<string, (count: number, callers: number) => Promise<unknown>>} Operations */
/** @typedef {{ operations?: Operations, setConcurrency?(concurrency: number): unknown }} Role */

const { values } = parseArgs({
  options: {
    rounds: { type: 'string', default: '7' },
    seconds: { type: 'string', default: '1' },
    'warm-up': { type: 'string', default: '3000' },
    callers: { type: 'string', default: `1,${CONCURRENT_CALLERS}` },
    only: { type: 'string', default: 'jobs,five,sessions' },
    child: { type: 'string' },
  },
})

if (values.child === undefined) await compare()
else await runChild(JSON.parse(values.child))

async function compare() {
  const server = await startPostgres()
  const admin = new pg.Client(server.url)
  await admin.connect()
  const version = (await admin.query('show server_version')).rows[0].server_version.split(' ')[0]
  console.log(`Node.js ${process.versions.node}, PostgreSQL ${version}, medians of ${values.rounds} rounds\n`)
  console.log(
    '| Operation | Callers | Participant | Queries | Node.js | Server | Total CPU | Per second | CPU ÷ first (range) |',
  )
  console.log('|---|--:|---|--:|--:|--:|--:|--:|--:|')

  for (const [group, { participants, roles, operations }] of Object.entries(GROUPS)) {
    if (!values.only.split(',').includes(group)) continue

    const teams = []
    for (const [i, participant] of participants.entries()) {
      const database = `${group}_${i}`
      await admin.query(`create database ${database}`)
      const url = new URL(database, server.url).href
      const setup = { participant, url, epmdPort: await freePort(), reportPort: await freePort() }
      const team = []
      for (const role of roles) team.push(await startChild(import.meta.url, { ...setup, role }))
      teams.push(team)
    }

    for (const operation of operations) {
      const label = roles.length > 1 ? `${operation}, ${roles.length} processes` : operation
      for (const callers of values.callers.split(',').map(Number)) {
        report(label, callers, participants, await interleave(teams, operation, callers, server.pid))
      }
    }
    await Promise.all(teams.flat().map((child) => child.stop()))
  }

  await admin.end()
  await server.stop()
  process.exit()
}

/**
 * Returns the samples of each team. The warm-up also finds the number of operations that fills `--seconds`.
 *
 * @param {Child[][]} teams @param {string} operation @param {number} callers @param {number} serverPid
 */
async function interleave(teams, operation, callers, serverPid) {
  const runs = []
  for (const team of teams) {
    for (const child of team) await child('setCallers', callers)
    await measure(team, operation, Number(values['warm-up']), serverPid)
    const { perSecond } = await measure(team, operation, Number(values['warm-up']) / 3, serverPid)
    runs.push({ team, count: Math.ceil(perSecond * Number(values.seconds)), samples: /** @type {Sample[]} */ ([]) })
  }

  for (let round = 0; round < Number(values.rounds); round++) {
    for (const { team, count, samples } of runs) samples.push(await measure(team, operation, count, serverPid))
  }
  return runs.map(({ samples }) => samples)
}

/** @param {Child[]} team @param {string} operation @param {number} count @param {number} serverPid @returns {Promise<Sample>} */
async function measure(team, operation, count, serverPid) {
  const sum = async (/** @type {string} */ command) =>
    (await Promise.all(team.map((child) => child(command)))).reduce((a, b) => a + b)
  const readCounters = async () => ({
    nodeUs: await sum('cpuUs'),
    serverUs: serverCpuUs(serverPid),
    queries: await sum('queries'),
  })

  const before = await readCounters()
  const startedAt = performance.now()
  await team.at(-1)?.(operation, count)
  const elapsedMs = performance.now() - startedAt
  const after = await readCounters()

  const nodeUs = (after.nodeUs - before.nodeUs) / count
  const serverUs = (after.serverUs - before.serverUs) / count
  const queries = (after.queries - before.queries) / count
  return { nodeUs, serverUs, totalUs: nodeUs + serverUs, queries, perSecond: (count / elapsedMs) * 1000 }
}

/** Includes the server's processes that have exited, such as autovacuum workers. @param {number} pid */
function serverCpuUs(pid) {
  const [userTicks, systemTicks] = readFileSync(`/proc/${pid}/stat`, 'utf8').split(' ').slice(15)
  return processTreeCpuUs(pid) + (Number(userTicks) + Number(systemTicks)) * 10_000
}

/** @param {string} operation @param {number} callers @param {string[]} participants @param {Sample[][]} samples */
function report(operation, callers, participants, samples) {
  for (const [i, rounds] of samples.entries()) {
    const figure = (/** @type {keyof Sample} */ field) => median(rounds.map((sample) => sample[field]))
    const times = [figure('nodeUs'), figure('serverUs'), figure('totalUs')].map((us) => `${us.toFixed(0)} µs`)
    const ratios = rounds.map(({ totalUs }, round) => totalUs / Number(samples[0]?.[round]?.totalUs))
    const range = `${Math.min(...ratios).toFixed(2)}–${Math.max(...ratios).toFixed(2)}`
    const ratio = i === 0 ? '' : `${median(ratios).toFixed(2)}× (${range})`
    const figures = [figure('queries').toFixed(2), ...times, figure('perSecond').toFixed(0), ratio]
    console.log(`| ${[operation, callers, participants[i], ...figures].join(' | ')} |`)
  }
}

/** @param {Setup} setup */
async function runChild(setup) {
  const queries = countQueries(Number(new URL(setup.url).port))
  const start = { worker: startWorker, web: startWeb }[setup.role] ?? startProducer
  const { operations = {}, setConcurrency } = await start(setup)

  let callers = 1
  const runs = Object.entries(operations).map(([name, operation]) => [
    name,
    (/** @type {number} */ count) => operation(count, callers),
  ])
  answerParent({
    ...Object.fromEntries(runs),
    queries,
    async setCallers(count) {
      callers = count
      await setConcurrency?.(count)
    },
    cpuUs() {
      const { user, system } = process.cpuUsage()
      return user + system
    },
  })
}

/** @param {unknown} error */
function logError(error) {
  console.error(String(error))
}

/** Returns a function that tells how many queries the server has answered, whichever client sent them. @param {number} port */
function countQueries(port) {
  let queries = 0
  const count = (/** @type {Buffer} */ bytes) => {
    for (let at = bytes.indexOf(READY_FOR_QUERY); at >= 0; at = bytes.indexOf(READY_FOR_QUERY, at + 1)) queries++
  }
  subscribe('net.client.socket', (message) => {
    const { socket } = /** @type {{ socket: import('node:net').Socket }} */ (message)
    socket.once('connect', () => socket.remotePort === port && socket.on('data', count))
  })
  return () => queries
}

/** Reports finished jobs to the producer, with one byte each. @param {Setup} setup @returns {Promise<Role>} */
async function startWorker(setup) {
  /** @type {import('node:net').Socket} */
  let producer
  const reports = createServer({ noDelay: true }, (socket) => {
    producer = socket
  })
  await once(reports.listen(setup.reportPort, '127.0.0.1'), 'listening')
  let unreported = 0
  const finished = (/** @type {number} */ jobs) => {
    if (unreported === 0) {
      setImmediate(() => {
        producer.write(Buffer.alloc(unreported))
        unreported = 0
      })
    }
    unreported += jobs
  }

  if (setup.participant === 'pg-boss') {
    const boss = await startBoss(setup)
    return {
      async setConcurrency(batchSize) {
        await boss.offWork(QUEUE)
        // pg-boss has no event for completed jobs, so its callers continue slightly earlier.
        await boss.work(QUEUE, { batchSize, burstWhenBatchFull: true }, async (jobs) => finished(jobs.length))
      },
    }
  }

  const { Worker } = await import('bullmq')
  const { connection, backend } = await bullmqBackend(setup)
  const worker = new Worker(QUEUE, async () => {}, { connection }, backend)
  worker.on('completed', () => finished(1)).on('error', logError)
  await worker.waitUntilReady()
  return {
    setConcurrency(concurrency) {
      worker.concurrency = concurrency
    },
  }
}

/** @param {Setup} setup @returns {Promise<Role>} */
async function startProducer(setup) {
  /** @type {(data: object) => Promise<unknown>} */
  let add
  if (setup.participant === 'pg-boss') {
    const boss = await startBoss(setup)
    add = (data) => boss.send(QUEUE, data)
  } else {
    const { Queue } = await import('bullmq')
    const { connection, backend } = await bullmqBackend(setup)
    const queue = new Queue(QUEUE, { connection, defaultJobOptions: { removeOnComplete: true } }, backend)
    await queue.on('error', logError).waitUntilReady()
    add = (data) => queue.add('welcome', data)
  }

  if (setup.role !== 'producer') return {}

  let unfinished = 0
  const reports = connect(setup.reportPort, '127.0.0.1').on('data', ({ length }) => {
    unfinished -= length
  })
  const drained = async () => {
    while (unfinished > 0) await once(reports, 'data')
  }

  /** @type {Operations[string]} */
  const job = async (count, callers) => {
    await repeat(count, callers, async (index) => {
      unfinished++
      await add({ index, text: TEXT })
      if (callers === 1) await drained()
    })
    await drained()
  }
  return { operations: { job } }
}

/** @param {Setup} setup @returns {Promise<Role>} */
async function startWeb(setup) {
  const { default: session } = await import('express-session')
  /** @type {import('express-session').Store} */
  let store
  if (setup.participant === 'Tsunagi') {
    const { TsunagiSessionStore } = await import('../../dist/adapters/express-session.js')
    store = new TsunagiSessionStore(await startTsunagi(setup))
  } else {
    const { default: connectPg } = await import('connect-pg-simple')
    const pool = new pg.Pool({ connectionString: setup.url, ...KEEP_CONNECTIONS }).on('error', logError)
    store = new (connectPg(session))({ pool, createTableIfMissing: true })
  }

  // Tsunagi's methods also return a promise, which `promisify` would warn about.
  /** @type {typeof store.set} */
  const setWithCallback = (...args) => void store.set(...args)
  /** @type {typeof store.get} */
  const getWithCallback = (...args) => void store.get(...args)
  /** @type {typeof store.set} */
  const touchWithCallback = (...args) => void store.touch?.(...args)
  const [set, get, touch] = [promisify(setWithCallback), promisify(getWithCallback), promisify(touchWithCallback)]
  const idOf = (/** @type {number} */ index) => String(index % SESSIONS).padStart(32, '0')
  const cookie = Object.assign(new session.Cookie(), { maxAge: 86_400_000 })
  const write = (/** @type {number} */ index) => {
    const data = { cookie, index, text: TEXT }
    return set(idOf(index), data)
  }
  const read = async (/** @type {number} */ index) => {
    const data = await get(idOf(index))
    if (!data) throw new Error(`${setup.participant} has lost a session`)
    return data
  }
  const request = async (/** @type {number} */ index) => {
    const sessionID = idOf(index)
    const loaded = store.createSession(/** @type {any} */ ({ sessionID }), await read(index))
    loaded.touch()
    await touch(sessionID, loaded)
  }

  await repeat(SESSIONS, 1, write)
  return {
    operations: {
      'session write': (count, callers) => repeat(count, callers, write),
      'session read': (count, callers) => repeat(count, callers, read),
      'session request': (count, callers) => repeat(count, callers, request),
    },
  }
}

/** @param {Setup} setup */
async function startTsunagi({ role, url, epmdPort }) {
  const { startNode } = await import('../../dist/index.js')
  const { postgres } = await import('../../dist/engines/database/postgres/index.js')
  return startNode({
    name: `${role}@127.0.0.1`,
    cookie: 'bench',
    epmd: { port: epmdPort },
    listen: { host: '127.0.0.1' },
    connectTo: role === 'worker' || role === 'web' ? [] : ['worker@127.0.0.1'],
    stores: { engine: postgres(url) },
    logger: { debug() {}, info() {}, warn() {}, error: (_fields, message) => logError(message) },
  })
}

/** @param {Setup} setup @returns {Promise<{ connection: any, backend: any }>} */
async function bullmqBackend(setup) {
  if (setup.participant !== 'BullMQ') {
    const { createTsunagiBackend } = await import('../../dist/adapters/bullmq/index.js')
    const standby = setup.participant === COLD ? 'cold' : 'warm'
    return { connection: { node: await startTsunagi(setup), standby }, backend: createTsunagiBackend }
  }

  // BullMQ's guide recommends a pool that is large enough for the concurrency.
  const { createPostgresBackend } = await import('bullmq')
  const connection = { connectionString: setup.url, migrate: true, max: CONCURRENT_CALLERS, ...KEEP_CONNECTIONS }
  return { connection, backend: createPostgresBackend }
}

/** Without notifications, a pg-boss worker would fetch only every two seconds. @param {Setup} setup */
async function startBoss({ role, url }) {
  const { PgBoss } = await import('pg-boss')
  const boss = new PgBoss({ connectionString: url, useListenNotify: role === 'worker', ...KEEP_CONNECTIONS })
  boss.on('error', logError)
  await boss.start()
  await boss.createQueue(QUEUE, { notify: true })
  return boss
}
