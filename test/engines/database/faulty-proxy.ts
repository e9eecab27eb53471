import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { type Deferred, deferred } from '../../../src/base/wait.ts'

/** A TCP proxy in front of a PostgreSQL or Redis server that loses traffic on demand. */
export class FaultyProxy implements AsyncDisposable {
  /** While true, all traffic is held back, as on a cut cable. */
  #isIsolated = false
  /** Whether to discard everything that the server sends to connections that listen for notifications. */
  losesNotifications = false
  /** These replace each chunk of traffic. */
  rewriteRequest: ((data: Buffer) => Buffer) | undefined
  rewriteReply: ((data: Buffer) => Buffer) | undefined
  readonly #target: URL
  readonly #sockets = new Set<Socket>()
  readonly #listener = createServer((client) => this.#forward(client))
  #doomed: { readonly markers: readonly string[]; readonly lost: Deferred<void> } | undefined

  private constructor(url: string) {
    this.#target = new URL(url)
  }

  static async to(url: string): Promise<FaultyProxy> {
    const proxy = new FaultyProxy(url)
    await once(proxy.#listener.listen(0, '127.0.0.1'), 'listening')
    return proxy
  }

  get url(): string {
    const url = new URL(this.#target)
    url.port = `${(this.#listener.address() as AddressInfo).port}`
    return url.href
  }

  get connections(): number {
    return this.#sockets.size / 2
  }

  /** Forwards the next request that names a key, and closes its connection in place of the reply. */
  loseReplyFor(key: string): Promise<void> {
    this.#doomed = { markers: [key, Buffer.from(key).toString('hex')], lost: deferred() }
    return this.#doomed.lost.promise
  }

  isolate(): void {
    this.#isIsolated = true
    for (const socket of this.#sockets) socket.pause()
  }

  heal(): void {
    this.#isIsolated = false
    for (const socket of this.#sockets) socket.resume()
  }

  /** Closes all connections. New connections are still accepted. */
  cut(): void {
    for (const socket of this.#sockets) socket.destroy()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#listener.close()
    this.cut()
  }

  #forward(client: Socket): void {
    const server = connect(Number(this.#target.port), '127.0.0.1')
    let isListening = false
    let lost: Deferred<void> | undefined

    client.on('data', (data) => {
      isListening ||= /listen "|\nsubscribe\r/i.test(data.toString('latin1'))
      if (this.#doomed?.markers.some((marker) => data.includes(marker))) {
        lost = this.#doomed.lost
        this.#doomed = undefined
      }
      server.write(this.rewriteRequest?.(data) ?? data)
    })
    server.on('data', (data) => {
      if (lost !== undefined) {
        client.destroy()
        lost.resolve()
      } else if (!isListening || !this.losesNotifications) client.write(this.rewriteReply?.(data) ?? data)
    })

    for (const socket of [client, server]) {
      this.#sockets.add(socket.setNoDelay())
      if (this.#isIsolated) socket.pause()
      socket.on('error', () => {})
      socket.on('close', () => {
        this.#sockets.delete(socket)
        for (const either of [client, server]) either.destroy()
      })
    }
  }
}
