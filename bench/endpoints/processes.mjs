/** Compares the cost of a process with a minimal async function that awaits messages. Run with `--expose-gc`. */
import { getHeapStatistics } from 'node:v8'
import { atom, GenServer, startNode } from '../../dist/index.js'
import { serveCommands } from '../harness/serve-commands.mjs'

const node = await startNode({ name: 'bench@127.0.0.1', cookie: 'bench', listen: false, epmd: false })
const go = atom('go')
const more = atom('more')

/** The minimal iterator for `for await`: an object that stores the resolver of its pending promise. */
class BareIterator {
  /** @type {(result: IteratorResult<unknown, undefined>) => void} */
  resolve = () => {};

  [Symbol.asyncIterator]() {
    return this
  }

  /** @returns {Promise<IteratorResult<unknown, undefined>>} */
  next() {
    return new Promise((resolve) => {
      this.resolve = resolve
    })
  }
}

class Idle extends GenServer {
  count = 0

  /** @override */
  handleCall() {
    return ++this.count
  }
}

/** The receive loop, for both a process and a bare iterator. @param {AsyncIterable<unknown>} messages */
async function body(messages) {
  for await (const message of messages) if (message === more) return
}

/**
 * `start` starts a receiver and returns a handle to it, and `end` stops it.
 *
 * @type {Record<string, { start: () => any, end: (started: any) => void }>}
 */
const kinds = {
  bare: {
    start() {
      const messages = new BareIterator()
      void body(messages)
      return messages
    },
    end: (messages) => messages.resolve?.({ value: undefined, done: true }),
  },
  process: { start: () => node.spawn(body), end: (pid) => node.exit(pid, atom('kill')) },
  server: {
    start: async () => (await node.start(() => new Idle())).pid,
    end: (pid) => node.exit(pid, atom('kill')),
  },
}

/** Heap usage after a full garbage collection. */
async function heapBytes() {
  await new Promise((resolve) => setImmediate(resolve))
  globalThis.gc?.()
  return getHeapStatistics().used_heap_size
}

/** How many are started in one turn of the event loop. */
const burst = 1_000

/**
 * Fills `kept` with new receivers, and waits until all of them are waiting for messages.
 *
 * @param {() => any} start
 * @param {any[]} kept
 */
async function startAll(start, kept) {
  for (let from = 0; from < kept.length; from += burst) {
    const to = Math.min(from + burst, kept.length)
    for (let index = from; index < to; index++) kept[index] = start()
    for (let index = from; index < to; index++) if (kept[index] instanceof Promise) kept[index] = await kept[index]
    await new Promise((resolve) => setImmediate(resolve))
  }
}

/**
 * Runs a producer that sends each batch after the previous batch has been consumed.
 *
 * @param {number} batches
 * @param {number} size
 */
function exchange(batches, size) {
  return new Promise((resolve) => {
    const producer = node.spawn(async (self) => {
      for (let left = batches; left > 0; left--) {
        for (let index = 0; index < size; index++) self.send(consumer, go)
        await self.receive()
      }
      resolve(undefined)
    })
    const consumer = node.spawn(async (self) => {
      let count = 0
      for await (const message of self) if (message === go && ++count % size === 0) self.send(producer, more)
    })
  })
}

await serveCommands({
  /** Heap bytes per receiver, and the time to start the same number again with warm code. */
  async start(name = '', count = '') {
    const kind = kinds[name]
    if (kind === undefined) throw new Error(`there is no kind "${name}"`)
    const kept = new Array(Number(count)).fill(undefined)
    const before = await heapBytes()
    await startAll(kind.start, kept)
    const bytes = ((await heapBytes()) - before) / kept.length
    for (const started of kept) kind.end(started)
    kept.fill(undefined)
    await heapBytes()
    const begin = performance.now()
    await startAll(kind.start, kept)
    return { ms: performance.now() - begin, bytes }
  },

  /** From one local process to another, in batches. */
  async exchange(batches, size) {
    const begin = performance.now()
    await exchange(Number(batches), Number(size))
    return { ms: performance.now() - begin }
  },
})
