// Runs one job on a node that the backend owns, closes everything, and must then exit without `process.exit`.
import { Queue, QueueEvents, setDefaultBackendFactory, Worker } from 'bullmq'
import { createTsunagiBackend } from '../../../dist/adapters/bullmq/index.js'

setDefaultBackendFactory(createTsunagiBackend)
const connection = JSON.parse(process.argv[2])
const queue = new Queue('sums', { connection })
const events = new QueueEvents('sums', { connection })
const worker = new Worker('sums', async ({ data }) => data * 2, { connection })
await events.waitUntilReady()

const job = await queue.add('double', 21)
process.stdout.write(`completed ${await job.waitUntilFinished(events)}\n`)
await Promise.all([worker.close(), events.close(), queue.close()])
