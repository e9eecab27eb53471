import { execFileSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { setTimeout as after } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { released, today } from '../participants/nodes.mjs'

/**
 * The modules to import, each in a fresh process. With `node`, a first node is also started.
 *
 * @typedef {{ name: string, title: string, needs: readonly string[], module: string, node?: boolean }} Imported
 * @type {readonly Imported[]}
 */
export const imports = [
  { name: 'tsunagi', title: 'tsunagi', needs: [], module: fileURLToPath(today), node: true },
  { name: 'tsunagi-released', title: 'tsunagi, released', needs: [released], module: released, node: true },
  { name: 'nats', title: '@nats-io/transport-node', needs: [], module: '@nats-io/transport-node' },
  { name: 'moleculer', title: 'moleculer', needs: [], module: 'moleculer' },
]

/**
 * @param {import('../harness/stage.mjs').Stage} stage
 * @param {Imported} imported
 * @returns {Promise<Record<string, number>>}
 */
export async function runImport(stage, { module, node }) {
  const endpoint = stage.node('import')
  try {
    const epmdPort = node ? await stage.epmd() : 0
    const { ms } = await endpoint.ask('import', module)
    if (!node) return { ms }
    const { ms: started } = await endpoint.ask('start', stage.nodeName('import'), epmdPort)
    return { ms, 'node ms': ms + started }
  } finally {
    await endpoint.close()
  }
}

/** The wall time of `tsunagi --help`: the median of nine runs with a warm cache. */
export function runHelp() {
  const main = fileURLToPath(new URL('../../dist/cli/main.js', import.meta.url))
  const times = Array.from({ length: 9 }, () => {
    const began = performance.now()
    execFileSync(process.execPath, [main, '--help'], { stdio: 'ignore' })
    return performance.now() - began
  })
  return { ms: times.sort((a, b) => a - b)[4] ?? 0 }
}

/** Where a process's memory and time can be read. */
export const canMeasureIdle = process.platform === 'linux'

/**
 * Measures the idle cost of each pair's connected sender. All pairs idle concurrently, because memory and CPU time are
 * measured per process.
 *
 * @param {readonly { name: string, pair: import('../participants/participant.mjs').Pair }[]} pairs
 * @param {number} ms
 */
export async function runIdle(pairs, ms) {
  const pids = pairs.map(({ pair }) => pair.sender.pid ?? 0)
  await after(1_000)
  const before = pids.map(processorMs)
  await after(ms)
  return pairs.map(({ name }, index) => ({
    name,
    values: {
      'resident bytes': residentBytes(pids[index] ?? 0),
      'processor %': ((processorMs(pids[index] ?? 0) - (before[index] ?? 0)) / ms) * 100,
    },
  }))
}

/** proc_pid_status(5). @param {number} pid */
function residentBytes(pid) {
  return Number(/VmRSS:\s+(\d+) kB/.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1]) * 1024
}

/** CPU time across all threads. @param {number} pid */
export function processorMs(pid) {
  const fields = readFileSync(`/proc/${pid}/stat`, 'utf8')
    .replace(/^.*\) /s, '')
    .split(' ')
  // proc_pid_stat(5): utime and stime, in clock ticks (100 per second on Linux).
  return (Number(fields[11]) + Number(fields[12])) * 10
}
