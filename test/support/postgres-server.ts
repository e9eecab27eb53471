import { execFileSync } from 'node:child_process'
import { chownSync, existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Certificates } from './certificates.ts'
import { OsProcess } from './os-process.ts'
import { freePort } from './otp.ts'
import { hasTool } from './tools.ts'

/** Debian's directory for the newest PostgreSQL binaries, or undefined if none is installed. */
const programs = newest('/usr/lib/postgresql')

/** The prerequisite that this machine lacks for these tests, if any. */
export const missingForPostgres: readonly string[] = [
  ...(programs === undefined ? ['PostgreSQL'] : []),
  ...(hasTool('openssl') ? [] : ['openssl']),
]

const env = { PATH: process.env.PATH ?? '', LC_ALL: 'C.UTF-8' }

type Settings = Readonly<Record<string, string>>

/** A PostgreSQL server with a private, empty database. It can be stopped, killed and restarted. */
export class PostgresServer implements AsyncDisposable {
  readonly port: number
  readonly #directory: string
  readonly #settings: Settings
  readonly #within: readonly string[]
  #process: OsProcess | undefined

  private constructor(port: number, directory: string, settings: Settings, within: readonly string[]) {
    this.#settings = settings
    this.port = port
    this.#directory = directory
    this.#within = within
  }

  /** @param within a command prefix, such as `ip netns exec NAME` */
  static async start(settings: Settings = {}, within: readonly string[] = []): Promise<PostgresServer> {
    const options = ['-U', 'tsunagi', '-A', 'trust', '-E', 'UTF8', '--no-sync']
    return await PostgresServer.#make('initdb', options, settings, within)
  }

  static async #make(
    program: string,
    options: readonly string[],
    settings: Settings = {},
    within: readonly string[] = [],
  ): Promise<PostgresServer> {
    const directory = mkdtempSync(join(tmpdir(), 'tsunagi-postgres-'))
    const { uid, gid } = owner()
    if (uid !== undefined) chownSync(directory, uid, gid as number)
    const [file, args] = asOwner(program, ['-D', directory, ...options])
    execFileSync(file, args, { env, stdio: ['ignore', 'ignore', 'inherit'], cwd: directory })
    const server = new PostgresServer(await freePort(), directory, settings, within)
    await server.resume()
    return server
  }

  /** A hot standby of this server. */
  async standby(): Promise<PostgresServer> {
    const source = ['-h', '127.0.0.1', '-p', `${this.port}`, '-U', 'tsunagi']
    return await PostgresServer.#make('pg_basebackup', [...source, '-R', '-X', 'stream', '-c', 'fast', '--no-sync'])
  }

  /** The location of the server's Unix socket. */
  get directory(): string {
    return this.#directory
  }

  get url(): string {
    return `postgres://tsunagi@127.0.0.1:${this.port}/postgres`
  }

  /** Enables TLS from the next start. */
  secure({ cert, key }: Certificates): void {
    const { uid, gid } = owner()
    for (const [name, text] of Object.entries({ 'server.crt': cert, 'server.key': key })) {
      const file = join(this.#directory, name)
      writeFileSync(file, text, { mode: 0o600 })
      if (uid !== undefined) chownSync(file, uid, gid as number)
    }
    writeFileSync(join(this.#directory, 'postgresql.auto.conf'), "ssl = 'on'\n")
  }

  /** Starts the server if it is not running. */
  async resume(): Promise<void> {
    if (this.#process !== undefined) return this.#signalAll('SIGCONT')
    const sockets = { listen_addresses: '127.0.0.1', unix_socket_directories: this.#directory }
    const settings = { ...sockets, fsync: 'off', max_connections: '50', ...this.#settings }
    const [file, args] = asOwner('postgres', [
      ...['-D', this.#directory, '-p', `${this.port}`],
      ...Object.entries(settings).flatMap(([name, value]) => ['-c', `${name}=${value}`]),
    ])
    const [program, ...rest] = [...this.#within, file, ...args]
    this.#process = new OsProcess(program as string, rest, { env, cwd: this.#directory })
    await this.#process.waitForOutput(/ready to accept/, { timeout: 60_000 })
  }

  /** Stops the server and closes all its connections. */
  async stop(): Promise<void> {
    const server = this.#process
    this.#signalAll('SIGCONT')
    this.#process = undefined
    server?.kill('SIGINT')
    await server?.exited
  }

  /** Kills all processes of the server, so that its next start needs crash recovery. */
  async kill(): Promise<void> {
    const server = this.#process
    this.freeze()
    this.#signalAll('SIGKILL')
    this.#process = undefined
    await server?.exited
    // The server refuses to start while these files name a process, even a zombie.
    for (const name of ['postmaster.pid', `.s.PGSQL.${this.port}.lock`]) rmSync(join(this.#directory, name))
  }

  /** Stops all responses, even on existing connections, until {@link PostgresServer.resume}. */
  freezeAll(): void {
    this.freeze()
    this.#signalAll('SIGSTOP')
  }

  /** From now on, new connections are accepted but get no response. Existing connections keep working. */
  freeze(): void {
    this.#process?.kill('SIGSTOP')
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.stop()
    rmSync(this.#directory, { recursive: true, force: true })
  }

  #signalAll(signal: NodeJS.Signals): void {
    if (this.#process === undefined || this.#process.exit !== undefined) return
    const { pid } = this.#process
    const children = readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8').match(/\d+/g) ?? []
    for (const child of children) {
      try {
        process.kill(Number(child), signal)
      } catch {
        // The child has just exited.
      }
    }
    this.#process.kill(signal)
  }
}

/** PostgreSQL refuses to run as root. */
function asOwner(program: string, args: readonly string[]): [string, string[]] {
  const path = join(programs ?? '', program)
  const { uid, gid } = owner()
  if (uid === undefined) return [path, [...args]]
  // The kernel clears the parent-death signal when the user changes.
  const drop = [`--reuid=${uid}`, `--regid=${gid}`, '--clear-groups', '--pdeathsig', 'KILL', '--']
  return ['/usr/bin/setpriv', [...drop, path, ...args]]
}

/** Returns undefined unless this process runs as root. */
function owner(): { uid?: number; gid?: number } {
  if (process.getuid?.() !== 0) return {}
  const id = (flag: string): number => Number(execFileSync('id', [flag, 'postgres'], { encoding: 'utf8' }))
  return { uid: id('-u'), gid: id('-g') }
}

function newest(directory: string): string | undefined {
  if (!existsSync(directory)) return undefined
  const [version] = readdirSync(directory).sort((a, b) => Number(b) - Number(a))
  const path = join(directory, version ?? '', 'bin')
  return existsSync(join(path, 'initdb')) ? path : undefined
}
