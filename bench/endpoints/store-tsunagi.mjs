/** A Tsunagi store: embedded, with or without a disk. */
import { monitorEventLoopDelay } from 'node:perf_hooks'
import { Keyv } from 'keyv'
import { KeyvTsunagi } from '../../dist/adapters/keyv.js'
import { startNode } from '../../dist/index.js'
import {
  additions,
  cached,
  fill,
  keyOf,
  keysInTable,
  locks,
  rateOf,
  sharedAdditions,
  spread,
  writes,
} from '../harness/keys.mjs'
import { serveCommands } from '../harness/serve-commands.mjs'

/** @type {import('../../dist/index.js').TsunagiNode} */
let node
/** @type {import('../../dist/store/index.js').Store} */
let store
/** @type {Keyv} */
let cache
/** @type {{ times: number[], stop: () => Promise<void> } | undefined} */
let writer
let stall = 0
const wait = { timeout: 60_000 }
/** @param {number} a @param {number} b */
const add = (a, b) => a + b

await serveCommands({
  async start(name, cookie, epmdPort) {
    node = await startNode({ name, cookie, epmd: { port: Number(epmdPort) }, stores: 'memory:' })
    return { address: name }
  },
  async join(name) {
    await node.connect(name)
  },
  /** `trusted` lists the nodes that may define functions. `-` stands for none. */
  async open(trusted, directory, nodes) {
    const names = trusted === '-' ? undefined : trusted.split(',')
    store = node.store({
      ...(names === undefined ? {} : { functions: { from: names } }),
      ...(directory === '-' ? {} : { directory }),
    })
    await store.ready({ ...wait, nodes: Number(nodes) })
    const { loader = '' } = store.status
    // Wait until the peers have also opened the store.
    if (names !== undefined)
      cache = new Keyv({ store: new KeyvTsunagi(node, { loader, consistent: false }), serialization: false })
    return { loader }
  },
  /** Reads of existing keys. */
  async read(ms) {
    await fill(keysInTable, (key, value) => store.put(key, value, wait))
    const peek = rateOf(Number(ms), (i) => store.peek(keyOf(i)))
    const got = await spread(Number(ms), 1024, (i) => store.get(keyOf(i)))
    return { 'peek/s': peek, 'get/s': got }
  },
  async put(ms) {
    return writes(Number(ms), (key, value) => store.put(key, value, wait))
  },
  cache: (ms) => cached(Number(ms), cache),
  update(ms) {
    return additions(Number(ms), async () => {
      const { value } = await store.update('sum', (sum) => Number(sum ?? 0) + 1, wait)
      return Number(value)
    })
  },
  increment: (ms, key) => sharedAdditions(Number(ms), () => store.increment(key, 1, wait)),
  lock: (ms) => locks(Number(ms), (i) => store.lock(`lock ${i % 100}`, () => i, wait)),
  /** Sequentially computes values that are not cached yet. */
  async compute(ms) {
    const end = performance.now() + Number(ms)
    /** @type {number[]} */
    const times = []
    for (let i = 0; performance.now() < end; i++) {
      const begin = performance.now()
      await store.get(`computed ${i}`, () => i, wait)
      times.push(performance.now() - begin)
    }
    times.sort((a, b) => a - b)
    return { 'p50 ns': (times[times.length >> 1] ?? 0) * 1e6 }
  },
  async functions(ms) {
    await store.define('add', add)
    const local = store.functions.local('add')
    if (local === undefined) throw new Error('the function is missing')
    const direct = rateOf(Number(ms), (i) => local(i, 1))
    const run = await spread(Number(ms), 1, (i) => store.run('add', [i, 1]))
    return { 'local ns': 1e9 / direct, 'run ns': 1e9 / run }
  },
  async fill(count) {
    await fill(Number(count), (key, value) => store.put(key, value, wait))
    return { size: store.status.size }
  },
  /** Writes keys sequentially until it is told to stop, and records the latency of each write. */
  disturb() {
    const delay = monitorEventLoopDelay({ resolution: 5 })
    delay.enable()
    /** @type {number[]} */
    const times = []
    let stopped = false
    const ended = (async () => {
      for (let i = 0; !stopped; i++) {
        const begin = performance.now()
        await store.put(`disturbed ${i % 100}`, i, wait)
        times.push(performance.now() - begin)
        await new Promise((resolve) => setTimeout(resolve, 1))
      }
    })()
    writer = {
      times,
      async stop() {
        stopped = true
        await ended
        delay.disable()
        times.push(0)
        stall = delay.max
      },
    }
  },
  async calm() {
    await writer?.stop()
    const times = (writer?.times ?? []).sort((a, b) => a - b)
    return { 'p99 ns': (times[Math.floor(times.length * 0.99)] ?? 0) * 1e6, 'stall ns': stall }
  },
  size: () => ({ size: store.status.size }),
})
