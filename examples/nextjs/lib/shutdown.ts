import { subscribe } from 'node:diagnostics_channel'
import { once } from 'node:events'
import { Server } from 'node:http'
import type { TsunagiNode } from 'tsunagi'

// Next.js does not expose its server, but Node.js reports it with each request.
const servers = new Set<Server>()
subscribe('http.server.request.start', (message) => {
  servers.add((message as { server: Server }).server)
})

const tasks = new Set<Promise<unknown>>()
function waitUntil(task: Promise<unknown>) {
  tasks.add(task)
  task.catch(console.error).finally(() => tasks.delete(task))
}
async function finishTasks() {
  while (tasks.size > 0) await Promise.allSettled(tasks)
}

// leave() keeps the node working until this server has closed too.
class TaskServer extends Server {
  override close(done?: () => void) {
    const drained = [...servers].map((server) => once(server, 'close'))
    void Promise.allSettled(drained).then(finishTasks).then(done)
    return this
  }
}

export function leaveOnSignal(node: TsunagiNode) {
  // Next.js passes the work of after() to this hook.
  const context = { get: () => ({ waitUntil }) }
  Reflect.set(globalThis, Symbol.for('@next/request-context'), context)

  async function shutDown() {
    await node.leave({ servers: [...servers, new TaskServer()] })
    await finishTasks()
    process.exit()
  }
  for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, shutDown)
}
