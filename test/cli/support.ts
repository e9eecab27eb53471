import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, vi } from 'vitest'
import { run } from '../../src/cli/program.ts'
import { startCommand } from '../support/child.ts'
import type { Exit, OsProcess } from '../support/os-process.ts'
import { freePort } from '../support/otp.ts'

/** The exit code and output of a command. */
export interface Outcome {
  readonly code: number | null
  readonly signal: Exit['signal']
  /** stdout and stderr, line by line. */
  readonly output: readonly string[]
  readonly text: string
}

/**
 * A temporary home directory, so that tests never use or create a real cookie file. Deleted at the end of the scope.
 */
export class Home implements Disposable {
  readonly path = mkdtempSync(join(tmpdir(), 'tsunagi-cli-'));

  [Symbol.dispose](): void {
    rmSync(this.path, { recursive: true, force: true })
  }
}

/** Where a command runs. A `Scene` or a `Cluster` also fits, and supplies its EPMD and cookie. */
export interface Place {
  /** Default: an unused port. */
  readonly epmdPort?: number
  /** The value of `TSUNAGI_COOKIE`. */
  readonly cookie?: string
  /** Default: a home directory that is deleted when the command exits. */
  readonly home?: Home
  readonly env?: Readonly<Record<string, string>>
  /** A prefix for the command, such as `ip netns exec NAME`. */
  readonly within?: readonly string[]
}

/** An environment with an unused EPMD port and a cookie. */
export async function newPlace(cookie = 'secret') {
  return { epmdPort: await freePort(), cookie }
}

/** Starts the command. */
export function launch(
  args: readonly string[],
  { epmdPort = 1, cookie, home, env, within = [] }: Place = {},
): OsProcess {
  const { path } = home ?? new Home()
  const own = { HOME: path, TMPDIR: path, ERL_EPMD_PORT: String(epmdPort), ...(cookie && { TSUNAGI_COOKIE: cookie }) }
  const command = startCommand(args, { env: { ...own, ...env }, within })
  if (home === undefined) void command.exited.then(() => rmSync(path, { recursive: true, force: true }))
  return command
}

/** Runs the command and waits until it exits. */
export async function runCommand(args: readonly string[], place?: Place): Promise<Outcome> {
  await using command = launch(args, place)
  return await outcome(command)
}

/** Runs the command in `advice` that starts with `start`, as a shell would read it, and expects it to succeed. */
export async function runAdvised(advice: string, start: string, placeholders: Record<string, string>, place?: Place) {
  let command = advice.split('`').find((part) => part.startsWith(`tsunagi ${start}`))
  expect(command, advice).toBeDefined()
  for (const [name, value] of Object.entries(placeholders)) command = command.replace(name, `'${value}'`)

  const words = execFileSync('sh', ['-c', `printf '%s\\n' ${command}`], { encoding: 'utf8' })
  const { code, text } = await runCommand(words.trimEnd().split('\n').slice(1), place)
  expect(code, `${command}: ${text}`).toBe(0)
  return text
}

/**
 * Runs the command in this process. Suitable for help and invalid usage. Only one at a time,
 * because stdout, stderr and the exit code belong to the process.
 */
export async function runHere(
  args: readonly string[],
): Promise<Pick<Outcome, 'code' | 'text'> & { readonly error: string }> {
  using home = new Home()
  let text = ''
  let error = ''
  vi.stubEnv('HOME', home.path)
    .stubEnv('TSUNAGI_COOKIE', 'secret')
    .stubEnv('ERL_EPMD_PORT', '1')
    .stubEnv('NO_COLOR', '1')
  const out = vi.spyOn(process.stdout, 'write').mockImplementation((chunk) => {
    text += chunk
    return true
  })
  const err = vi.spyOn(process.stderr, 'write').mockImplementation((chunk) => {
    error += chunk
    return true
  })
  const { exitCode } = process
  process.exitCode = undefined
  try {
    await run(args)
    return { code: Number(process.exitCode ?? 0), text: text + error, error }
  } finally {
    process.exitCode = exitCode
    out.mockRestore()
    err.mockRestore()
    vi.unstubAllEnvs()
  }
}

export async function outcome(command: OsProcess): Promise<Outcome> {
  command.endInput()
  const { code, signal } = await command.exited
  return { code, signal, output: command.output, text: command.output.join('\n') }
}
