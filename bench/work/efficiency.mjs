import { place } from '../harness/placement.mjs'
import { processorMs } from './cost.mjs'
import { flood } from './send.mjs'

export const CALLERS = 64
export const ROW_CALLERS = 8
/** The first, unmeasured burst. */
const FIRST_OPERATIONS = 20 * CALLERS
/** Enough for the JIT to finish with every participant. Counted in CPU time, in case the machine is busy. */
const WARM_UP_CPU_MS = 3_000

/**
 * @typedef {import('../participants/participant.mjs').Pair} Pair
 * @typedef {{ 'per second': number, 'CPU ns': number }} Cost
 */

/** Echoes the five-key map from 64 concurrent callers. @param {Pair} pair @param {number[]} pids @param {number} ms */
export function measureCalls({ sender }, pids, ms) {
  return measure(pids, ms, async (count) => (count * 1000) / (await sender.ask('crowd', count, CALLERS, 'map')).ms)
}

/** Fetches 100 rows from 8 concurrent callers. @param {Pair} pair @param {number[]} pids @param {number} ms */
export function measureRows({ sender }, pids, ms) {
  return measure(pids, ms, async (count) => (count * 1000) / (await sender.ask('crowd', count, ROW_CALLERS, 'rows')).ms)
}

/** Sends the five-key map one way. @param {Pair} pair @param {number[]} pids @param {number} ms */
export function measureSends(pair, pids, ms) {
  return measure(pids, ms, (count) => flood(pair, 'map', count))
}

/** Sends binaries of 1 MiB one way. @param {Pair} pair @param {number[]} pids @param {number} ms */
export function measureLargeSends(pair, pids, ms) {
  return measure(pids, ms, (count) => flood(pair, '1MiB', count))
}

/** Echoes the five-key map from one caller, with each endpoint on its own core. @param {Pair} pair */
export async function measureLatency(pair) {
  place(pair, 'apart')
  try {
    return { 'p50 ns': (await pair.sender.ask('calls', 2_000, 'map')).p50 }
  } finally {
    place(pair, 'free')
  }
}

/**
 * Warms up, then runs for about `ms` milliseconds.
 *
 * @param {number[]} pids the processes whose CPU time is added up
 * @param {number} ms
 * @param {(count: number) => Promise<number>} run performs the operations, and returns their rate per second
 * @returns {Promise<Cost>}
 */
async function measure(pids, ms, run) {
  /** @param {number} rate @param {number} durationMs */
  const countFor = (rate, durationMs) => Math.ceil((rate * durationMs) / 1000 / CALLERS) * CALLERS
  const cpuMs = () => pids.reduce((sum, pid) => sum + processorMs(pid), 0)

  // A short burst can arrive in a single read, so its rate is unreliable, and the bursts grow gradually.
  let rate = 0
  const warmAt = cpuMs() + WARM_UP_CPU_MS
  for (let count = FIRST_OPERATIONS; cpuMs() < warmAt; count = Math.min(4 * count, countFor(rate, 400))) {
    rate = await run(count)
  }

  const count = countFor(rate, ms)
  const before = cpuMs()
  const perSecond = await run(count)
  return { 'per second': perSecond, 'CPU ns': ((cpuMs() - before) * 1e6) / count }
}
