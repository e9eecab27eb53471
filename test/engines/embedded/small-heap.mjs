// A node that opens a store and prints its log: `node --max-old-space-size=N small-heap.mjs NAME EPMD_PORT PEER`
import { createInterface } from 'node:readline'
import { startNode } from '../../../dist/index.js'

const [name, port, peer] = process.argv.slice(2)
const print = (level) => (_data, message) => process.stdout.write(`${level}: ${message}\n`)
const logger = { debug() {}, info: print('info'), warn: print('warn'), error: print('error') }

const node = await startNode({ name, cookie: 'c', epmd: { port: Number(port) }, connectTo: peer, logger })
const store = node.store()
await store.ready({ nodes: 1, timeout: 60_000 })
process.stdout.write(`ready with ${store.status.size} keys\n`)

for await (const _ of createInterface(process.stdin));
process.exit()
