// A worker on one node does a job of another, which waits for its result.
import assert from 'node:assert/strict'
import { Queue, QueueEvents, Worker } from 'bullmq'
import { createTsunagiBackend } from 'tsunagi/bullmq'
import { a, b } from './nodes.mjs'

const queue = new Queue('sums', { connection: a }, createTsunagiBackend)
const events = new QueueEvents('sums', { connection: a }, createTsunagiBackend)
new Worker('sums', async ({ data }) => data.x + data.y, { connection: b }, createTsunagiBackend)
const job = await queue.add('sum', { x: 3, y: 4 })
assert.equal(await job.waitUntilFinished(events, 20_000), 7)
process.exit()
