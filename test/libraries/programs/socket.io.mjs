// A broadcast of one server reaches the clients of the other, in the main namespace and in one that is opened later.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import { Server } from 'socket.io'
import { io as connect } from 'socket.io-client'
import { createAdapter } from 'tsunagi/socket.io'
import { a, b } from './nodes.mjs'

const servers = []
for (const node of [a, b]) {
  const http = createServer().listen(0, '127.0.0.1')
  await once(http, 'listening')
  servers.push({ io: new Server(http, { adapter: createAdapter(node) }), port: http.address().port })
}
const [one, two] = servers
for (const name of ['/', '/late']) {
  const [from] = [one, two].map(({ io }) => io.of(name))
  const client = connect(`http://127.0.0.1:${two.port}${name}`)
  await once(client, 'connect')
  while ((await from.fetchSockets()).length === 0) await new Promise((resolve) => setTimeout(resolve, 50))
  const said = once(client, 'said')
  from.emit('said', 'hello', Buffer.from([1, 2]))
  const [text, bytes] = await said
  assert.deepEqual([text, [...bytes]], ['hello', [1, 2]])
  client.close()
}
process.exit()
