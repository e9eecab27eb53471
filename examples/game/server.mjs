// One process of the game. It hosts some of the rooms, and serves all of them. Run start.mjs.
import { readFile } from 'node:fs/promises'
import { createServer } from 'node:http'
import { pipeline } from 'node:stream/promises'
import { startNode } from 'tsunagi'
import { Room } from './room.mjs'

const port = process.argv[2] ?? '3000'
const page = await readFile(new URL('index.html', import.meta.url))

const node = await startNode({ cluster: 'game' })
await node.hostActors({ Room })

async function handle(request, response) {
  const { pathname, searchParams } = new URL(request.url, 'http://localhost')
  const { room: id, token, name, tile, move } = Object.fromEntries(searchParams)
  const room = node.actor('Room', id || 'lobby')

  switch (`${request.method} ${pathname}`) {
    case 'GET /':
      return response.setHeader('Content-Type', 'text/html; charset=utf-8').end(page)
    case 'POST /join':
      return response.end(JSON.stringify(await room.join(token, name)))
    case 'POST /claim':
      await room.claim(token, Number(tile), Number(move))
      return response.writeHead(204).end()
    case 'GET /watch': {
      const closed = new AbortController()
      response.once('close', () => closed.abort())
      response.writeHead(200, { 'Content-Type': 'text/event-stream' })
      // If the room's process dies, the response ends. The browser reconnects, and the room restarts elsewhere.
      return pipeline(serverSentEvents(room, closed.signal), response)
    }
    default:
      return response.writeHead(404).end()
  }
}

async function* serverSentEvents(room, signal) {
  yield 'retry: 250\n\n'
  for await (const board of await room.watch(signal)) yield `data: ${JSON.stringify(board)}\n\n`
}

const server = createServer((request, response) => {
  handle(request, response).catch(({ name, message }) => {
    if (response.headersSent) return
    const isInvalid = name === 'RangeError' || name === 'OptionError'
    response.writeHead(isInvalid ? 400 : 503, { 'Content-Type': 'text/plain; charset=utf-8' }).end(message)
  })
})
server.listen(port, '127.0.0.1', () => console.log(`http://127.0.0.1:${port} is served by process ${process.pid}`))

// `leave` hands this process's rooms over to the other processes.
const stop = () => node.leave().then(() => process.exit())
process.once('SIGINT', stop).once('SIGTERM', stop)

// Do not outlive start.mjs, which may have exited while the node was starting.
process.once('disconnect', stop)
if (process.connected === false) stop()
