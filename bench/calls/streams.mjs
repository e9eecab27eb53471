/**
 * `node bench/calls/streams.mjs [--rounds 7] [--only items,ahead,joined,delayed,upload,download]`: streams and uploads, relative to piping
 * HTTP and to the last release. Needs `npm run build` and `scripts/released-setup.sh` in the root first.
 *
 * Each participant has a server and a client process, and each ratio is the median over alternating rounds. HTTP sends
 * items as JSON Lines, corked for each turn of the event loop. A relay process adds the delay.
 */
import { once } from 'node:events'
import http from 'node:http'
import net from 'node:net'
import { Readable } from 'node:stream'
import { text } from 'node:stream/consumers'
import { pipeline } from 'node:stream/promises'
import { pathToFileURL } from 'node:url'
import { parseArgs } from 'node:util'
import { answerParent, startChild } from '../harness/children.mjs'
import { freePort } from '../harness/stage.mjs'
import { median } from '../harness/statistics.mjs'
import { released } from '../participants/nodes.mjs'

const host = '127.0.0.1'
const CHUNK = Buffer.alloc(65_536, 'tsunagi')
const WORKLOADS = [
  { name: 'items', label: 'Small items', amount: 50_000, goal: 0.5 },
  { name: 'ahead', label: 'With `readAhead: 1024`', amount: 50_000, goal: 0.9, readAhead: 1024 },
  {
    name: 'joined',
    label: 'Small items, if the HTTP server joins lines into 16 KiB chunks',
    amount: 50_000,
    goal: 0.5,
  },
  {
    name: 'delayed',
    label: 'With `readAhead: 4096` and 1 ms of delay each way',
    amount: 50_000,
    goal: 0.35,
    readAhead: 4096,
  },
  { name: 'upload', label: 'A 256 MiB upload', amount: 2 ** 28, goal: 0.8 },
  { name: 'download', label: 'A 256 MiB download', amount: 2 ** 28, goal: 0.8 },
]

/** @typedef {{ kind: string, port: number, target?: number, readAhead?: number | undefined, isJoined?: boolean }} Setup */

const service = {
  async *items(/** @type {number} */ count) {
    for (let i = 0; i < count; i++) yield { i, text: 'token' }
  },
  download: (/** @type {number} */ bytes) =>
    Readable.from(new Array(bytes / CHUNK.length).fill(CHUNK), { objectMode: false }),
  async upload(/** @type {AsyncIterable<Uint8Array>} */ source) {
    let bytes = 0
    for await (const chunk of source) bytes += chunk.length
    return bytes
  },
}

const { values } = parseArgs({
  options: {
    only: { type: 'string', default: 'items,ahead,joined,delayed,upload,download' },
    rounds: { type: 'string', default: '7' },
    child: { type: 'string' },
  },
})

if (values.child !== undefined) await runChild(JSON.parse(values.child))
else {
  console.log(
    '| Streams | Throughput, relative to HTTP | Target | | CPU, relative to HTTP | CPU, relative to the last release |',
  )
  console.log('|---|--:|--:|---|--:|--:|')
  for (const workload of WORKLOADS) if (values.only.includes(workload.name)) await measure(workload)
  process.exit()
}

/** @param {typeof WORKLOADS[number]} workload */
async function measure({ amount, goal, label, name, readAhead }) {
  const [isDelayed, isJoined] = [name === 'delayed', name === 'joined']
  const start = async (/** @type {string} */ kind) => {
    const port = await freePort()
    const server = await startChild(import.meta.url, { kind, port, isJoined })
    const target = isDelayed ? await freePort() : port
    if (isDelayed) await startChild(import.meta.url, { kind: 'relay', port: target, target: port })
    const client = await startChild(import.meta.url, { kind, port: await freePort(), target, readAhead })
    const cpu = async () => (await server('cpu')) + (await client('cpu'))
    return async () => {
      const [before, startedAt] = [await cpu(), performance.now()]
      if ((await client(readAhead || isJoined ? 'items' : name, amount)) !== amount)
        throw new Error(`${kind} has lost data`)
      return { ms: performance.now() - startedAt, cpu: (await cpu()) - before }
    }
  }

  const [runToday, runHttp, runReleased] = [await start('today'), await start('http'), await start('released')]
  /** @type {number[][]} */
  const rounds = []
  // The first two rounds warm up.
  for (let round = -2; round < Number(values.rounds); round++) {
    const first = round % 2 === 0 ? await runToday() : undefined
    const [piped, before, today] = [await runHttp(), await runReleased(), first ?? (await runToday())]
    if (round >= 0) rounds.push([piped.ms / today.ms, today.cpu / piped.cpu, today.cpu / before.cpu])
  }
  const [speed, ...cpu] = [0, 1, 2].map((i) => median(rounds.map((ratios) => ratios[i] ?? 0)).toFixed(2))
  console.log(
    `| ${label} | ${speed}× | ≥ ${goal}× | ${Number(speed) >= goal ? 'met' : 'MISSED'} | ${cpu.join('× | ')}× |`,
  )
}

/** @param {Setup} setup */
async function runChild(setup) {
  if (setup.kind === 'relay') return startRelay(setup)
  const api = await (setup.kind === 'http' ? startHttp(setup) : startTsunagi(setup))
  answerParent({
    cpu: () => process.cpuUsage().user + process.cpuUsage().system,
    upload: (bytes) => api.upload(service.download(bytes)),
    download: async (bytes) => service.upload(await api.download(bytes)),
    async items(count) {
      let inOrder = 0
      for await (const { i } of api.items(count)) if (i === inOrder) inOrder++
      return inOrder
    },
  })
}

/** @param {Setup} setup */
async function startTsunagi({ kind, port, readAhead, target }) {
  /** @type {typeof import('../../dist/index.js')} */
  const { startNode } = await import(kind === 'released' ? pathToFileURL(released).href : '../../dist/index.js')
  const name = `${target === undefined ? 'server' : 'client'}@${host}`
  const connectTo = target === undefined ? [] : [`server@${host}:${target}`]
  const node = await startNode({ name, cookie: 'bench', epmd: false, listen: { host, port }, connectTo })
  if (target === undefined) node.expose({ service })
  /** @type {import('../../dist/index.js').Remote<typeof service>} */
  const proxy = node.proxy('service', {
    timeout: 60_000,
    ...(readAhead !== undefined && { readAhead }),
  })
  return proxy
}

/** @param {Setup} setup */
async function startHttp({ isJoined, port, target }) {
  const server = http.createServer({ keepAliveTimeout: 3_600_000 }, async (request, response) => {
    const [, method, amount] = String(request.url).split('/')
    if (method === 'download') return pipeline(service.download(Number(amount)), response)
    if (method === 'upload') return response.end(String(await service.upload(request)))
    if (isJoined) return pipeline(joinLines(service.items(Number(amount))), response)
    for await (const item of service.items(Number(amount))) {
      if (response.writableCorked === 0) {
        response.cork()
        process.nextTick(() => response.uncork())
      }
      if (!response.write(`${JSON.stringify(item)}\n`)) await once(response, 'drain')
    }
    return response.end()
  })
  await once(server.listen(port, host), 'listening')

  /** @param {string} path @returns {Promise<http.IncomingMessage>} */
  const send = (path, body = Readable.from([])) =>
    new Promise((resolve) => body.pipe(http.request({ host, port: target, path, method: 'POST' }, resolve)))
  return {
    download: (/** @type {number} */ bytes) => send(`/download/${bytes}`),
    upload: async (/** @type {Readable} */ source) => Number(await text(await send('/upload', source))),
    async *items(/** @type {number} */ count) {
      let rest = ''
      for await (const chunk of (await send(`/items/${count}`)).setEncoding('utf8')) {
        const lines = `${rest}${chunk}`.split('\n')
        rest = lines.pop() ?? ''
        for (const line of lines) yield JSON.parse(line)
      }
    },
  }
}

/** @param {AsyncIterable<unknown>} items */
async function* joinLines(items) {
  let lines = ''
  for await (const item of items) {
    lines += `${JSON.stringify(item)}\n`
    if (lines.length < 16_384) continue
    yield lines
    lines = ''
  }
  yield lines
}

/** @param {Setup} setup */
async function startRelay({ port, target = 0 }) {
  /** @param {net.Socket} from @param {net.Socket} to */
  const forward = (from, to) => from.on('data', (data) => setTimeout(() => to.write(data), 1)).on('error', () => {})
  const server = net.createServer({ noDelay: true }, (client) => {
    const upstream = net.connect({ host, port: target, noDelay: true })
    forward(client, upstream)
    forward(upstream, client)
  })
  await once(server.listen(port, host), 'listening')
  answerParent({})
}
