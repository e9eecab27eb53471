import type { ActorSocket, ConnectionMessage } from '../../../src/index.ts'

/** The server's end of a WebSocket, with methods that play the client. */
export class FakeSocket implements ActorSocket {
  readyState = 1
  bufferedAmount = 0
  binaryType = 'blob'
  readonly received: ConnectionMessage[] = []
  closeCode: number | undefined
  readonly #listeners = new Map<string, (event: object) => void>()

  addEventListener(type: string, listener: (event: object) => void): void {
    this.#listeners.set(type, listener)
  }

  send(message: ConnectionMessage): void {
    this.received.push(message)
  }

  close(code?: number): void {
    this.readyState = 3
    this.closeCode = code
  }

  open(): void {
    this.readyState = 1
    this.#listeners.get('open')?.({})
  }

  say(...messages: (string | ArrayBuffer)[]): void {
    for (const data of messages) this.#listeners.get('message')?.({ data })
  }

  hangUp(code = 1000): void {
    this.close(code)
    this.#listeners.get('close')?.({ code, reason: '' })
  }
}
