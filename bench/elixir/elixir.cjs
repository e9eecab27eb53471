// The functions that bench/elixir/elixir.exs calls. This file is CommonJS, which both pools load in the same way.
const { createHash } = require('node:crypto')

const block = Buffer.alloc(16_384, 7)
/** A fixed amount of CPU work, given as a number of hashes. */
const compute = (value, hashes) => {
  for (let i = 0; i < hashes; i++) createHash('sha256').update(block).digest()
  return value
}

module.exports = {
  compute,
  echo: (value) => value,
  wait: (value, ms) => new Promise((resolve) => setTimeout(resolve, ms, value)),
  text: (bytes) => 'x'.repeat(bytes),
  bytes: (size) => Buffer.alloc(size, 200),
  objects: (count) => Array.from({ length: count }, (_, id) => ({ id, name: `name ${id}`, price: id / 7, open: true })),
  async *count(to) {
    for (let i = 1; i <= to; i++) yield i
  },
  /** Streams 16 KB chunks, as a renderer or a file would. */
  async *chunks(count) {
    for (let i = 0; i < count; i++) yield block
  },
  /** The median latency of repeated calls to an Elixir handler, in ms. */
  callBackTime: async (calls) => {
    const times = []
    for (let i = 0; i < calls; i++) {
      const start = performance.now()
      await elixir.echo(i)
      times.push(performance.now() - start)
    }
    return times.sort((a, b) => a - b)[calls >> 1]
  },
  /** Calls a handler with the given concurrency. */
  callBack: async (calls, atOnce) => {
    for (let i = 0; i < calls; i += atOnce) await Promise.all(Array.from({ length: atOnce }, () => elixir.echo(i)))
  },
  hang: () => {
    for (;;);
  },
  /** The number of hashes that take 5 ms of CPU time. */
  hashes: () => {
    compute(0, 500)
    const before = process.cpuUsage()
    compute(0, 2000)
    const { user, system } = process.cpuUsage(before)
    return Math.round((5000 * 2000) / (user + system))
  },
}
