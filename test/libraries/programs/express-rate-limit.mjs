// Requests to two servers count together.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import express from 'express'
import rateLimit from 'express-rate-limit'
import { TsunagiRateLimitStore } from 'tsunagi/rate-limit'
import { a, b } from './nodes.mjs'

const urls = []
for (const node of [a, b]) {
  const app = express()
  // Before version 7, `limit` was called `max`.
  app.use(rateLimit({ windowMs: 60_000, max: 3, store: new TsunagiRateLimitStore(node) }))
  app.get('/', (_request, response) => void response.send('Hello'))
  const server = app.listen(0, '127.0.0.1')
  await once(server, 'listening')
  urls.push(`http://127.0.0.1:${server.address().port}/`)
}
const codes = []
for (const url of [...urls, ...urls]) codes.push((await fetch(url)).status)
assert.deepEqual(codes, [200, 200, 200, 429])
process.exit()
