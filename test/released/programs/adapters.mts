// The adapters that version 0.3.0 added. Each takes a node or a promise of one.
import assert from 'node:assert/strict'
import { mkdtempSync } from 'node:fs'
import { FlowProducer, Queue, QueueEvents, setDefaultBackendFactory, Worker } from 'bullmq'
import { silentLogger, startNode } from 'tsunagi'
import { createTsunagiBackend } from 'tsunagi/bullmq'
import { TsunagiSessionStore } from 'tsunagi/express-session'
import { subject } from 'tsunagi/gleam'
import { RateLimiterTsunagi } from 'tsunagi/rate-limiter-flexible'
import { TsunagiThrottlerStorage } from 'tsunagi/throttler'

process.env.TSUNAGI_COOKIE ??= 'secret'
const starting = startNode({ cluster: 'shop', logger: silentLogger })

const sessions = new TsunagiSessionStore(starting, { name: 'admin', ttl: 60_000 })
const session = { cookie: { originalMaxAge: null }, user: 'ada' }
await new Promise((resolve) => sessions.set('abc', session, resolve))
assert.deepEqual(await new Promise((resolve) => sessions.get('abc', (_, found) => resolve(found))), session)
assert.deepEqual([await sessions.ids(), await sessions.length()], [['abc'], 1])
await sessions.clear()
assert.equal(await sessions.length(), 0)

const limiter = new RateLimiterTsunagi({ storeClient: starting, points: 2, duration: 60, store: { name: 'logins' } })
assert.equal((await limiter.consume('ada', 2)).remainingPoints, 0)
await assert.rejects(limiter.consume('ada'), (result) => !(result instanceof Error))
await limiter.delete('ada')
assert.equal(await limiter.get('ada'), null)

const throttler = new TsunagiThrottlerStorage(starting)
const hit = () => throttler.increment('ada', 60_000, 1, 60_000, 'default')
assert.deepEqual([(await hit()).isBlocked, (await hit()).isBlocked], [false, true])

const connection = { node: starting, directory: mkdtempSync('queues-'), serve: true }
const queue = new Queue('mails', { connection }, createTsunagiBackend)
const events = new QueueEvents('mails', { connection }, createTsunagiBackend)
await events.waitUntilReady()
const worker = new Worker('mails', async (job) => `sent ${job.name}`, { connection }, createTsunagiBackend)
const welcome = await queue.add('welcome', { to: 'ada@example.com' })
assert.deepEqual([welcome.id, await welcome.waitUntilFinished(events)], ['1', 'sent welcome'])

setDefaultBackendFactory(createTsunagiBackend)
const flows = new FlowProducer({ connection: connection as never })
const { job } = await flows.add({
  name: 'digest',
  queueName: 'mails',
  children: [{ name: 'part', queueName: 'mails' }],
})
assert.equal(await job.waitUntilFinished(events), 'sent digest')
assert.deepEqual(Object.values(await job.getChildrenValues()), ['sent part'])

const node = await starting
const pid = node.spawn(async () => {})
assert.match(String(subject(pid)), /^\{subject,/)

await Promise.all([worker, flows, events, queue].map((resource) => resource.close()))
await node.leave()
