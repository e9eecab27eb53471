import { existsSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { dirname, extname, resolve } from 'node:path'
import { withoutUndefined } from '../base/options.ts'
import { decodeErlangFile } from '../base/text-file.ts'
import { Float, isAtom, isTuple, ParseError, type Term } from '../erlang/term/index.ts'
import { parseAll } from '../erlang/term/parser.ts'
import type { StartOptions } from '../start/start-options.ts'
import { ConfigError } from './config-error.ts'
import { libclusterTopologies } from './libcluster.ts'
import { LIBRARIES, libraryDiscovery, pathsOf } from './library-discovery.ts'
import { charlistToString, DUPLICATE, mayBeSecret, Setting, Settings } from './setting.ts'

type Applications = Map<string, Settings>

/** The most levels of nested includes. */
const MAX_DEPTH = 10
/** The applications that are read. Others can have parameters in any format. */
const SECTIONS = ['kernel', 'libcluster', ...LIBRARIES]

/**
 * Reads `kernel`'s distribution parameters and the discovery settings from an Erlang `sys.config`. The node is visible,
 * because BEAM nodes waiting for peers (`sync_nodes_mandatory`) ignore hidden ones. Other applications are skipped.
 *
 * @param hasDiscovery whether discovery is configured elsewhere. If it is, or if the file has libcluster topologies,
 *   the settings of gen_cluster and KantanCluster are left out.
 * @returns unchecked options, and the unsupported keys that would change the behavior of a BEAM node
 * @throws ConfigError
 */
export async function readSysConfig(
  path: string,
  cwd: string,
  hasDiscovery: boolean,
): Promise<{ options: StartOptions; ignored: string[] }> {
  const applications: Applications = new Map()
  await readInto(applications, path, cwd, 0)
  const { options: kernel, ignored } = kernelOptions(applications.get('kernel') ?? new Settings())
  const setting = applications.get('libcluster')?.get('topologies')
  const topologies = setting && libclusterTopologies(setting)
  let options: StartOptions = { visible: true, ...kernel, ...(topologies && { topologies }) }

  const usesLibraries = !hasDiscovery && Object.keys(topologies ?? {}).length === 0
  for (const library of LIBRARIES) {
    const section = applications.get(library) ?? new Settings()
    const found = usesLibraries
      ? libraryDiscovery(library, section)
      : { options: {}, ignored: pathsOf(section.values()) }
    const added = found.options.topologies
    options = { ...options, ...found.options, ...(added && { topologies: { ...options.topologies, ...added } }) }
    ignored.push(...found.ignored)
  }
  return { options, ignored }
}

/**
 * A shell command that converts an Elixir configuration file to a `sys.config`. It keeps only the sections that
 * {@link readSysConfig} reads, because others hold secrets, and values such as regexes that have no Erlang syntax. Mix is
 * started because configuration files may call `Mix.env/0` and `Mix.target/0`.
 */
export function conversionCommand(path: string): string {
  const script = [
    'Mix.start()',
    'config = Config.Reader.read!(hd(System.argv()), env: Mix.env(), target: Mix.target())',
    `text = :io_lib.format("~tp.~n", [Keyword.take(config, ~w(${SECTIONS.join(' ')})a)])`,
    'File.write!("sys.config", to_string(text))',
  ].join('; ')
  return `MIX_ENV=prod elixir -e '${script}' -- '${path.replaceAll("'", "'\\''")}'`
}

/** As in OTP, values in a file override values from files included earlier. */
async function readInto(applications: Applications, path: string, cwd: string, depth: number): Promise<void> {
  if (depth > MAX_DEPTH) throw new ConfigError(path, `includes are nested more than ${MAX_DEPTH} levels deep`)
  const whole = new Setting(path, '', await readTerm(path, '[{kernel, […]}]'))

  const seen = new Set<string>()
  for (const entry of whole.list('a list, [{Application, Parameters}].')) {
    const included = charlistToString(entry)
    if (included !== undefined) {
      await readInto(applications, findIncluded(included, dirname(path), cwd), cwd, depth + 1)
      continue
    }

    if (!isTuple(entry) || entry.length !== 2) throw whole.with(entry, 'an entry').invalid('{Application, Parameters}')
    for (const [application, section] of whole.with([entry]).properties()) {
      if (seen.has(application)) throw section.refused(DUPLICATE)
      seen.add(application)
      if (!SECTIONS.includes(application)) continue
      applications.set(application, new Settings([...(applications.get(application) ?? []), ...section.parameters()]))
    }
  }
}

/** Looks in the folder of the including file, then in the working directory. Source: OTP's `application_controller`. */
function findIncluded(included: string, folder: string, cwd: string): string {
  const name = extname(included) === '.config' ? included : `${included}.config`
  const file = resolve(folder, name)
  return existsSync(file) ? file : resolve(cwd, name)
}

/** Reads a file that contains a single term. @param example for the error message */
export async function readTerm(path: string, example: string): Promise<Term> {
  let text: string
  try {
    text = decodeErlangFile(await readFile(path))
  } catch (cause) {
    throw new ConfigError(path, (cause as Error).message, { cause })
  }

  try {
    const terms = parseAll(text)
    if (terms.length === 1) return terms[0] as Term
    throw new ConfigError(
      path,
      `expected a single list that ends with a dot, \`${example}.\`, got ${terms.length} terms`,
    )
  } catch (cause) {
    if (!(cause instanceof ParseError)) throw cause
    const { offset, line, column } = cause
    if (/^:?\w*\(/.test(text.slice(offset))) {
      throw new ConfigError(path, `line ${line}, column ${column}: function calls are not supported`)
    }
    if (!mayBeSecret(text, offset)) throw new ConfigError(path, cause.message, { cause })
    throw new ConfigError(
      path,
      `syntax error at line ${line}, column ${column} (not shown, as it may contain a secret)`,
    )
  }
}

/** Parameters that have nothing to do with distribution. */
const UNRELATED_PARAMETERS =
  /^(logger|logger_.*|error_logger.*|start_(?!distribution$).*|standard_io_encoding|shell_.*|os_cmd.*)$/

/** Parameters with a fixed value. Any other value is reported as unsupported. */
const FIXED_PARAMETERS: Readonly<Record<string, Term>> = {
  net_tickintensity: 4,
  prevent_overlapping_partitions: true,
  start_distribution: true,
}

/**
 * Converts the distribution parameters of `kernel` to options, and lists the unsupported ones. Source: OTP's kernel(6),
 * `kernel_config.erl`, `inet_tcp_dist.erl`.
 *
 * @throws ConfigError
 */
export function kernelOptions(kernel: Settings): { options: StartOptions; ignored: string[] } {
  const tick = kernel.take('net_ticktime')?.integer(1, 2 ** 31, 'seconds')
  const setup = readSetupTimeMs(kernel.get('net_setuptime'))
  if (setup !== undefined) kernel.delete('net_setuptime')

  const options: StartOptions = withoutUndefined({
    syncNodes: takeSyncNodes(kernel),
    netTickTime: tick && tick * 1000,
    setupTimeout: setup,
    distAutoConnect: kernel.take('dist_auto_connect')?.oneOf('never', 'once', 'always'),
    connectAll: kernel.take('connect_all')?.boolean(),
    listen: takeListen(kernel),
  })

  const isFixed = (key: string, term: Term): boolean =>
    Object.hasOwn(FIXED_PARAMETERS, key) && term === FIXED_PARAMETERS[key]
  const ignored = [...kernel].filter(([key, { term }]) => !UNRELATED_PARAMETERS.test(key) && !isFixed(key, term))
  return { options, ignored: ignored.map(([, { path }]) => path) }
}

/**
 * The setup time in milliseconds. As in OTP, fractions are allowed, the maximum is 120 seconds, and invalid values fall
 * back to the default. Source: `net_kernel:connecttime/0`.
 */
function readSetupTimeMs(setting: Setting | undefined): number | undefined {
  const seconds = setting?.term instanceof Float ? setting.term.value : setting?.term
  if (typeof seconds !== 'number' || seconds <= 0) return undefined
  return Math.min(Math.max(Math.round(seconds * 1000), 1), 120_000)
}

/** As in OTP, the node waits for peers only if a timeout is set. */
function takeSyncNodes(kernel: Settings): StartOptions['syncNodes'] {
  const timeout = kernel.take('sync_nodes_timeout')
  const [mandatory, optional] = [kernel.take('sync_nodes_mandatory'), kernel.take('sync_nodes_optional')]
  if (timeout === undefined) return undefined
  return {
    timeout: timeout.time(),
    ...withoutUndefined({ mandatory: mandatory?.nodes(), optional: optional?.nodes() }),
  }
}

/** As in OTP, a minimum port alone means a single port, and a maximum port alone has no effect. */
function takeListen(kernel: Settings): StartOptions['listen'] {
  const [min, max] = [kernel.take('inet_dist_listen_min'), kernel.take('inet_dist_listen_max')]
  const address = kernel.take('inet_dist_use_interface')
  if (kernel.take('dist_listen')?.boolean() === false) return false
  if (min === undefined && address === undefined) return undefined

  const host = address === undefined ? {} : readHost(address)
  const first = min?.integer(0, 65535) ?? 0
  if (first === 0) return host
  const last = max === undefined ? first : max.integer(first, 65535)
  return { ...host, port: [first, last] }
}

function readHost(address: Setting): { host?: string } {
  if (!isAtom(address.term)) return { host: address.address() }
  return address.oneOf('loopback', 'any') === 'any' ? {} : { host: '127.0.0.1' }
}
