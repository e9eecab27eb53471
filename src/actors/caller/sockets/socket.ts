import type { Socket } from 'node:net'
import { type Clock, systemClock, type Timer } from '../../../base/clock.ts'
import type { Limits } from '../../../base/limits.ts'
import { instance } from '../../../base/options.ts'
import { queueMicrotask } from '../../../base/timers.ts'
import type { ConnectionMessage } from '../../api/connection.ts'
import { CLOSE, type CloseStatus } from '../../protocol/connection-wire.ts'
import { type OutgoingMessage, rawSocketOf, writeBatched } from './outgoing-message.ts'

const CONNECTING = 0
const OPEN = 1
/** A queued message counts as at least this size, so that the limit also bounds the number of messages. */
const MIN_MESSAGE_BYTES = 1024
/** A paused socket still delivers what it has already read, which can be 10,000 tiny messages. They count as less. */
const MIN_PAUSED_MESSAGE_BYTES = 64
/** A paused socket sees neither pongs nor a close, so a pause must end even if the actor does not catch up. */
const MAX_PAUSE_MS = 15_000
/** Standard WebSockets cannot send the codes from 1001 to 2999, so they send 1012 as 4012, for example. */
const PRIVATE_CODE_OFFSET = 3000

/** The part of a WebSocket that `node.connectActor` uses. Both standard WebSockets and `ws` implement it. */
export interface ActorSocket {
  /** 0 while connecting, 1 while open, and higher once closing has started. */
  readonly readyState: number
  /** Unsent bytes, which `limits.connectionSendBytes` bounds. */
  readonly bufferedAmount: number
  /** Changed to `'arraybuffer'`, unless it is `'nodebuffer'`. */
  binaryType: string
  /** Called with a string or a `Uint8Array`. */
  send(message: never): void
  /** Starts the closing handshake. */
  close(code?: number, reason?: string): void
  /** Stops reading from a client that is faster than its actor. Without `pause` and `resume`, that client is closed. */
  pause?(): void
  /** Continues reading after `pause`. */
  resume?(): void
  /** Listeners stay for the life of the socket. */
  addEventListener(type: 'open' | 'message' | 'close' | 'error', listener: (event: object) => void): void
}

export type SocketLimits = Pick<Limits, 'connectionMessageBytes' | 'connectionReceiveBytes' | 'connectionSendBytes'>

/** A socket on its gateway. It queues what the client sends, and enforces the limits in both directions. */
export class AcceptedSocket {
  /** Set once either side has closed the socket. The messages in the queue came before that. */
  status: CloseStatus | undefined
  /** The limit for which the socket was closed. */
  exceeded: keyof SocketLimits | undefined
  /** Called when the socket has opened or closed, or has queued a message. */
  onChange = (): void => {}
  readonly #socket: ActorSocket
  readonly #raw: Socket | undefined
  readonly #limits: SocketLimits
  readonly #clock: Clock
  #queue: { readonly message: ConnectionMessage; readonly bytes: number }[] = []
  #queuedBytes = 0
  /** Set while the socket is paused. */
  #pauseTimer: Timer | undefined
  /** Whether the socket has been paused for the current backlog. */
  #isBacklogged = false
  #isMuted = false

  /** @throws OptionError */
  constructor(socket: ActorSocket, limits: SocketLimits, clock: Clock = systemClock) {
    const isSocket = (given: object): boolean => 'addEventListener' in given && 'bufferedAmount' in given
    this.#socket = instance(socket, 'socket', 'a WebSocket', isSocket)
    this.#raw = rawSocketOf(socket)
    this.#limits = limits
    this.#clock = clock

    if (socket.binaryType !== 'nodebuffer') socket.binaryType = 'arraybuffer'
    if (socket.readyState > OPEN) this.status = CLOSE.lost
    if (socket.readyState === CONNECTING) socket.addEventListener('open', () => this.onChange())
    socket.addEventListener('message', (event) => this.#receive((event as MessageEvent).data))
    socket.addEventListener('close', (event) => {
      const { code, reason } = event as { code: number; reason: string }
      this.status ??= [code, reason]
      this.#resume()
      this.onChange()
    })
    // A `close` event follows. Without a listener, `ws` would crash the process on a malformed frame.
    socket.addEventListener('error', () => {})
  }

  get isConnecting(): boolean {
    return this.status === undefined && this.#socket.readyState === CONNECTING
  }

  /** Removes the oldest message from the queue. */
  take(): ConnectionMessage | undefined {
    const next = this.#queue.shift()
    this.#queuedBytes -= next?.bytes ?? 0
    if (this.#isBacklogged && !this.#isHalfFull) {
      this.#isBacklogged = false
      this.#resume()
    }
    return next?.message
  }

  send({ data, wireBytes }: OutgoingMessage): void {
    const socket = this.#socket
    if (this.status !== undefined || this.#isMuted || socket.readyState !== OPEN) return
    const { bufferedAmount } = socket
    if (bufferedAmount > this.#limits.connectionSendBytes) return this.#exceed('connectionSendBytes', CLOSE.slow)
    try {
      // A direct write must not overtake a message that `ws` has queued.
      if (wireBytes !== undefined && this.#raw?.writableLength === bufferedAmount) writeBatched(this.#raw, wireBytes)
      else socket.send(data as never)
    } catch {
      this.abort(CLOSE.failed)
    }
  }

  /** Drops all further output, because the node is leaving and will close the socket soon. Input still goes to the actor. */
  mute(): void {
    this.#isMuted = true
  }

  /** Closes the socket without waiting for the client. Queued messages still go to the actor. */
  close(status: CloseStatus): void {
    if (this.status !== undefined) return
    // A muted client may have missed messages, so it must reconnect.
    this.status = this.#isMuted ? CLOSE.leaving : status
    const [code, reason] = this.status
    this.#raw?.uncork()
    // The closing handshake needs the client's reply.
    this.#resume()
    try {
      this.#socket.close(code, reason)
    } catch {
      this.#socket.close(code + PRIVATE_CODE_OFFSET, reason)
    }
    this.onChange()
  }

  /** Closes the socket, and discards its queued messages. */
  abort(status: CloseStatus): void {
    this.#queue = []
    this.#queuedBytes = 0
    this.close(status)
  }

  #receive(data: ConnectionMessage | ArrayBuffer): void {
    if (this.status !== undefined) return
    const message = typeof data === 'string' || ArrayBuffer.isView(data) ? data : Buffer.from(data)
    const size = Buffer.byteLength(message)
    if (size > this.#limits.connectionMessageBytes) return this.#exceed('connectionMessageBytes', CLOSE.tooLarge)
    if (this.#queuedBytes >= this.#limits.connectionReceiveBytes) {
      return this.#exceed('connectionReceiveBytes', CLOSE.flooding)
    }

    const bytes = Math.max(size, this.#pauseTimer === undefined ? MIN_MESSAGE_BYTES : MIN_PAUSED_MESSAGE_BYTES)
    this.#queuedBytes += bytes
    this.#queue.push({ message, bytes })
    this.onChange()
    if (!this.#isBacklogged && this.#isHalfFull) this.#pause()
  }

  /** The other half of the queue is for the messages that arrive despite a pause. */
  get #isHalfFull(): boolean {
    return this.#queuedBytes >= this.#limits.connectionReceiveBytes / 2
  }

  #pause(): void {
    const socket = this.#socket
    if (this.status !== undefined || socket.pause === undefined || socket.resume === undefined) return
    this.#isBacklogged = true
    this.#pauseTimer = this.#clock.after(MAX_PAUSE_MS, () => this.#resume())
    socket.pause()
  }

  #resume(): void {
    if (this.#pauseTimer === undefined) return
    this.#pauseTimer.cancel()
    this.#pauseTimer = undefined
    // A socket that delivers messages at once would reenter the channel, and could pass the message being taken.
    queueMicrotask(() => this.#pauseTimer === undefined && this.#socket.resume?.())
  }

  #exceed(limit: keyof SocketLimits, status: CloseStatus): void {
    this.exceeded = limit
    this.abort(status)
  }
}
