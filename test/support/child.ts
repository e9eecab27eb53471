import { fileURLToPath } from 'node:url'
import { OsProcess } from './os-process.ts'

export interface NodeOptions {
  /** Added to the test's own environment. */
  readonly env?: Readonly<Record<string, string>>
  readonly cwd?: string
  /** A command prefix, such as `ip netns exec NAME`. */
  readonly within?: readonly string[]
}

/**
 * Starts a child process with the same Node.js version as the test. `args` follow `node`, for example
 * `['dist/cli/main.js', 'names']`. The child inherits the test's environment, minus the variables that a user's process
 * would not have: the EPMD port, the cookie, Vitest's settings and extra CA certificates, which make Node.js 20 start
 * three times as slowly. A child with its own `HOME` keeps its stores there.
 */
export function startNodeProcess(args: readonly string[], options: NodeOptions = {}): OsProcess {
  const env: NodeJS.ProcessEnv = {}
  for (const [name, value] of Object.entries(process.env)) {
    if (!/^(ERL_|TSUNAGI_|VITEST|NODE_OPTIONS$|NODE_EXTRA_CA_CERTS$|NODE_ENV$|FORCE_COLOR$)/.test(name))
      env[name] = value
  }
  if (options.env?.HOME !== undefined) delete env.XDG_STATE_HOME
  const cwd = options.cwd === undefined ? {} : { cwd: options.cwd }
  const [file, ...rest] = [...(options.within ?? []), process.execPath, ...args] as [string, ...string[]]
  return new OsProcess(file, rest, { env: { ...env, NO_COLOR: '1', ...options.env }, ...cwd })
}

/** Starts the built `tsunagi` command. */
export function startCommand(args: readonly string[], options: NodeOptions = {}): OsProcess {
  return startNodeProcess([fileURLToPath(new URL('../../dist/cli/main.js', import.meta.url)), ...args], options)
}
