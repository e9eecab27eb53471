/** One process of `large-store.mjs` or `rejoin.mjs`. It runs the commands that its parent sends, and measures itself. */
import { existsSync, openSync, readSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { inMemory } from '../../harness/stores.mjs'

const THIS_BUILD = new URL('../../../dist/index.js', import.meta.url).href
const SESSION_TTL_MS = 86_400_000
const TIMEOUT_MS = 240_000
const MAX_EXPIRY_WAIT_MS = 20_000
const BATCH_KEYS = 500

/**
 * @typedef {{ entry?: string, timesTurns?: boolean }} Setup the URL of another build, and whether to time each turn
 * @typedef {{ wallMs: number, cpuMs: number }} Times
 * @typedef {Times & { longestTurn: Times, rssBytes: number, peakRssBytes: number, size: number, role: string }} Measurement
 */

/** @type {import('../../../dist/index.js').TsunagiNode} */
let node
/** @type {import('../../../dist/store/index.js').Store} */
let store

const cpuMs = createCpuClock()
let phaseStart = now()
let turnStart = phaseStart
let longestTurn = { wallMs: 0, cpuMs: 0 }

export const commands = {
  /** @param {import('../../../dist/index.js').NodeOptions} options @param {Setup} setup */
  async start(options, { entry = THIS_BUILD, timesTurns = true }) {
    if (timesTurns) setInterval(endTurn, 2)
    const { startNode } = await import(entry)
    // Killed peers are expected, so only errors are worth printing.
    const logger = { debug() {}, info() {}, warn() {}, error: console.error }
    node = await startNode({ ...options, ...inMemory(entry), logger })
  },

  /** @param {import('../../../dist/store/index.js').StoreOptions} options */
  async open(options) {
    startPhase()
    store = node.store(options)
    await store.ready({ timeout: TIMEOUT_MS })
  },

  /** @param {number} count @param {number} bytes */
  fill(count, bytes) {
    return write(count, (i) => `${i}`.padEnd(bytes, 'x'), SESSION_TTL_MS)
  },

  /** Waits until all nodes have stored the earlier writes. */
  async awaitAll() {
    await store.delete('probe', { durability: 'all', timeout: TIMEOUT_MS })
  },

  /** Deletes a range of the keys that `fill` has written. @param {number} first @param {number} count */
  async remove(first, count) {
    await Promise.all(Array.from({ length: count }, (_, i) => store.delete(keyOf(first + i), { timeout: TIMEOUT_MS })))
  },

  /**
   * Overwrites random keys among the first `count` until the process exits.
   *
   * @param {number} count @param {number} bytes @param {number} intervalMs
   */
  writeSteadily(count, bytes, intervalMs) {
    const options = { ttl: SESSION_TTL_MS, timeout: TIMEOUT_MS }
    setInterval(() => store.put(keyOf(Math.floor(Math.random() * count)), 'y'.repeat(bytes), options), intervalMs)
  },

  /** Disconnects from all peers for a while. @param {number} durationMs */
  async cutLinks(durationMs) {
    const peers = node.links().map((link) => link.node)
    await Promise.all(peers.map((peer) => node.disconnect(peer)))
    await sleep(durationMs)
    await node.connect(peers, { timeout: TIMEOUT_MS })
  },

  /** Returns the loader once the store is ready. */
  async loader() {
    await store.ready({ timeout: TIMEOUT_MS })
    return store.status.loader
  },

  /** The CPU time of all threads, and the traffic of the current links in both directions. */
  usage() {
    const { user, system } = process.cpuUsage()
    const bytes = node.links().reduce((sum, { bytesIn, bytesOut }) => sum + bytesIn + bytesOut, 0)
    return { cpuMs: (user + system) / 1000, bytes, storeBytes: store.status.bytes ?? 0 }
  },

  /** Keeps writing for `durationMs` after the first write has succeeded. @param {number} durationMs */
  async keepWriting(durationMs) {
    const put = () => store.put('probe', 1, { timeout: TIMEOUT_MS })
    await put()
    for (const end = performance.now() + durationMs; performance.now() < end; await sleep(20)) await put()
  },

  /**
   * Returns keys written per second, and keys removed per second when all of them expire together. Small values are
   * the hardest case for expiry, because they are the fastest to write.
   *
   * @param {number} count
   */
  async expire(count) {
    const writeStart = performance.now()
    await write(count, () => 1, SESSION_TTL_MS)
    const writeMs = performance.now() - writeStart

    const expiresAt = performance.now() + 2 * writeMs + 1000
    await write(count, () => 1, undefined, expiresAt)
    await sleep(expiresAt - performance.now())
    while (store.status.size === count) await sleep(1)

    const [removalStart, before] = [performance.now(), store.status.size]
    while (store.status.size > 0 && performance.now() - removalStart < MAX_EXPIRY_WAIT_MS) await sleep(1)
    const removalMs = performance.now() - removalStart
    return { written: (count * 1000) / writeMs, removed: ((before - store.status.size) * 1000) / removalMs }
  },

  /** Measures the time since the previous call, or since `open`. @returns {Measurement} */
  measure() {
    endTurn()
    const { size, role } = store.status
    const measured = {
      wallMs: turnStart.wallMs - phaseStart.wallMs,
      cpuMs: turnStart.cpuMs - phaseStart.cpuMs,
      longestTurn,
      rssBytes: process.memoryUsage.rss(),
      peakRssBytes: process.resourceUsage().maxRSS * 1024,
      size,
      role,
    }
    startPhase()
    return measured
  },
}

process.on('disconnect', () => process.exit())
process.on('message', async (/** @type {{ command: keyof typeof commands, args: unknown[] }} */ { command, args }) => {
  process.send?.({ result: await Reflect.apply(commands[command], undefined, args) })
})

/**
 * @param {number} count
 * @param {(index: number) => string | number} value
 * @param {number | undefined} ttl undefined: the keys expire at `expiresAt`
 */
async function write(count, value, ttl, expiresAt = 0) {
  for (let first = 0; first < count; first += BATCH_KEYS) {
    const indexes = Array.from({ length: Math.min(BATCH_KEYS, count - first) }, (_, i) => first + i)
    await store.putMany(
      indexes.map((i) => [keyOf(i), value(i)]),
      { ttl: ttl ?? Math.max(1, Math.round(expiresAt - performance.now())), timeout: TIMEOUT_MS },
    )
  }
}

/** @param {number} index */
function keyOf(index) {
  return `${index}`.padStart(32, 's')
}

function startPhase() {
  phaseStart = now()
  turnStart = phaseStart
  longestTurn = { wallMs: 0, cpuMs: 0 }
}

function endTurn() {
  const end = now()
  longestTurn = {
    wallMs: Math.max(longestTurn.wallMs, end.wallMs - turnStart.wallMs),
    cpuMs: Math.max(longestTurn.cpuMs, end.cpuMs - turnStart.cpuMs),
  }
  turnStart = end
}

/** @returns {Times} */
function now() {
  return { wallMs: performance.now(), cpuMs: cpuMs() }
}

/** Returns a clock for the main thread's CPU time. Outside Linux, it includes the other threads of the process. */
function createCpuClock() {
  const path = '/proc/thread-self/schedstat'
  if (!existsSync(path)) {
    return () => {
      const { user, system } = process.cpuUsage()
      return (user + system) / 1000
    }
  }

  const file = openSync(path, 'r')
  const buffer = Buffer.alloc(100)
  return () => Number.parseInt(buffer.toString('latin1', 0, readSync(file, buffer, 0, buffer.length, 0)), 10) / 1e6
}
