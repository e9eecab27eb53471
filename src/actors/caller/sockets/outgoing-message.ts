import { Socket } from 'node:net'
import { nextTurn } from '../../../base/turn.ts'
import type { ConnectionMessage } from '../../api/connection.ts'

// An unmasked, final frame (RFC 6455, section 5.2): <<FinAndOpcode, Length, Payload>> for a length up to 125, and
// <<FinAndOpcode, 126, Length:16, Payload>> beyond that.
const FINAL_TEXT = 0x81
const FINAL_BINARY = 0x82
const MAX_SHORT_LENGTH = 125
const LENGTH_FOLLOWS = 126
const MAX_LENGTH = 0xffff

/** A message on its way to a gateway's sockets. `ws` would encode and frame it again for each of them. */
export class OutgoingMessage {
  readonly data: ConnectionMessage
  /** The message as a server's WebSocket frame, if it is small enough for framing to matter. */
  readonly wireBytes: Buffer | undefined

  constructor(data: ConnectionMessage) {
    this.data = data
    const length = Buffer.byteLength(data)
    if (length > MAX_LENGTH) return

    const start = length > MAX_SHORT_LENGTH ? 4 : 2
    const bytes = Buffer.allocUnsafe(start + length)
    bytes[0] = typeof data === 'string' ? FINAL_TEXT : FINAL_BINARY
    bytes[1] = Math.min(length, LENGTH_FOLLOWS)
    if (length > MAX_SHORT_LENGTH) bytes.writeUInt16BE(length, 2)
    if (typeof data === 'string') bytes.write(data, start)
    else bytes.set(data, start)
    this.wireBytes = bytes
  }
}

/**
 * Returns the TCP socket of a server-side `ws` socket, if writing a frame to it has the same effect as `send`. That
 * rules out compression and a replaced `send`. The fields are private to `ws`, so anything unexpected disables this.
 */
export function rawSocketOf(socket: object): Socket | undefined {
  const { _isServer, _sender, _socket, extensions } = socket as Record<string, unknown>
  // Bun imitates the other fields, but its `send` bypasses `_socket`, so the two would reorder messages.
  if ((_sender as { _socket?: unknown } | null | undefined)?._socket !== _socket) return undefined
  // Only the class of `ws` itself defines `setSocket`, so this excludes subclasses.
  const hasOriginalSend = !Object.hasOwn(socket, 'send') && Object.hasOwn(Object.getPrototypeOf(socket), 'setSocket')
  return _isServer === true && extensions === '' && hasOriginalSend && _socket instanceof Socket ? _socket : undefined
}

const corked: Socket[] = []

/** Writes at the end of this event loop turn, so that the messages of a busy room share one system call per socket. */
export function writeBatched(socket: Socket, bytes: Buffer): void {
  if (socket.writableCorked === 0) {
    socket.cork()
    if (corked.push(socket) === 1) nextTurn(uncorkAll)
  }
  socket.write(bytes)
}

function uncorkAll(): void {
  for (const socket of corked.splice(0)) socket.uncork()
}
