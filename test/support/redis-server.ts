import { OsProcess } from './os-process.ts'
import { freePort } from './otp.ts'

/** A `redis-server` on loopback with no persistence: the oracle of the differential tests. */
export class RedisServer implements AsyncDisposable {
  readonly host = '127.0.0.1'
  readonly port: number
  readonly #process: OsProcess

  private constructor(port: number) {
    this.port = port
    const args = ['--bind', this.host, '--port', String(port), '--save', '', '--appendonly', 'no']
    this.#process = new OsProcess('redis-server', args, { env: { PATH: process.env.PATH ?? '' } })
  }

  static async start(): Promise<RedisServer> {
    const server = new RedisServer(await freePort())
    await server.#process.waitForOutput(/Ready to accept connections/, { timeout: 60_000 })
    return server
  }

  get url(): string {
    return `redis://${this.host}:${this.port}`
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#process.kill('SIGKILL')
    await this.#process.exited
  }
}
