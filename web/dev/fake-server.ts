import type { IncomingMessage, ServerResponse } from 'node:http'
import type { Plugin } from 'vite'
import { fakeEvents, fakeResponse, UPDATE_INTERVAL_MS } from './fake-responses.ts'
import { findScene, type Scene } from './scenes.ts'

/**
 * Serves fake data for `npm run web`, so that no cluster is needed. Paths such as `/in/split/` select a failure
 * scenario. Not part of the build.
 */
export function fakeServer(): Plugin {
  return {
    name: 'fake-server',
    apply: 'serve',
    configureServer({ middlewares }) {
      middlewares.use((request, response, next) => {
        const [, scene = ''] = /^\/in\/(\w+)\//.exec(request.url ?? '') ?? []
        request.url = request.url?.replace(`/in/${scene}/`, '/')
        const { pathname, searchParams } = new URL(request.url ?? '/', 'http://localhost')
        const path = pathname.slice(1)
        const answer = fakeResponse(path, searchParams)
        if (answer !== undefined) {
          response.setHeader('content-type', 'application/json')
          response.end(JSON.stringify(answer))
        } else if (path === 'api/events' || path === 'api/tail')
          stream(request, response, path, searchParams, findScene(scene))
        else next()
      })
    },
  }
}

function stream(
  request: IncomingMessage,
  response: ServerResponse,
  path: string,
  query: URLSearchParams,
  scene: Scene,
): void {
  response.writeHead(200, { 'content-type': 'text/event-stream', 'cache-control': 'no-store' })
  const send = (isFirst: boolean): void => {
    for (const [name, data] of fakeEvents(path, query, isFirst, scene)) {
      response.write(`event: ${name}\ndata: ${JSON.stringify(data)}\n\n`)
    }
  }
  const timer = setInterval(() => send(false), UPDATE_INTERVAL_MS)
  request.once('close', () => clearInterval(timer))
  send(true)
}
