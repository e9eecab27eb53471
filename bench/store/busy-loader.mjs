/**
 * `node bench/store/busy-loader.mjs`: measures `put` latency while the loader blocks its event loop for 200 ms every second,
 * before and after it hands over to another process. Uses three processes and takes two minutes. Run `npm run build`
 * first.
 */
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { setTimeout as after } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { startNode } from '../../dist/index.js'

const TIME_LIMIT_MS = 110_000

const [, , name, port] = process.argv
if (name === undefined) await measure()
else await run(name, Number(port))

/** @param {string} name @param {number} port the EPMD port */
async function run(name, port) {
  const node = await startNode({
    name: `${name}@127.0.0.1`,
    cookie: 'bench',
    epmd: { port },
    connectTo: 'a@127.0.0.1',
    stores: 'memory:',
  })
  const store = node.store()
  await store.ready()
  process.on('disconnect', () => process.exit())
  process.send?.('ready')
  if (name === 'a') {
    setInterval(() => {
      for (const end = performance.now() + 200; performance.now() < end; );
    }, 1000)
  }
  if (name !== 'c') return
  const times = { busy: /** @type {number[]} */ ([]), calm: /** @type {number[]} */ ([]) }
  for (const end = performance.now() + TIME_LIMIT_MS; performance.now() < end; await after(10)) {
    const isBusy = store.status.loader === 'a@127.0.0.1'
    const began = performance.now()
    await store.put('key', began)
    times[isBusy ? 'busy' : 'calm'].push(performance.now() - began)
  }
  process.send?.(times)
}

async function measure() {
  const port = 20_000 + Math.floor(Math.random() * 20_000)
  const children = []
  for (const name of ['a', 'b', 'c']) {
    const child = fork(fileURLToPath(import.meta.url), [name, String(port)])
    await once(child, 'message')
    children.push(child)
  }
  const [times] = await once(/** @type {import('node:child_process').ChildProcess} */ (children[2]), 'message')
  for (const [loader, list] of Object.entries(times)) {
    list.sort((/** @type {number} */ a, /** @type {number} */ b) => a - b)
    const at = (/** @type {number} */ share) => (list[Math.floor(list.length * share)] ?? Number.NaN).toFixed(1)
    console.log(`${loader} loader: ${list.length} puts, p50 ${at(0.5)} ms, p90 ${at(0.9)} ms, p99 ${at(0.99)} ms`)
  }
  for (const child of children) child.disconnect()
}
