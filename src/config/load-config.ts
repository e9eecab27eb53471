import { existsSync } from 'node:fs'
import { resolve } from 'node:path'
import { plainObject, rejectUnknownOptions, string, withoutUndefined } from '../base/options.ts'
import type { TlsOptions, TlsSource } from '../erlang/link/tls-options.ts'
import { checkStartOptions, type StartOptions } from '../start/start-options.ts'
import { ConfigError, withSource } from './config-error.ts'
import { DEFAULT_FILES, readConfigFile } from './config-file.ts'
import { environmentOptions } from './environment.ts'
import { mergeListen } from './listen-address.ts'
import { loadOptfileTls } from './ssl-dist-optfile.ts'
import { readSysConfig } from './sys-config.ts'

/** Options for {@link loadConfig}. */
export interface LoadConfigOptions {
  /**
   * Path of the file. The extension `.config` means an Erlang `sys.config`. Default: `TSUNAGI_CONFIG`, then the first
   * of `tsunagi.config.js`, `.mjs`, `.cjs`, `.ts` and `.json` that exists in `cwd`, then none.
   */
  readonly file?: string | undefined
  /** The base directory for relative paths. Default: the working directory. */
  readonly cwd?: string | undefined
  /**
   * Path of a TLS option file in the format of `erl -ssl_dist_optfile`. Replaces the `tls` option, except for its
   * `requireName` and `allowedNames`. Default: `TSUNAGI_SSL_DIST_OPTFILE`, then none.
   */
  readonly sslDistOptfile?: string | undefined
  /** Default: `process.env`. */
  readonly env?: Readonly<Record<string, string | undefined>> | undefined
}

/** The result of {@link loadConfig}. */
export interface Config {
  /** The options to pass to `startNode`. */
  readonly options: StartOptions
  /** The absolute path of the file that was read. */
  readonly file: string | undefined
  /** Parameters of a `sys.config` that would change a BEAM node's behavior, but were left out. */
  readonly ignored: readonly string[]
}

/** A {@link Config} that knows where its options came from. */
export interface ResolvedSettings extends Config {
  /** The file, variable or flag that has set an option. Undefined if the option has its default. */
  sourceOf(option: keyof StartOptions): string | undefined
}

/**
 * Reads and validates node options from a file and from environment variables, which take precedence. `startNode`
 * reads the same variables, but a file only if `TSUNAGI_CONFIG` names one.
 *
 * @throws ConfigError (`ERR_CONFIG`) that names the file or variable, the option and the value; OptionError
 *
 * @example
 * const { options } = await loadConfig()
 * const node = await startNode(options)
 */
export async function loadConfig(options: LoadConfigOptions = {}): Promise<Config> {
  plainObject(options, 'options', 'an object such as { file }')
  rejectUnknownOptions(options, ['file', 'cwd', 'env', 'sslDistOptfile'])
  if (options.cwd !== undefined) string(options.cwd, 'cwd')
  if (options.env !== undefined) plainObject(options.env, 'env', 'an object of environment variables')
  const { sourceOf: _, ...config } = await resolveSettings(options)
  return config
}

/**
 * Merges a file, the environment and a command's flags, in increasing order of precedence.
 *
 * @param defaultFiles the files to look for in `cwd` if none is named
 * @throws ConfigError
 */
export async function resolveSettings(
  options: LoadConfigOptions,
  flags: StartOptions = {},
  defaultFiles: readonly string[] = DEFAULT_FILES,
): Promise<ResolvedSettings> {
  const { env = process.env, cwd = process.cwd() } = options
  const variables = new Map<string, string>()
  const fromEnvironment = environmentOptions(env, variables)
  const named = options.file === undefined ? env.TSUNAGI_CONFIG : string(options.file, 'file')
  const file = findConfigFile(cwd, named, defaultFiles)
  const hasDiscovery = fromEnvironment.cluster !== undefined || fromEnvironment.connectTo !== undefined
  const { options: fromFile, ignored } =
    file === undefined ? { options: {}, ignored: [] } : await readFile(file, cwd, hasDiscovery)
  // TSUNAGI_LISTEN replaces the file's whole listen address; TSUNAGI_PORTS alone replaces only the ports.
  const listen = env.TSUNAGI_LISTEN ? fromEnvironment.listen : mergeListen(fromFile.listen, fromEnvironment.listen)

  const given = options.sslDistOptfile ?? (env.TSUNAGI_SSL_DIST_OPTFILE || undefined)
  const optfile = given === undefined ? undefined : resolve(cwd, string(given, 'sslDistOptfile'))
  // Name checks alone are incomplete, so the node validates them together with the option file.
  const { tls, ...others }: StartOptions = fromFile
  const addsChecks = optfile !== undefined && hasOnlyNameChecks(tls ?? {})
  if (file !== undefined) withSource(file, () => checkStartOptions(addsChecks ? others : fromFile))
  const secured = optfile === undefined ? undefined : await loadOptfileTls(optfile)

  const token = env.TSUNAGI_DASHBOARD_TOKEN
  const dashboard = token && fromFile.dashboard ? { ...fromFile.dashboard, token } : undefined
  const configured = override(fromFile, { ...fromEnvironment, ...withoutUndefined({ dashboard, listen }) }, env)
  const merged = override({ ...configured, ...(secured && { tls: withNameChecks(secured, fromFile.tls) }) }, flags, env)
  return {
    options: merged,
    file,
    ignored,
    sourceOf(option) {
      if (merged[option] === undefined) return undefined
      if (option in flags) return `--${option === 'connectTo' ? 'connect' : option}`
      return variables.get(option) ?? (option === 'tls' ? optfile : undefined) ?? file
    },
  }
}

/** Overrides `options` with `given`. A long name also replaces a short name, and vice versa. */
export function override(options: StartOptions, given: StartOptions, env = process.env): StartOptions {
  const { name: _, sname: __, ...unnamed } = options
  const merged = { ...(given.name === undefined && given.sname === undefined ? options : unnamed), ...given }

  if (typeof options.cluster !== 'object' || typeof given.cluster !== 'string') return merged
  // A name from a variable or a flag keeps the cluster's other settings, unless they have their own variables.
  const cluster = { ...options.cluster, name: given.cluster }
  if (env.TSUNAGI_PEERS) delete cluster.peers
  if (env.TSUNAGI_APART) delete cluster.apart
  return { ...merged, cluster }
}

/**
 * Overrides `options` with those that a program passes to `startNode`. A partial setting keeps the other fields, so that
 * `dashboard: { port }` does not remove the operator's token, and `listen: { port }` does not change the interface.
 */
export function overrideInCode(options: StartOptions, given: StartOptions): StartOptions {
  const merged = { ...override(options, given) }
  if (isObject(options.dashboard) && isObject(given.dashboard)) {
    merged.dashboard = { ...options.dashboard, ...withoutUndefined(given.dashboard) }
  }
  if (isObject(options.listen) && isObject(given.listen)) {
    merged.listen = { ...options.listen, ...withoutUndefined(given.listen) }
  }
  if (options.tls !== undefined && isObject(given.tls) && hasOnlyNameChecks(given.tls)) {
    merged.tls = withNameChecks(options.tls, given.tls)
  }
  return merged
}

/** Other values are left for the node to reject. */
function isObject<T>(value: T): value is T & object {
  return typeof value === 'object' && value !== null && !Array.isArray(value)
}

function hasOnlyNameChecks(tls: TlsSource): boolean {
  return Object.keys(tls).every((key) => key === 'requireName' || key === 'allowedNames')
}

/** An option file cannot express these checks, so it must not turn them off. */
function withNameChecks(tls: TlsSource, replaced: TlsSource = {}): TlsSource {
  const read = async (source: TlsSource): Promise<TlsOptions> => (typeof source === 'function' ? source() : source)
  return async () => {
    const { allowedNames, requireName } = await read(replaced)
    return { ...(await read(tls)), ...withoutUndefined({ allowedNames, requireName }) }
  }
}

async function readFile(
  file: string,
  cwd: string,
  hasDiscovery: boolean,
): Promise<{ options: StartOptions; ignored: string[] }> {
  return file.toLowerCase().endsWith('.config')
    ? await readSysConfig(file, cwd, hasDiscovery)
    : { options: await readConfigFile(file), ignored: [] }
}

/** Returns the given file, or else the first default file in `cwd`. @throws ConfigError */
export function findConfigFile(
  cwd: string,
  given: string | undefined,
  defaultFiles: readonly string[] = DEFAULT_FILES,
): string | undefined {
  if (given !== undefined && given !== '') {
    const file = resolve(cwd, given)
    if (existsSync(file)) return file
    throw new ConfigError(file, 'file not found')
  }
  return defaultFiles.map((name) => resolve(cwd, name)).find((file) => existsSync(file))
}
