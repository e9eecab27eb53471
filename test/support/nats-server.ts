import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { OsProcess } from './os-process.ts'
import { freePort } from './otp.ts'

/** A NATS server on loopback, which can be frozen, stopped, killed and restarted on the same port. */
export class NatsServer implements AsyncDisposable {
  readonly port: number
  readonly #directory: string
  readonly #within: readonly string[]
  #process: OsProcess | undefined

  private constructor(port: number, directory: string, within: readonly string[]) {
    this.port = port
    this.#directory = directory
    this.#within = within
  }

  /** @param settings configuration file lines, such as `max_payload: 1000` */
  static async start(settings = ''): Promise<NatsServer> {
    const server = await NatsServer.prepare()
    await server.resume(settings)
    return server
  }

  /** Creates a server with a port, without starting it. `within` is a command prefix, such as `ip netns exec NAME`. */
  static async prepare(within: readonly string[] = []): Promise<NatsServer> {
    return new NatsServer(await freePort(), mkdtempSync(join(tmpdir(), 'tsunagi-nats-')), within)
  }

  get address(): string {
    return `127.0.0.1:${this.port}`
  }

  /** Starts the server if it is not running, or resumes it if it is frozen. New settings apply from the next start. */
  async resume(settings = ''): Promise<void> {
    if (this.#process !== undefined) return this.#process.kill('SIGCONT')
    const file = join(this.#directory, 'nats.conf')
    writeFileSync(file, `listen: "${this.address}"\n${settings}\n`)
    const [program, ...args] = [...this.#within, 'nats-server', '-c', file]
    this.#process = new OsProcess(program as string, args, {
      env: { PATH: process.env.PATH ?? '' },
      cwd: this.#directory,
    })
    await this.#process.waitForOutput(/Server is ready/, { timeout: 60_000 })
  }

  /** From now on, new connections are accepted but get no response. Existing connections keep working. */
  freeze(): void {
    this.#process?.kill('SIGSTOP')
  }

  /** Enters lame duck mode: notifies the clients, then closes their connections. Requires `lame_duck_duration`. */
  async goLame(): Promise<void> {
    const server = this.#process
    this.#process = undefined
    server?.kill('SIGUSR2')
    await server?.exited
  }

  /** Stops the server and closes all its connections. */
  async stop(): Promise<void> {
    const server = this.#process
    this.#process = undefined
    server?.kill('SIGKILL')
    await server?.exited
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.stop()
    rmSync(this.#directory, { recursive: true, force: true })
  }
}
