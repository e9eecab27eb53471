import { TsunagiError } from '../base/errors.ts'
import { queueMicrotask } from '../base/timers.ts'
import { deferred } from '../base/wait.ts'
import type { ActorSocket, ConnectionMessage } from '../index.ts'

const OPEN = 1
const CLOSED = 3

/**
 * A WebSocket without a network, for testing a `ConnectedActor`. Pass it to `node.connectActor`, and play the client
 * with {@link TestSocket.say}, {@link TestSocket.next} and {@link TestSocket.hangUp}.
 *
 * @example
 * const socket = new TestSocket()
 * node.connectActor('Chat', 'lobby', socket, { user: 'ada' })
 * socket.say('hello')
 * assert.equal(await socket.next(), 'ada: hello')
 */
export class TestSocket implements ActorSocket {
  /** 1 while open, and 3 once either side has closed the socket. */
  readyState: number = OPEN
  /** Set this above `limits.connectionSendBytes` to play a client that does not read. */
  bufferedAmount = 0
  /** Has no effect. */
  binaryType = 'nodebuffer'
  /** Every message that the client has received, oldest first. */
  readonly received: ConnectionMessage[] = []
  /** Resolves when either side has closed the socket. */
  readonly closed: Promise<{ code: number; reason: string }>
  readonly #listeners: [type: string, listener: (event: object) => void][] = []
  readonly #closing = deferred<{ code: number; reason: string }>()
  /** The events that the node has not read yet, because it has paused the socket. */
  readonly #unread: [type: string, event: object][] = []
  #isPaused = false
  #changed = deferred()
  #lastRead = -1

  constructor() {
    this.closed = this.#closing.promise
  }

  /** Sends messages as the client. As with `ws`, they wait while the socket is paused, and are discarded if it is closed. */
  say(...messages: (ConnectionMessage | ArrayBuffer)[]): void {
    for (const message of messages) {
      const data = typeof message === 'string' ? message : Buffer.from(new Uint8Array(message))
      if (this.readyState === OPEN) this.#deliver('message', { data })
    }
  }

  /**
   * Resolves with the oldest message that no earlier call has returned, and waits for one if necessary.
   *
   * @throws TsunagiError `ERR_CLOSED` if the socket closes first
   */
  async next(): Promise<ConnectionMessage> {
    const index = ++this.#lastRead
    while (index >= this.received.length && this.readyState === OPEN) await this.#changed.promise
    const message = this.received[index]
    if (message !== undefined) return message

    const { code, reason } = await this.closed
    throw new TsunagiError('ERR_CLOSED', `the socket was closed with ${code}${reason && `: ${reason}`}`)
  }

  /** Closes the socket as the client. The default code is 1000, and 1006 plays a lost connection. */
  hangUp(code = 1000, reason = ''): void {
    this.close(code, reason)
  }

  /** Called by the node, to send a message to the client. */
  send(message: ConnectionMessage): void {
    if (this.readyState !== OPEN) return
    this.received.push(message)
    this.#notify()
  }

  /** Called by the node, to close the socket. */
  close(code = 1000, reason = ''): void {
    if (this.readyState !== OPEN) return
    this.readyState = CLOSED
    this.#closing.resolve({ code, reason })
    this.#notify()
    queueMicrotask(() => this.#deliver('close', { code, reason }))
  }

  /** Called by the node, to stop reading from a client that is faster than its actor. */
  pause(): void {
    this.#isPaused = true
  }

  /** Called by the node, to continue reading. */
  resume(): void {
    this.#isPaused = false
    this.#flush()
  }

  /** Called by the node, to listen to the client. */
  addEventListener(type: 'open' | 'message' | 'close' | 'error', listener: (event: object) => void): void {
    this.#listeners.push([type, listener])
  }

  #deliver(type: string, event: object): void {
    this.#unread.push([type, event])
    this.#flush()
  }

  #flush(): void {
    while (!this.#isPaused && this.#unread.length > 0) {
      const [type, event] = this.#unread.shift() as [string, object]
      for (const [each, listener] of this.#listeners) if (each === type) listener(event)
    }
  }

  #notify(): void {
    this.#changed.resolve()
    this.#changed = deferred()
  }
}
