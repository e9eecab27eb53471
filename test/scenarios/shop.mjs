// One process of a web shop, written exactly as docs/ instructs. Change it only when those pages change.
// It reports its side effects on stdout with `tell(what, which)`.
import { createServer } from 'node:http'
import { setTimeout as sleep } from 'node:timers/promises'
import { createCache } from 'cache-manager'
import express from 'express'
import { rateLimit } from 'express-rate-limit'
import session from 'express-session'
import { Keyv } from 'keyv'
import cron from 'node-cron'
import { Server } from 'socket.io'
import { startNode } from 'tsunagi'
import { KeyvTsunagi } from 'tsunagi/keyv'
import { createRunCoordinator } from 'tsunagi/node-cron'
import { TsunagiRateLimitStore } from 'tsunagi/rate-limit'
import { createAdapter } from 'tsunagi/socket.io'
import { openWorkload } from './workload.mjs'

const { DATA, HOST = '127.0.0.1', JOB_LOG, PORT } = process.env
const onDisk = (name) => (DATA === undefined ? {} : { directory: `${DATA}/${name}` })
const tell = (what, which) => console.log(`${what} ${which} ${process.hrtime.bigint()}`)

// docs/clusters/nodes.md
const node = await startNode({ cluster: 'shop' })

const workload = openWorkload(node, { directory: DATA, jobLog: JOB_LOG })

const app = express()
app.get('/health', (_request, response) => response.sendStatus(node.isReady({ nodes: 0 }) ? 200 : 503))
app.use('/workload', workload.handle)

// docs/messaging/genservers.md. This route has no session, because a failover of that store would add to the call's timeout.
await node.start({ handleCall: () => process.pid }, { name: 'till' })
app.get('/tills', async (_request, response) => {
  const { replies } = await node.multiCall('till', 'who')
  response.json([...replies.values()])
})

// docs/adapters/sessions-and-caches.md
app.use(session({ store: workload.sessions, secret: 'change me', resave: false, saveUninitialized: false }))
app.get('/visit', (request, response) => {
  request.session.visits = (request.session.visits ?? 0) + 1
  response.json(request.session.visits)
})

// docs/adapters/rate-limiting.md
app.use('/order', rateLimit({ windowMs: 60_000, limit: 1_000_000, store: new TsunagiRateLimitStore(node) }))

// docs/state/locks.md
const store = node.store(onDisk('shop'))
await store.ready()
app.get('/order', async (_request, response) => response.json(await store.increment('orders')))
app.get('/charge', async (_request, response) => {
  await store.lock('invoice', async () => {
    tell('begin', 'invoice')
    await sleep(10)
    tell('end', 'invoice')
  })
  response.json('charged')
})
store.singleton('reminders', ({ signal }) => {
  tell('begin', 'reminders')
  signal.addEventListener('abort', () => tell('end', 'reminders'))
})

app.get('/stores', (_request, response) => {
  response.json(node.stores().map(({ name, status: { loader, role } }) => ({ name, loader, role })))
})

// docs/adapters/sessions-and-caches.md
const cache = createCache({ stores: [new Keyv({ store: new KeyvTsunagi(node) })] })
const fetchRates = async () => {
  tell('fetch', 'rates')
  return { eur: 1.08 }
}
app.get('/rates', async (_request, response) => response.json(await cache.wrap('rates', fetchRates, 60_000)))

// docs/adapters/socket.io.md and docs/messaging/pubsub.md
const http = createServer(app)
const io = new Server(http, { adapter: createAdapter(node) })
io.on('connection', (socket) => {
  socket.on('say', (text, done) => {
    io.emit('said', text)
    done()
  })
})
node.pubsub('shop').subscribe('news', { onMessage: (text) => io.local.emit('said', text) })

// docs/adapters/node-cron.md
cron.setRunCoordinator(createRunCoordinator(node))
cron.schedule('*/2 * * * * *', ({ date }) => tell('report', date.toISOString()), { name: 'report', distributed: true })

http.listen(PORT, HOST)
async function stop() {
  await io.close()
  await workload.close()
  await node.leave()
  process.exit() // node-cron would keep the process alive
}
for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, stop)
