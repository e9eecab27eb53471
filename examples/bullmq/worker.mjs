// Sends emails one at a time.
//
//   node examples/bullmq/worker.mjs ann
import { setTimeout } from 'node:timers/promises'
import { Worker } from 'bullmq'
import { startNode } from 'tsunagi'
import { createTsunagiBackend } from 'tsunagi/bullmq'

const [, , name] = process.argv
const node = await startNode({ cluster: 'emails', stores: 'memory:' })

async function send({ data }) {
  console.log(`${name} is sending an email to ${data.to}`)
  await setTimeout(200) // Simulates work.
  console.log(`${name} sent an email to ${data.to}`)
}
new Worker('emails', send, { connection: node }, createTsunagiBackend)

// `leave` closes the worker, and waits for its running job.
for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => node.leave())
