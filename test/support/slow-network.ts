import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'

/** A TCP proxy that adds a separate latency to each connection. */
export class SlowPort implements AsyncDisposable {
  readonly port: number
  readonly #close: () => void
  /** Closes all connections. New connections are still accepted. */
  readonly cut: () => void

  readonly #sockets: ReadonlySet<Socket>

  private constructor(port: number, close: () => void, cut: () => void, sockets: ReadonlySet<Socket>) {
    this.#sockets = sockets
    this.port = port
    this.#close = close
    this.cut = cut
  }

  /** @param latency returns the one-way latency of the next connection, in ms */
  static async to(port: number, latency: () => number): Promise<SlowPort> {
    const sockets = new Set<Socket>()
    const server = createServer((from) => {
      const ms = latency()
      const to = connect(port, '127.0.0.1')
      for (const [socket, other] of [
        [from, to],
        [to, from],
      ] as const) {
        sockets.add(socket)
        // Even a timer of 0 ms takes a millisecond.
        socket
          .setNoDelay()
          .on('data', (data) => (ms === 0 ? other.write(data) : setTimeout(() => other.write(data), ms)))
        socket.on('error', () => {})
        socket.on('close', () => {
          sockets.delete(socket)
          setTimeout(() => other.destroy(), ms)
        })
      }
    }).listen(0, '127.0.0.1')
    await once(server, 'listening')
    const cut = (): void => {
      for (const socket of sockets) socket.destroy()
    }
    const close = (): void => {
      server.close()
      cut()
    }
    return new SlowPort((server.address() as AddressInfo).port, close, cut, sockets)
  }

  /** Stalls the open connections, as if both ends were busy. */
  pause(): void {
    for (const socket of this.#sockets) socket.pause()
  }

  resume(): void {
    for (const socket of this.#sockets) socket.resume()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#close()
  }
}
