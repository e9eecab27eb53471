import { execFileSync } from 'node:child_process'
import { cpSync, existsSync, mkdirSync, mkdtempSync, renameSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { blocksOf, top } from '../docs/pages.ts'
import { OsProcess } from '../support/os-process.ts'
import { freePort } from '../support/otp.ts'

export type Runtime = 'Node.js' | 'Bun' | 'Deno' | 'Deno 2.9.6'

export const OTHER_RUNTIMES = ['Bun', 'Deno'] as const

/** The binaries that the `bun` and `deno` packages copy in their install scripts. */
const RELEASES = {
  Bun: { name: '@oven/bun-linux-x64', version: '1.5.0', binary: 'bin/bun' },
  Deno: { name: '@deno/linux-x64-glibc', version: '2.9.10', binary: 'deno' },
  // Its TLS client skips the checks of a certificate that it cannot parse.
  'Deno 2.9.6': { name: '@deno/linux-x64-glibc', version: '2.9.6', binary: 'deno' },
}

/** The flags in docs/reference/compatibility.md. */
export const DENO_FLAGS = ['--allow-net', '--allow-env', '--allow-sys', '--allow-read', '--allow-write']

/** Returns the path of a runtime's binary, and installs it from npm on first use. */
export function binaryOf(runtime: Runtime): string {
  if (runtime === 'Node.js') return process.execPath
  const { name, version, binary } = RELEASES[runtime]
  const folder = join(top, 'node_modules/.cache/tsunagi-runtimes', `${binary.split('/').at(-1)}-${version}`)
  if (!existsSync(folder)) install(`${name}@${version}`, folder)
  return join(folder, 'node_modules', name, binary)
}

/** Test files run in parallel, so the folder appears only when it is complete. */
function install(spec: string, folder: string): void {
  const staging = `${folder}.${process.pid}`
  mkdirSync(staging, { recursive: true })
  try {
    writeFileSync(join(staging, 'package.json'), '{ "private": true }')
    execFileSync('npm', ['install', '--no-audit', '--no-fund', '--ignore-scripts', spec], { cwd: staging })
    renameSync(staging, folder)
  } catch (error) {
    if (!existsSync(folder)) throw error
  } finally {
    rmSync(staging, { recursive: true, force: true })
  }
}

export interface RunOptions {
  readonly env?: Readonly<Record<string, string>>
  /** A command prefix, such as `ip netns exec NAME`. */
  readonly within?: readonly string[]
}

/** A user's project with the built package and the programs in `fixtures/`. Disposal kills its processes. */
export class Project implements AsyncDisposable {
  readonly folder = mkdtempSync(join(tmpdir(), 'tsunagi-runtimes-'))
  readonly epmdPort: number
  readonly #processes: OsProcess[] = []

  static async open(epmdPort?: number): Promise<Project> {
    return new Project(epmdPort ?? (await freePort()))
  }

  private constructor(epmdPort: number) {
    this.epmdPort = epmdPort
    // A copy rather than a link, because Deno treats code differently outside `node_modules`.
    const installed = join(this.folder, 'node_modules/tsunagi')
    for (const name of ['dist', 'package.json']) cpSync(join(top, name), join(installed, name), { recursive: true })
    symlinkSync(join(top, 'node_modules'), join(installed, 'node_modules'))
    cpSync(join(top, 'test/runtimes/fixtures'), this.folder, { recursive: true })
    this.write('package.json', '{ "private": true, "type": "module" }')
  }

  write(file: string, text: string): void {
    writeFileSync(join(this.folder, file), text)
  }

  /** Saves the blocks of a page that start with a file name. */
  copyFilesOf(page: string): void {
    for (const { file, text } of blocksOf(page)) if (file !== undefined) this.write(file, text)
  }

  /** Runs a program. `args` start with its file. */
  run(runtime: Runtime, args: readonly string[], options?: RunOptions): OsProcess {
    return this.command(runtime, runtime.startsWith('Deno') ? ['run', ...DENO_FLAGS, ...args] : args, options)
  }

  /** Runs a runtime's binary with exactly these arguments. */
  command(runtime: Runtime, args: readonly string[], { env, within = [] }: RunOptions = {}): OsProcess {
    const [file = '', ...rest] = [...within, binaryOf(runtime), ...args]
    const quiet = { NO_COLOR: '1', DENO_NO_UPDATE_CHECK: '1', DO_NOT_TRACK: '1' }
    const own = { HOME: this.folder, TMPDIR: this.folder, ERL_EPMD_PORT: String(this.epmdPort) }
    const child = new OsProcess(file, rest, {
      cwd: this.folder,
      env: { PATH: process.env.PATH, ...quiet, ...own, ...env },
    })
    this.#processes.push(child)
    return child
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.#processes.map((child) => child[Symbol.asyncDispose]()))
    rmSync(this.folder, { recursive: true, force: true })
  }
}

/** Writes a line to a program that uses `fixtures/commands.mjs`, and returns its reply. */
export async function ask(program: OsProcess, ...command: readonly unknown[]): Promise<unknown> {
  const from = program.output.length
  program.writeLine(JSON.stringify(command))
  return JSON.parse((await program.waitForOutput(/^reply /, { from, timeout: 40_000 })).slice('reply '.length))
}
