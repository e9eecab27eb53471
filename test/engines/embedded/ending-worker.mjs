// A node with a store in a worker thread. It exits when it gets a message.
import { parentPort, workerData } from 'node:worker_threads'
import { startNode } from '../../../dist/index.js'

const node = await startNode(workerData.node)
await node.store(workerData.store).ready({ timeout: 60_000 })
parentPort.on('message', () => process.exit())
parentPort.postMessage('ready')
