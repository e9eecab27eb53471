/**
 * `node bench/store/pooler.mjs [--samples 15]`: PostgreSQL behind PgBouncer in transaction mode, against a direct connection.
 * Needs Linux, PostgreSQL, PgBouncer, and `npm run build` in the root.
 *
 * Each setup has two connected nodes in this process. The setups take turns, and each figure is a median. CPU time includes
 * both nodes, the server and the pooler. Round trips are counted for a single node behind a proxy. Its polls and heartbeats
 * add some at random, so those figures are minimums.
 */
import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { connect, createServer } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { startCluster } from '../../dist/testing/index.js'
import { processTreeCpuUs, startPgBouncer, startPostgres } from '../harness/servers.mjs'
import { freePort } from '../harness/stage.mjs'
import { median } from '../harness/statistics.mjs'

/** @typedef {import('../../dist/store/index.js').Store} Store */
/** @typedef {(writer: Store, other: Store, i: number) => Promise<number>} Sample */

/** The goal for the delays behind the pooler, relative to a direct connection. */
const MAX_DELAY_RATIO = 2
/** After this long without a change, a node polls only once a second. */
const QUIET_MS = 11_000
const WRITES_PER_SAMPLE = 200
const VALUE = 'x'.repeat(200)

const { values } = parseArgs({ options: { samples: { type: 'string', default: '15' } } })
const samples = Number(values.samples)

const database = await startPostgres()
const pooler = await startPgBouncer(database)
const URLS = {
  direct: database.url,
  pooled: pooler.url,
  'pooled, statement_timeout': pooler.url.replace(/postgres$/, 'limited'),
}

try {
  const commands = ['create database limited', `alter database limited set statement_timeout = '2min'`]
  execFileSync('psql', [database.url, '-q', ...commands.flatMap((command) => ['-c', command])])
  for (const [name, url] of Object.entries(URLS)) console.log(`round trips, ${name}:`, await countRoundTrips(url))
  await compare()
} finally {
  await pooler.stop()
  await database.stop()
}

async function compare() {
  const clusters = await Promise.all(Object.values(URLS).map((stores) => startCluster(2, { stores })))

  /** @param {string} name @returns {Promise<Store[][]>} the store on both nodes of each setup */
  const open = async (name) => {
    const pairs = clusters.map(({ nodes }, n) => nodes.map((node) => node.store({ name: `${name}${n}` })))
    await Promise.all(pairs.flat().map((store) => store.ready({ nodes: 1, timeout: 60_000 })))
    return pairs
  }

  /** @param {string} title @param {Store[][][]} rounds @param {Sample} sample @param {number} [goal] */
  const measure = async (title, rounds, sample, goal) => {
    const results = clusters.map(() => /** @type {number[]} */ ([]))
    for (const [i, pairs] of rounds.entries()) {
      for (const [n, pair] of pairs.entries())
        results[n]?.push(await sample(.../** @type {[Store, Store]} */ (pair), i))
    }
    const medians = results.map(median)
    const ratio = (medians[1] ?? 0) / (medians[0] ?? 0)
    const figures = Object.keys(URLS).map((name, n) => `${medians[n]?.toFixed(2)} ms ${name}`)
    console.log(`${title}: ${figures.join('; ')}. Pooled: ${ratio.toFixed(2)}×${goal ? ` (goal ${goal}×)` : ''}`)
    if (goal !== undefined && ratio > goal) process.exitCode = 1
  }

  const busy = new Array(samples).fill(await open('busy'))
  await measure('CPU per put', busy, cpuPerPut)
  await measure('put', busy, (writer, _, i) => timed(() => writer.put(`timed${i}`, VALUE)))
  await measure('until a waiter has a released lock', busy, timeHandover, MAX_DELAY_RATIO)

  const quiet = []
  for (let i = 0; i < samples; i++) quiet.push(await open(`quiet${i}-`))
  await sleep(QUIET_MS)
  await measure('until another node sees a put, after a quiet spell', quiet, timeVisibility, MAX_DELAY_RATIO)
  await Promise.all(clusters.map((cluster) => cluster.close()))
}

/** @type {Sample} */
async function cpuPerPut(writer) {
  const cpuUs = () => {
    const { user, system } = process.cpuUsage()
    return user + system + processTreeCpuUs(database.pid) + processTreeCpuUs(pooler.pid)
  }
  const before = cpuUs()
  for (let i = 0; i < WRITES_PER_SAMPLE; i++) await writer.put(`key${i}`, VALUE)
  return (cpuUs() - before) / 1000 / WRITES_PER_SAMPLE
}

/** @type {Sample} */
async function timeHandover(holder, waiter) {
  const lock = await holder.lock('job')
  const waiting = waiter.lock('job')
  // The release falls anywhere between two of the waiter's polls.
  await sleep(100 + 100 * Math.random())
  const ms = await timed(() => {
    void lock.release()
    return waiting
  })
  await (await waiting).release()
  return ms
}

/** @type {Sample} */
async function timeVisibility(writer, reader) {
  await sleep(100 * Math.random())
  const seen = timed(() => new Promise((resolve) => reader.once('change', resolve)))
  await writer.put('key', VALUE)
  return seen
}

/** @param {() => Promise<unknown>} work */
async function timed(work) {
  const startedAt = performance.now()
  await work()
  return performance.now() - startedAt
}

/** Counts how often a node sends a request after having had a reply on that connection. @param {string} url */
async function countRoundTrips(url) {
  let trips = 0
  const proxy = createServer({ noDelay: true }, (client) => {
    const server = connect({ port: Number(new URL(url).port), host: '127.0.0.1', noDelay: true })
    let isAnswered = true
    client.on('data', () => {
      if (isAnswered) trips++
      isAnswered = false
    })
    server.on('data', () => {
      isAnswered = true
    })
    for (const socket of [client, server]) socket.on('error', () => {})
    client.pipe(server).pipe(client)
  })
  const port = await freePort()
  await once(proxy.listen(port, '127.0.0.1'), 'listening')
  const cluster = await startCluster(1, { stores: url.replace(/:\d+\//, `:${port}/`) })
  const [kept, remote] = [
    cluster.nodes[0].store({ name: 'kept' }),
    cluster.nodes[0].store({ name: 'remote', keep: 'none' }),
  ]

  /** @param {(key: string) => Promise<unknown>} work */
  const fewest = async (work) => {
    let count = Number.POSITIVE_INFINITY
    for (let i = 0; i < samples; i++) {
      await sleep(30)
      trips = 0
      await work(`key${i}`)
      count = Math.min(count, trips)
    }
    return count
  }
  const counts = { put: await fewest((key) => kept.put(key, VALUE)), get: await fewest((key) => remote.get(key)) }
  await cluster.close()
  proxy.close()
  return counts
}
