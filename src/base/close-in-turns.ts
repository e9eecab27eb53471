import { yieldToEventLoop } from './timers.ts'

/** A count rather than a time, because most of the cost comes later: the client's reply, and the `close` listeners. */
const SOCKETS_PER_TURN = 100

/** There is one event loop, so all nodes share this queue. */
let queue: Promise<unknown> = Promise.resolve()

/**
 * Closes a leaving node's sockets in batches, once all earlier calls have finished. Closing thousands at once blocks the
 * event loop for seconds. The node would lose its locks, and if it is a store's loader, so would every other node.
 */
export function closeInTurns<Socket>(sockets: readonly Socket[], close: (socket: Socket) => void): Promise<void> {
  const closed = queue.then(async () => {
    for (const [index, socket] of sockets.entries()) {
      close(socket)
      if ((index + 1) % SOCKETS_PER_TURN === 0) await yieldToEventLoop()
    }
  })
  queue = closed.catch(() => {})
  return closed
}
