import { execFileSync } from 'node:child_process'
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { delimiter, dirname, join } from 'node:path'
import { expect, onTestFinished } from 'vitest'
import { top } from '../docs/pages.ts'
import { OsProcess } from '../support/os-process.ts'
import { freePort } from '../support/otp.ts'

/** Long enough for a development server's first compilation on a busy machine. */
export const POLL = { timeout: 120_000, interval: 100 }

/** Starts a command as `npm run` would, with telemetry off, and without what Vitest and CI put into the environment. */
function shell(line: string, cwd: string, more: NodeJS.ProcessEnv = {}): OsProcess {
  const { HOME, NODE_EXTRA_CA_CERTS, npm_config_registry } = process.env
  const PATH = [join(cwd, 'node_modules/.bin'), dirname(process.execPath), process.env.PATH].join(delimiter)
  const quiet = { NO_COLOR: '1', NEXT_TELEMETRY_DISABLED: '1', NUXT_TELEMETRY_DISABLED: '1', NO_UPDATE_NOTIFIER: '1' }
  const env = { HOME, NODE_EXTRA_CA_CERTS, npm_config_registry, PATH, ...quiet, ...more }
  return new OsProcess('bash', ['-c', `exec env ${line}`], { cwd, env })
}

/** Runs a command that must succeed, and returns its output. */
export async function run(line: string, cwd: string, env?: NodeJS.ProcessEnv): Promise<string[]> {
  await using child = shell(line, cwd, env)
  expect(await child.exited, `${line}\n${child.output.join('\n')}`).toEqual({ code: 0, signal: null })
  return child.output
}

/** Returns the variables for a cluster with its own EPMD and cookie file. */
export async function newCluster(): Promise<NodeJS.ProcessEnv> {
  const home = mkdtempSync(join(tmpdir(), 'tsunagi-home-'))
  onTestFinished(() => rmSync(home, { recursive: true, force: true }))
  return { HOME: home, TMPDIR: home, ERL_EPMD_PORT: String(await freePort()) }
}

/** Starts a server that listens on `$HOST` and `$PORT`. */
export async function serve(line: string, cwd: string, env: NodeJS.ProcessEnv): Promise<Server> {
  const port = await freePort()
  return new Server(shell(line, cwd, { ...env, HOST: '127.0.0.1', PORT: String(port) }), port)
}

/** A copy of an application in `examples/` that depends on a Tsunagi tarball. */
export class Example {
  readonly folder: string
  readonly #name: string
  readonly #tarball: string

  constructor(name: string, folder: string, tarball: string) {
    this.folder = folder
    this.#name = name
    this.#tarball = tarball
    const cwd = join(top, 'examples', name)
    const files = execFileSync('git', ['ls-files', '--cached', '--others', '--exclude-standard'], {
      cwd,
      encoding: 'utf8',
    })
    for (const file of files.trim().split('\n')) if (file !== '.npmrc') cpSync(join(cwd, file), join(folder, file))
    this.edit('package.json', (text) => text.replace('file:../..', `file:${tarball}`))
  }

  /** Returns an unedited copy with additional files, which reuses the installed packages. */
  async copy(suffix: string, files: Record<string, string>): Promise<Example> {
    const copy = new Example(this.#name, `${this.folder}-${suffix}`, this.#tarball)
    await run(`cp -al node_modules ${copy.folder}`, this.folder)
    copy.add(files)
    return copy
  }

  add(files: Record<string, string>): void {
    for (const [file, text] of Object.entries(files)) {
      mkdirSync(dirname(join(this.folder, file)), { recursive: true })
      writeFileSync(join(this.folder, file), text)
    }
  }

  edit(file: string, change: (text: string) => string): void {
    const path = join(this.folder, file)
    writeFileSync(path, change(readFileSync(path, 'utf8')))
  }

  /** The command of a script, to run without npm. */
  script(name: string): string {
    return JSON.parse(readFileSync(join(this.folder, 'package.json'), 'utf8')).scripts[name].replace('exec ', '')
  }

  /** The invalid variable fails a build that starts a node. */
  build(): Promise<string[]> {
    return run(this.script('build'), this.folder, { TSUNAGI_STORE: 'invalid' })
  }

  serve(line: string, env: NodeJS.ProcessEnv): Promise<Server> {
    return serve(line, this.folder, env)
  }

  /** Starts a production server that is stopped after the test, and waits until it is ready. */
  async start(env: NodeJS.ProcessEnv, flags = ''): Promise<Server> {
    const server = await this.serve(`${this.script('start')} ${flags}`, env)
    onTestFinished(() => server[Symbol.asyncDispose]())
    await server.ready()
    return server
  }
}

export interface Purchase {
  readonly status: number
  readonly items: number
  readonly sold: number
}

/** A running example. */
export class Server implements AsyncDisposable {
  readonly process: OsProcess
  readonly url: string

  constructor(process: OsProcess, port: number) {
    this.process = process
    this.url = `http://127.0.0.1:${port}`
  }

  /** The status of the readiness probe, or undefined if the server does not respond. */
  async probe(): Promise<number | undefined> {
    const response = await fetch(`${this.url}/api/ready`).catch(() => undefined)
    await response?.body?.cancel()
    return response?.status
  }

  async ready(): Promise<void> {
    await expect.poll(async () => (await this.probe()) === 200 || this.process.output.join('\n'), POLL).toBe(true)
  }

  async buy(user: string, sku = 'tea'): Promise<Purchase> {
    const headers = { 'content-type': 'application/json' }
    const response = await fetch(`${this.url}/api/cart`, {
      method: 'POST',
      headers,
      body: JSON.stringify({ user, sku }),
    })
    const text = await response.text()
    return { status: response.status, ...(response.status < 500 ? JSON.parse(text) : { text }) }
  }

  /** SIGTERM comes first, because a development server must stop its own child processes. */
  async [Symbol.asyncDispose](): Promise<void> {
    this.process.kill('SIGTERM')
    await this.process.waitUntil(() => this.process.exit, 'to exit').finally(() => this.process.kill())
  }
}
