import { execFileSync } from 'node:child_process'
import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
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

/** A copy of an application in `examples/` that depends on a Tsunagi tarball. */
export class Example {
  readonly folder: string

  constructor(name: string, folder: string, tarball: string) {
    this.folder = folder
    const cwd = join(top, 'examples', name)
    const files = execFileSync('git', ['ls-files', '--cached', '--others', '--exclude-standard'], {
      cwd,
      encoding: 'utf8',
    })
    for (const file of files.trim().split('\n')) if (file !== '.npmrc') cpSync(join(cwd, file), join(folder, file))
    this.edit('package.json', (text) => text.replace('file:../..', `file:${tarball}`))
  }

  edit(file: string, change: (text: string) => string): void {
    const path = join(this.folder, file)
    writeFileSync(path, change(readFileSync(path, 'utf8')))
  }

  /** The command of a script, to run without npm. */
  script(name: string): string {
    return JSON.parse(readFileSync(join(this.folder, 'package.json'), 'utf8')).scripts[name].replace('exec ', '')
  }

  /** Returns the variables for a cluster with its own EPMD and cookie file. */
  async newCluster(): Promise<NodeJS.ProcessEnv> {
    const home = mkdtempSync(join(tmpdir(), 'tsunagi-home-'))
    onTestFinished(() => rmSync(home, { recursive: true, force: true }))
    return { HOME: home, TMPDIR: home, ERL_EPMD_PORT: String(await freePort()) }
  }

  async serve(line: string, env: NodeJS.ProcessEnv): Promise<Server> {
    const port = await freePort()
    return new Server(shell(line, this.folder, { ...env, HOST: '127.0.0.1', PORT: String(port) }), port)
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
