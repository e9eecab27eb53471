// Two nodes that are not connected share messages by a server.
import assert from 'node:assert/strict'
import { startNode } from 'tsunagi'
import { nats } from 'tsunagi/pubsub/nats'

const servers = process.env.NATS_URL
const a = await startNode({ name: 'a@127.0.0.1', cookie: 'one' })
const b = await startNode({ name: 'b@127.0.0.1', cookie: 'two' })
const [here, there] = [a, b].map((node) => node.pubsub('hosts', { engine: nats({ prefix: 'tsunagi', servers }) }))
const heard = new Promise((resolve) => there.subscribe('news', { onMessage: resolve }))
await here.ready({ nodes: 1, timeout: 20_000 })
here.broadcast('news', 'hello')
assert.equal(await heard, 'hello')
process.exit()
