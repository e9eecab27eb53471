/** Entry point of the worker thread that `server-thread.ts` starts. It imports only the server, to start quickly. */
import { parentPort, workerData } from 'node:worker_threads'
import { createLogger } from '../../base/logger.ts'
import { EpmdServer } from './server.ts'
import type { ThreadMessage, ThreadOptions } from './server-thread.ts'

const send = (message: ThreadMessage): void => parentPort?.postMessage(message)

const server = new EpmdServer({
  ...(workerData as ThreadOptions),
  inherit: true,
  logger: createLogger((level, data, text) => send({ type: 'log', level, data: { ...data, err: undefined }, text })),
})
server.on('addresses', (addresses) => send({ type: 'listening', addresses }))

const sendDependents = (): void => send({ type: 'dependents', names: server.dependents })
server.on('register', sendDependents).on('unregister', sendDependents)

// Deno's port has no `close`. In a worker, `exit` stops only the thread.
const stop = (): void => (parentPort?.close === undefined ? process.exit() : parentPort.close())

parentPort?.once('message', async () => {
  // The nodes that a closing server unregisters are still running.
  server.off('unregister', sendDependents)
  await server.close()
  stop()
})

void server
  .listen()
  .then(() => send({ type: 'listening', addresses: server.addresses }))
  .catch((error: Error) => {
    const cause = error.cause as NodeJS.ErrnoException
    send({ type: 'failed', code: cause.code, text: cause.message })
    stop()
  })
