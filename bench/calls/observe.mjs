/**
 * Measures the cost of monitoring. Run `npm run build` first.
 *
 * - `node bench/calls/observe.mjs calls [ROUNDS]`: the CPU time that monitoring adds to a call. Exits with 1 above 3%.
 * - `node bench/calls/observe.mjs [SECONDS]`: the cost of a dashboard to its node, in a cluster of twenty. Reports the
 *   process's CPU time without a dashboard, with an unwatched one, and with five viewers. The other nodes and the
 *   viewers run in a separate process.
 */
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { createServer } from 'node:http'
import { setTimeout as after } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { startNode } from '../../dist/index.js'
import { mountDashboard } from '../../dist/observe/index.js'
import { measureCalls } from './observe-calls.mjs'

const OTHER_NODES = 19
const SECONDS = Number(process.argv[2] ?? 20)
const SECTIONS = process.argv[3]

if (process.argv[2] === 'crowd') await crowd(Number(process.argv[3]))
else if (process.argv[2] === 'calls') await measureCalls(Number(process.argv[3] ?? 300))
else await measure()

/** @param {number} port the EPMD port */
async function crowd(port) {
  const nodes = []
  for (let i = 0; i < OTHER_NODES; i++) {
    nodes.push(
      await startNode({ name: `crowd${i}@127.0.0.1`, cookie: 'bench', epmd: { port }, connectTo: 'seen@127.0.0.1' }),
    )
  }
  await Promise.all(nodes.map((node) => node.ready({ nodes: OTHER_NODES, timeout: 60_000 })))
  const [first, second] = nodes
  for (const node of [first, second]) node?.pubsub('bench').subscribe('ticks', { onMessage() {} })
  setInterval(() => first?.pubsub('bench').broadcast('ticks', Date.now()), 20)
  process.on('message', async ({ url, count }) => {
    for (let i = 0; i < count; i++) void view(url)
    process.send?.('viewing')
  })
  process.send?.('ready')
}

/** Reads a dashboard's stream until the process exits. @param {string} url */
async function view(url) {
  const response = await fetch(url)
  if (!response.ok || response.body === null) throw new Error(`${url}: ${response.status}`)
  for await (const _chunk of response.body);
}

async function measure() {
  const port = 20_000 + Math.floor(Math.random() * 20_000)
  const node = await startNode({ name: 'seen@127.0.0.1', cookie: 'bench', epmd: { port } })
  const others = fork(fileURLToPath(import.meta.url), ['crowd', String(port)])
  try {
    await once(others, 'message')
    await after(3000)
    const alone = await share()
    const { handler } = await mountDashboard(node, { token: false })
    const server = createServer(handler).listen(0, '127.0.0.1').unref()
    await once(server, 'listening')
    const address = /** @type {import('node:net').AddressInfo} */ (server.address())
    await after(5000)
    const unwatched = await share()
    const what = SECTIONS === undefined ? '' : `?sections=${SECTIONS}`
    others.send({ url: `http://127.0.0.1:${address.port}/api/events${what}`, count: 5 })
    await once(others, 'message')
    await after(3000)
    const watched = await share()
    /** @type {(title: string, value: number) => void} */
    const row = (title, value) => console.log(`${title.padEnd(28)} ${value.toFixed(2)}% of one core`)
    row('no dashboard', alone)
    row('dashboard, no viewer', unwatched)
    row('dashboard, five viewers', watched)
  } finally {
    others.kill()
    await node.close()
  }
}

/** This process's CPU usage, as a percentage of one core. */
async function share() {
  const begun = performance.now()
  const before = process.cpuUsage()
  await after(SECONDS * 1000)
  const { user, system } = process.cpuUsage(before)
  return (user + system) / 10 / (performance.now() - begun)
}
