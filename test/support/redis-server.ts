import { execFile } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import { OsProcess } from './os-process.ts'
import { freePort } from './otp.ts'

/** Options of {@link RedisServer.start}. */
export interface RedisServerOptions {
  readonly program?: 'redis-server' | 'valkey-server'
  /** Settings of the configuration file. By default, the server has no persistence. */
  readonly settings?: Readonly<Record<string, string>>
  /** The configuration file of a Sentinel, which the server then is. */
  readonly sentinel?: string
  /** A command prefix, such as `ip netns exec NAME`. */
  readonly within?: readonly string[]
}

/** A Redis or Valkey server on loopback. It can be stopped, killed, frozen and restarted. */
export class RedisServer implements AsyncDisposable {
  readonly host = '127.0.0.1'
  port: number
  readonly #options: RedisServerOptions
  readonly #directory = mkdtempSync(join(tmpdir(), 'tsunagi-redis-'))
  #process: OsProcess | undefined

  private constructor(port: number, options: RedisServerOptions) {
    this.port = port
    this.#options = options
  }

  static async start(options: RedisServerOptions = {}): Promise<RedisServer> {
    const server = new RedisServer(await freePort(), options)
    if (options.sentinel !== undefined) writeFileSync(join(server.#directory, 'sentinel.conf'), options.sentinel)
    await server.resume()
    return server
  }

  /** The address that the server listens on. */
  get address(): string {
    return this.#options.settings?.bind ?? this.host
  }

  get url(): string {
    return `redis://${this.host}:${this.port}`
  }

  /** Starts the server if it is not running, or thaws it. */
  async resume(overrides: RedisServerOptions['settings'] = {}): Promise<void> {
    if (this.#process !== undefined) return this.#process.kill('SIGCONT')
    const { program = 'redis-server', sentinel, settings, within = [] } = this.#options
    const all = { bind: this.host, port: `${this.port}`, dir: this.#directory, save: '', appendonly: 'no', ...settings }
    const args = Object.entries({ ...all, ...overrides }).flatMap(([name, value]) => [`--${name}`, value])
    const mode = sentinel === undefined ? [] : [join(this.#directory, 'sentinel.conf'), '--sentinel']
    const [file, ...rest] = [...within, program, ...mode, ...args]
    this.#process = new OsProcess(file as string, rest, { env: { PATH: process.env.PATH ?? '' } })
    await this.#process.waitForOutput(/Ready to accept connections|\+monitor/, { timeout: 60_000 })
  }

  /** Runs a command with `redis-cli`, and returns its output. */
  async command(...words: readonly string[]): Promise<string> {
    return this.run('redis-cli', '-h', this.address, '-p', `${this.port}`, ...words)
  }

  /** Runs a program in the server's network, and returns its output. */
  async run(...words: readonly string[]): Promise<string> {
    const [file, ...args] = [...(this.#options.within ?? []), ...words]
    return (await promisify(execFile)(file as string, args)).stdout.trim()
  }

  /** Repeats a command until its output matches. */
  async waitFor(pattern: RegExp, ...words: readonly string[]): Promise<void> {
    while (!pattern.test(await this.command(...words))) await sleep(100)
  }

  /** Starts a replica, and waits until it has the data. */
  async replica(): Promise<RedisServer> {
    const replica = await RedisServer.start(this.#options)
    await this.command('config', 'set', 'repl-diskless-sync-delay', '0')
    await replica.command('replicaof', this.address, `${this.port}`)
    await replica.waitFor(/aof_rewrite_in_progress:0.*master_link_status:up/s, 'info')
    // Until the replica has reported an offset, nodes assume that it is still loading the data.
    await this.command('publish', 'replicated', '')
    await this.waitFor(/state=online,offset=[1-9]/, 'info', 'replication')
    return replica
  }

  /** Takes over the address of another server, which is removed. */
  async replace(other: RedisServer): Promise<void> {
    await other[Symbol.asyncDispose]()
    await this.command('config', 'set', 'port', `${other.port}`)
    this.port = other.port
  }

  /** Takes a backup, and returns a function that restores it. Both follow `docs/operate/backups.md`. */
  async backUp(): Promise<() => Promise<void>> {
    const file = join(this.#directory, 'dump.rdb')
    await this.command('config', 'set', 'repl-diskless-sync-delay', '0')
    await this.command('--rdb', file)
    const backup = readFileSync(file)

    return async () => {
      await this.stop()
      writeFileSync(file, backup)
      await this.resume({ appendonly: 'no' })
      await this.command('config', 'set', 'appendonly', 'yes')
      await this.waitFor(/aof_rewrite_in_progress:0\s+aof_rewrite_scheduled:0/, 'info', 'persistence')
    }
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
