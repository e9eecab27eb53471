/**
 * `node bench/calls/call-memory.mjs [--calls 200000]`: how much the heaps of a caller, a hop and a provider grow between the
 * first tenth of a run of mixed calls and its end. Needs `npm run build` in the root first.
 */
import { PassThrough, Readable } from 'node:stream'
import { text } from 'node:stream/consumers'
import { pipeline } from 'node:stream/promises'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { guardCall, startNode, withOptions } from '../../dist/index.js'
import { answerParent, startChild } from '../harness/children.mjs'
import { freePort } from '../harness/stage.mjs'

const CALLERS = 32
const MAX_GROWTH_MB = 2

class Missing extends Error {}

const files = {
  stat: (/** @type {boolean} */ exists) => (exists ? 1 : Promise.reject(new Missing())),
  save: (/** @type {AsyncIterable<string>} */ data) => text(data),
  async *read(/** @type {number} */ count) {
    for (let i = 0; i < count; i++) yield 'chunk'
  },
  async *convert(/** @type {AsyncIterable<string>} */ data) {
    yield* data
  },
}

/** @typedef {import('../../dist/index.js').Remote<typeof files>} Files */
/** @type {((remote: Files) => Promise<unknown>)[]} */
const CALLS = [
  (remote) => remote.stat(true),
  (remote) => remote.stat(false).catch(() => {}),
  (remote) => remote.save(files.read(2)),
  (remote) => text(remote.convert(Readable.from(['a', 'b']))),
  async (remote) => (await remote.read(70)).return?.(),
  // An abandoned stream.
  (remote) => remote.read(1),
  (remote) => {
    const left = new AbortController()
    const response = new PassThrough().resume().on('close', () => left.abort())
    return pipeline(withOptions(remote, { signal: left.signal }).read(2), response)
  },
]

const { values } = parseArgs({ options: { calls: { type: 'string', default: '200000' }, child: { type: 'string' } } })
if (values.child !== undefined) await runChild(JSON.parse(values.child))
else await measure(Number(values.calls))

/** @param {number} calls */
async function measure(calls) {
  const port = await freePort()
  const start = (/** @type {string} */ role) => startChild(import.meta.url, { role, port })
  const nodes = { provider: await start('provider'), hop: await start('hop'), caller: await start('caller') }
  const heapsAfter = async (/** @type {number} */ count) => {
    await nodes.caller('call', count)
    return Promise.all(Object.values(nodes).map((node) => node('heap')))
  }

  const [before, after] = [await heapsAfter(0.1 * calls), await heapsAfter(0.9 * calls)]
  console.log(`| Heap growth on Node.js ${process.versions.node} | Result | Target | |\n|---|--:|--:|---|`)
  for (const [i, role] of Object.keys(nodes).entries()) {
    const mb = ((after[i] ?? 0) - (before[i] ?? 0)) / 1e6
    console.log(`| ${role} | ${mb.toFixed(2)} MB | < ${MAX_GROWTH_MB} MB | ${mb < MAX_GROWTH_MB ? 'met' : 'MISSED'} |`)
  }
  process.exit()
}

/** @param {{ role: string, port: number }} setup */
async function runChild({ port, role }) {
  const node = await startNode({ name: `${role}@127.0.0.1`, cookie: 'bench', epmd: { port }, types: { Missing } })
  /** @type {import('../../dist/index.js').Interceptor<{ signal: AbortSignal }>} */
  const intercept = (call, next) => guardCall(next, { cleanup: () => call.signal.aborted })
  const options = { timeout: 60_000, signal: new AbortController().signal }
  const upstream = role === 'caller' ? 'hop' : 'provider'
  /** @type {[Files, Files]} */
  const [plain, guarded] = [node.proxy(upstream, options), node.proxy(upstream, { ...options, intercept })]

  const { convert, read, save, stat } = plain
  if (role === 'hop') node.expose({ hop: { convert, read, save, stat } }, { context: true })
  if (role === 'provider') node.expose({ provider: files }, { intercept, concurrency: 100 })
  else await node.connect(`${upstream}@127.0.0.1`)

  answerParent({
    async call(count) {
      let made = 0
      const loop = async () => {
        while (made++ < count) await CALLS[made % CALLS.length]?.(made % 2 === 0 ? plain : guarded)
      }
      await Promise.all(Array.from({ length: CALLERS }, loop))
    },
    async heap() {
      for (let i = 0; i < 5; i++) await sleep(300).then(() => globalThis.gc?.())
      return process.memoryUsage().heapUsed
    },
  })
}
