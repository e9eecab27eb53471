// A process of busy-processes.test.ts: node busy-process.mjs '{"name", "epmd", "connectTo", "netTickTime"}'.
// It keeps a copy of the queues, runs the commands on its standard input, and prints what happens.
import { existsSync, writeSync } from 'node:fs'
import { createInterface } from 'node:readline'
import { Queue, Worker } from 'bullmq'
import { createTsunagiBackend } from '../../../dist/adapters/bullmq/index.js'
import { silentLogger, startNode } from '../../../dist/index.js'

const { epmd, ...options } = JSON.parse(process.argv[2])
// In memory, like the test's own nodes. A node with a disk would be the only voter.
const common = { cookie: 'c', stores: 'memory:', logger: silentLogger }
const connection = await startNode({ ...options, ...common, epmd: { port: epmd } })
const queue = new Queue('jobs', { connection }, createTsunagiBackend)
const print = (line) => writeSync(1, `${line}\n`)

/** Blocks the event loop until the test creates a file. */
function blockUntil(path) {
  print('blocked')
  while (!existsSync(path)) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 20)
}

const commands = {
  block: blockUntil,
  add: (count) => queue.addBulk(Array.from({ length: Number(count) }, () => ({ name: 'mail', data: {} }))),
  async work() {
    const processor = async ({ name, data }) => (name === 'crash' ? process.exit(1) : blockUntil(data.path))
    const worker = new Worker('reports', processor, { connection, lockDuration: 600_000 }, createTsunagiBackend)
    await worker.on('error', () => {}).waitUntilReady()
  },
}

await queue.getJobCounts()
await connection.store({ name: 'bullmq' }).ready({ nodes: options.connectTo.length, timeout: 40_000 })
print('ready')

for await (const line of createInterface({ input: process.stdin })) {
  const [command, argument] = JSON.parse(line)
  await commands[command](argument)
  print(`done ${command}`)
}
