// A visitor who signs in on one server is known on the other, also after a page that only reads the session.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import express from 'express'
import session from 'express-session'
import { TsunagiSessionStore } from 'tsunagi/express-session'
import { a, b } from './nodes.mjs'

const urls = []
for (const node of [a, b]) {
  const app = express()
  const store = new TsunagiSessionStore(node)
  app.use(session({ store, secret: 'hosts', resave: false, saveUninitialized: false, cookie: { maxAge: 60_000 } }))
  app.get('/in', (request, response) => {
    request.session.user = 'Ada'
    response.end()
  })
  app.get('/', (request, response) => void response.send(request.session.user ?? 'nobody'))
  app.get('/out', (request, response) => request.session.destroy(() => response.end()))
  const server = app.listen(0, '127.0.0.1')
  await once(server, 'listening')
  urls.push(`http://127.0.0.1:${server.address().port}`)
}
const [one, two] = urls
const cookie = (await fetch(`${one}/in`)).headers.get('set-cookie').split(';')[0]
const user = async (url) => (await fetch(url, { headers: { cookie } })).text()
assert.deepEqual([await user(two), await user(one)], ['Ada', 'Ada'])
await user(`${two}/out`)
assert.equal(await user(one), 'nobody')
process.exit()
