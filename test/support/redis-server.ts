import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { OsProcess } from './os-process.ts'
import { freePort } from './otp.ts'

/** Options of {@link RedisServer.start}. */
export interface RedisServerOptions {
  readonly program?: 'redis-server' | 'valkey-server'
  /** Settings of the configuration file. By default, the server has no persistence. */
  readonly settings?: Readonly<Record<string, string>>
  /** A command prefix, such as `ip netns exec NAME`. */
  readonly within?: readonly string[]
}

/** A Redis or Valkey server on loopback. It can be stopped, killed, frozen and restarted. */
export class RedisServer implements AsyncDisposable {
  readonly host = '127.0.0.1'
  readonly port: number
  readonly #options: RedisServerOptions
  readonly #directory = mkdtempSync(join(tmpdir(), 'tsunagi-redis-'))
  #process: OsProcess | undefined

  private constructor(port: number, options: RedisServerOptions) {
    this.port = port
    this.#options = options
  }

  static async start(options: RedisServerOptions = {}): Promise<RedisServer> {
    const server = new RedisServer(await freePort(), options)
    await server.resume()
    return server
  }

  get url(): string {
    return `redis://${this.host}:${this.port}`
  }

  /** Starts the server if it is not running, or thaws it. */
  async resume(): Promise<void> {
    if (this.#process !== undefined) return this.#process.kill('SIGCONT')
    const { program = 'redis-server', settings, within = [] } = this.#options
    const all = { bind: this.host, port: `${this.port}`, dir: this.#directory, save: '', appendonly: 'no', ...settings }
    const args = Object.entries(all).flatMap(([name, value]) => [`--${name}`, value])
    const [file, ...rest] = [...within, program, ...args]
    this.#process = new OsProcess(file as string, rest, { env: { PATH: process.env.PATH ?? '' } })
    await this.#process.waitForOutput(/Ready to accept connections/, { timeout: 60_000 })
  }

  stop(): Promise<void> {
    return this.#end('SIGTERM')
  }

  kill(): Promise<void> {
    return this.#end('SIGKILL')
  }

  /** Stops all responses until {@link RedisServer.resume}. */
  freezeAll(): void {
    this.#process?.kill('SIGSTOP')
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.kill()
    rmSync(this.#directory, { recursive: true, force: true })
  }

  async #end(signal: NodeJS.Signals): Promise<void> {
    const server = this.#process
    this.#process = undefined
    server?.kill(signal)
    await server?.exited
  }
}
