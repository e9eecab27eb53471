// Two nodes that are not connected share messages and values by a server.
import assert from 'node:assert/strict'
import { startNode } from 'tsunagi'
import { nats as pubsubEngine } from 'tsunagi/pubsub/nats'
import { nats as storeEngine } from 'tsunagi/store/nats'

const servers = process.env.NATS_URL
const a = await startNode({ name: 'a@127.0.0.1', cookie: 'one' })
const b = await startNode({ name: 'b@127.0.0.1', cookie: 'two' })
const [here, there] = [a, b].map((node) => node.pubsub('hosts', { engine: pubsubEngine({ servers }) }))
const heard = new Promise((resolve) => there.subscribe('news', { onMessage: resolve }))
await here.ready({ nodes: 1, timeout: 20_000 })
here.broadcast('news', 'hello')
assert.equal(await heard, 'hello')

const [one, two] = [a, b].map((node) => node.store({ engine: storeEngine({ servers }) }))
await one.ready({ timeout: 20_000 })
await two.ready({ timeout: 20_000 })
await one.put('k', 1)
assert.equal(await two.get('k', () => 2), 1)
process.exit()
