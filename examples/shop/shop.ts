// One process of a small web shop: sessions, limits, cached prices, events and jobs are those of all its processes.
import { createServer } from 'node:http'
import express from 'express'
import { rateLimit } from 'express-rate-limit'
import session from 'express-session'
import cron from 'node-cron'
import { Server } from 'socket.io'
import { startNode } from 'tsunagi'
import { TsunagiSessionStore } from 'tsunagi/express-session'
import { createRunCoordinator } from 'tsunagi/node-cron'
import { TsunagiRateLimitStore } from 'tsunagi/rate-limit'
import { createAdapter } from 'tsunagi/socket.io'

declare module 'express-session' {
  interface SessionData {
    cart: string[]
  }
}

const port = process.argv[2] ?? '3000'
const node = await startNode({ cluster: 'shop' })
const store = node.store()

const app = express()
const http = createServer(app)
const io = new Server(http, { adapter: createAdapter(node) })

app.get('/health', (_request, response) => {
  response.sendStatus(node.isReady() ? 200 : 503)
})

app.use(express.urlencoded())
app.use(session({ store: new TsunagiSessionStore(node), secret: 'change me', resave: false, saveUninitialized: false }))

// The first process that needs the prices fetches them for all.
const prices = (): Promise<Record<string, number>> => store.get('prices', fetchPrices, { ttl: 60_000 })
function fetchPrices(): Record<string, number> {
  console.log(`process ${process.pid} fetches the prices`)
  return { tea: 4, cake: 6 }
}

app.post('/cart', (request, response, next) => {
  request.session.cart = [...(request.session.cart ?? []), String(request.body.item)]
  request.session.save((error) => (error ? next(error) : response.redirect('/'))) // or the browser is back too early
})

// Each customer can order ten times in a minute, whichever process gets the request.
const limit = rateLimit({ windowMs: 60_000, limit: 10, store: new TsunagiRateLimitStore(node) })
app.post('/order', limit, async (request, response, next) => {
  const { cart = [] } = request.session
  request.session.cart = []
  const order = await store.increment('orders')
  io.emit('sold', `Order ${order}: ${cart.join(', ')}`)
  request.session.save((error) => (error ? next(error) : response.redirect('/')))
})

// One process does this, every ten seconds.
cron.setRunCoordinator(createRunCoordinator(node))
const report = async (): Promise<void> => {
  io.emit('sold', `${(await store.get<number>('orders')) ?? 0} orders so far, says process ${process.pid}`)
}
cron.schedule('*/10 * * * * *', report, { name: 'report', distributed: true })

app.get('/', async (request, response) => {
  const items = Object.entries(await prices()).map(
    ([item, price]) => `<li>${item}, €${price} <button name="item" value="${item}">Add</button>`,
  )
  const { cart = [] } = request.session
  response.send(`<!doctype html>
    <title>Shop</title>
    <p>This page is from process ${process.pid}.</p>
    <form method="post" action="/cart"><ul>${items.join('')}</ul></form>
    <form method="post" action="/order">${cart.length} in the cart <button>Order</button></form>
    <ul id="news"></ul>
    <script src="/socket.io/socket.io.js"></script>
    <script>
      io({ transports: ['websocket'] }).on('sold', (text) => {
        document.getElementById('news').appendChild(document.createElement('li')).textContent = text
      })
    </script>`)
})

http.listen(port, () => console.log(`http://localhost:${port} is served by process ${process.pid}`))

async function stop(): Promise<void> {
  await node.leave({ servers: [http] })
  process.exit() // node-cron would keep the process alive
}
process.once('SIGINT', stop)
process.once('SIGTERM', stop)
process.once('disconnect', stop) // start.ts has ended
