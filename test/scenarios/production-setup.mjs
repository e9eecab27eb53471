// A fragment, which install.mjs inserts where the program in docs/operate/production.md opens its adapters. A checkout passes
// through all of them: an HTTP request calls a module, which adds a job and waits for the worker's broadcast.
import { appendFileSync } from 'node:fs'
import { setTimeout as sleep } from 'node:timers/promises'
import { Queue, Worker } from 'bullmq'
import cron from 'node-cron'
import { Server } from 'socket.io'
import { createTsunagiBackend } from 'tsunagi/bullmq'
import { createRunCoordinator } from 'tsunagi/node-cron'
import { createAdapter } from 'tsunagi/socket.io'

/** Long enough that a process still has checkouts to finish when it starts to leave. */
const PAYMENT_MS = { min: 100, max: 1000 }

const events = node.pubsub('events')
const connection = { node, standby: 'cold' }
const payments = new Queue('payments', { connection }, createTsunagiBackend).on('error', console.error)
node.expose({
  orders: {
    async checkout(id) {
      const receipts = events.subscribe(`paid:${id}`)
      await payments.add('pay', { id })
      for await (const receipt of receipts) return receipt
    },
  },
})

const orders = node.proxy('orders', { timeout: 20_000 })
const [documentedHandler] = server.listeners('request')
server.off('request', documentedHandler).on('request', async (request, response) => {
  const [, route, id] = request.url.split('/')
  if (route !== 'checkout') return documentedHandler(request, response)
  try {
    response.end(await orders.checkout(Number(id)))
  } catch (error) {
    response.writeHead(500).end(`${error.code}: ${error.message}`)
  }
})

const io = new Server(server, { adapter: createAdapter(node), connectionStateRecovery: {} })
async function markOffline() {
  io.emit('left')
  await sleep(300)
  await node.store().increment('disconnects')
}
// A client needs an event before it can recover.
io.on('connection', (socket) => socket.on('disconnect', markOffline).emit('hello'))

async function pay({ data: { id } }) {
  await sleep(id % 4 === 0 ? PAYMENT_MS.max : PAYMENT_MS.min)
  io.emit('paid', id)
  events.broadcast(`paid:${id}`, `receipt ${id}`)
}
const worker = new Worker('payments', pay, { connection, concurrency: 20 }, createTsunagiBackend)
worker.on('error', console.error)

cron.setRunCoordinator(createRunCoordinator(node))
const report = ({ date }) => appendFileSync(process.env.JOB_LOG, `${Math.floor(date / 1000)}\n`)
// node-cron warns if the event loop is a second late, which depends on the machine and not on the deploy.
cron.schedule('* * * * * *', report, { name: 'report', distributed: true, suppressMissedWarning: true })
