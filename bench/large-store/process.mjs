/** One process of `large-store.mjs`. It runs the commands that its parent sends, and measures itself. */
import { existsSync, openSync, readSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { startNode } from '../../dist/index.js'

const SESSION_TTL_MS = 86_400_000
const TIMEOUT_MS = 240_000
const MAX_EXPIRY_WAIT_MS = 20_000
const BATCH_KEYS = 500

/**
 * @typedef {{ wallMs: number, cpuMs: number }} Times
 * @typedef {Times & { longestTurn: Times, rssBytes: number, peakRssBytes: number, size: number, role: string }} Measurement
 */

/** @type {import('../../dist/index.js').TsunagiNode} */
let node
/** @type {import('../../dist/store/index.js').Store} */
let store

const cpuMs = createCpuClock()
let phaseStart = now()
let turnStart = phaseStart
let longestTurn = { wallMs: 0, cpuMs: 0 }
setInterval(endTurn, 2)

export const commands = {
  /** @param {import('../../dist/index.js').NodeOptions} options */
  async start(options) {
    // Killed peers are expected, so only errors are worth printing.
    const logger = { debug() {}, info() {}, warn() {}, error: console.error }
    node = await startNode({ ...options, logger })
  },

  /** @param {import('../../dist/store/index.js').StoreOptions} options */
  async open(options) {
    startPhase()
    store = node.store(options)
    await store.ready({ timeout: TIMEOUT_MS })
  },

  /** @param {number} count @param {number} bytes */
  fill(count, bytes) {
    return write(count, (i) => `${i}`.padEnd(bytes, 'x'), SESSION_TTL_MS)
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
      indexes.map((i) => [`${i}`.padStart(32, 's'), value(i)]),
      { ttl: ttl ?? Math.max(1, Math.round(expiresAt - performance.now())), timeout: TIMEOUT_MS },
    )
  }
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
