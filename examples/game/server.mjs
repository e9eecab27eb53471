// One process of the game. It hosts some of the rooms, and serves all of them. Run start.mjs.
import { readFile } from 'node:fs/promises'
import { createServer } from 'node:http'
import { startNode } from 'tsunagi'
import { WebSocketServer } from 'ws'
import { Room } from './room.mjs'

const port = process.argv[2] ?? '3000'
const page = await readFile(new URL('index.html', import.meta.url))

const node = await startNode({ cluster: 'game' })
await node.hostActors({ Room })

const server = createServer((_request, response) => {
  response.setHeader('Content-Type', 'text/html; charset=utf-8').end(page)
})

// The socket stays in this process, wherever its room runs.
new WebSocketServer({ server, maxPayload: 1024 }).on('connection', (socket, request) => {
  const query = new URLSearchParams(request.url.split('?')[1])
  node.connectActor('Room', query.get('room'), socket, { token: query.get('token') })
})
server.listen(port, '127.0.0.1', () => console.log(`http://127.0.0.1:${port} is served by process ${process.pid}`))

// `leave` hands this process's rooms over to the other processes.
const stop = () => node.leave({ servers: [server] }).then(() => process.exit())
process.once('SIGINT', stop).once('SIGTERM', stop)

// Do not outlive start.mjs, which may have exited while the node was starting.
process.once('disconnect', stop)
if (process.connected === false) await stop()
