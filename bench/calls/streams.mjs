/**
 * Streams and uploads, relative to piping HTTP and to the last release. Needs `npm run build` and
 * `scripts/released-setup.sh` in the root first.
 *
 *     node bench/calls/streams.mjs [--rounds 5] [--starts N] [--only items,joined,delayed,upload,download,far]
 *
 * Each participant has a server and a client process, and each ratio is the median over alternating rounds. Garbage
 * collection makes uploads vary from one process start to the next, so they and small items run in fresh processes several
 * times, and show the range of the starts' medians. `--starts` sets that number for every workload.
 *
 * Everything runs at default settings. Exits with 1 if a target is missed.
 *
 * HTTP sends items as JSON Lines, corked for each turn of the event loop. A relay process adds the delay.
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
const MiB = 2 ** 20
const WARM_UP_ROUNDS = 2
/** Linux's default limit for a TCP sender's unacknowledged data, which the relay imitates. */
const TCP_WINDOW_BYTES = 4 * MiB

/**
 * @typedef {{ kind: string, port: number, target?: number, isJoined?: boolean, delayMs?: number }} Setup
 * @typedef {object} Workload
 * @property {string} label
 * @property {'items' | 'upload' | 'download'} command
 * @property {number} amount items or bytes
 * @property {number} [goal] the throughput relative to HTTP
 * @property {number} [starts]
 * @property {number} [delayMs] each way
 * @property {boolean} [isJoined]
 */

const ITEMS = /** @type {const} */ ({ command: 'items', amount: 50_000 })

/** @type {Record<string, Workload>} */
const WORKLOADS = {
  items: { ...ITEMS, label: 'Small items', goal: 0.8, starts: 5 },
  joined: { ...ITEMS, label: 'Small items, if the HTTP server joins lines into 16 KiB chunks', isJoined: true },
  delayed: { ...ITEMS, label: 'Small items, with 1 ms of delay each way', delayMs: 1 },
  upload: { label: 'A 256 MiB upload', command: 'upload', amount: 256 * MiB, goal: 0.8, starts: 5 },
  download: { label: 'A 256 MiB download', command: 'download', amount: 256 * MiB },
  far: {
    label: 'A 64 MiB download at a 20 ms round trip',
    command: 'download',
    amount: 64 * MiB,
    delayMs: 10,
    goal: 0.9,
  },
}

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
    only: { type: 'string', default: Object.keys(WORKLOADS).join(',') },
    rounds: { type: 'string', default: '5' },
    starts: { type: 'string' },
    child: { type: 'string' },
  },
})

if (values.child !== undefined) await runChild(JSON.parse(values.child))
else {
  console.log(
    '| Streams | Throughput, relative to HTTP | To the last release | CPU, relative to HTTP | To the last release |',
  )
  console.log('|---|--:|--:|--:|--:|')
  for (const [name, workload] of Object.entries(WORKLOADS)) {
    if (values.only.split(',').includes(name)) await report(workload)
  }
}

/** @param {Workload} workload */
async function report(workload) {
  /** @type {number[][][]} */
  const starts = []
  for (let i = 0; i < Number(values.starts ?? workload.starts ?? 1); i++) starts.push(await measure(workload))

  const cells = [workload.goal, undefined, undefined, undefined].map((goal, column) => {
    const ratios = starts.map((rounds) => rounds.map((round) => Number(round[column])))
    const [ratio, medians] = [median(ratios.flat()).toFixed(2), ratios.map(median)]
    const range = starts.length > 1 ? ` (${Math.min(...medians).toFixed(2)}–${Math.max(...medians).toFixed(2)})` : ''
    const isMissed = goal !== undefined && Number(ratio) < goal
    if (isMissed) process.exitCode = 1
    const verdict = goal === undefined ? '' : `, target ${goal}× ${isMissed ? 'MISSED' : 'met'}`
    return `${ratio}×${range}${verdict}`
  })
  console.log(`| ${workload.label} | ${cells.join(' | ')} |`)
}

/** Starts fresh processes, and returns the table's four ratios for each round. @param {Workload} workload */
async function measure({ amount, command, delayMs, isJoined }) {
  /** @type {{ stop(): Promise<void> }[]} */
  const children = []
  const spawn = async (/** @type {object} */ setup) => {
    const child = await startChild(import.meta.url, setup)
    children.push(child)
    return child
  }
  const start = async (/** @type {string} */ kind) => {
    const port = await freePort()
    const server = await spawn({ kind, port, isJoined })
    const target = delayMs === undefined ? port : await freePort()
    if (delayMs !== undefined) await spawn({ kind: 'relay', port: target, target: port, delayMs })
    const client = await spawn({ kind, port: await freePort(), target })
    const cpu = async () => (await server('cpu')) + (await client('cpu'))
    return async () => {
      const [before, startedAt] = [await cpu(), performance.now()]
      if ((await client(command, amount)) !== amount) throw new Error(`${kind} has lost data`)
      return { ms: performance.now() - startedAt, cpu: (await cpu()) - before }
    }
  }

  const [runToday, runHttp, runReleased] = [await start('today'), await start('http'), await start('released')]
  const rounds = []
  for (let round = -WARM_UP_ROUNDS; round < Number(values.rounds); round++) {
    const first = round % 2 === 0 ? await runToday() : undefined
    const [piped, before, today] = [await runHttp(), await runReleased(), first ?? (await runToday())]
    if (round >= 0)
      rounds.push([piped.ms / today.ms, before.ms / today.ms, today.cpu / piped.cpu, today.cpu / before.cpu])
  }
  await Promise.all(children.map((child) => child.stop()))
  return rounds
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
async function startTsunagi({ kind, port, target }) {
  /** @type {typeof import('../../dist/index.js')} */
  const { startNode } = await import(kind === 'released' ? pathToFileURL(released).href : '../../dist/index.js')
  const name = `${target === undefined ? 'server' : 'client'}@${host}`
  const connectTo = target === undefined ? [] : [`server@${host}:${target}`]
  const node = await startNode({ name, cookie: 'bench', epmd: false, listen: { host, port }, connectTo })
  if (target === undefined) node.expose({ service })
  /** @type {import('../../dist/index.js').Remote<typeof service>} */
  const proxy = node.proxy('service', { timeout: 60_000 })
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
async function startRelay({ delayMs, port, target = 0 }) {
  /** @param {net.Socket} from @param {net.Socket} to */
  const forward = (from, to) => {
    let unackedBytes = 0
    const acknowledge = (/** @type {number} */ bytes) => {
      unackedBytes -= bytes
      if (unackedBytes < TCP_WINDOW_BYTES) from.resume()
    }
    from.on('error', () => {})
    from.on('data', (data) => {
      unackedBytes += data.length
      if (unackedBytes >= TCP_WINDOW_BYTES) from.pause()
      setTimeout(() => to.write(data, () => setTimeout(acknowledge, delayMs, data.length)), delayMs)
    })
  }
  const server = net.createServer({ noDelay: true }, (client) => {
    const upstream = net.connect({ host, port: target, noDelay: true })
    forward(client, upstream)
    forward(upstream, client)
  })
  await once(server.listen(port, host), 'listening')
  answerParent({})
}
