import { readFile } from 'node:fs/promises'
import { extname } from 'node:path'
import { pathToFileURL } from 'node:url'
import { errorMessage } from '../base/errors.ts'
import { decodeFile } from '../base/text-file.ts'
import {
  dns,
  dnsSrv,
  epmd,
  erlangHosts,
  gossip,
  kubernetes,
  localEpmd,
  postgres,
  type Strategy,
  staticNodes,
} from '../cluster/index.ts'
import type { StartOptions } from '../start/start-options.ts'
import { ConfigError, withSource } from './config-error.ts'
import { conversionCommand } from './sys-config.ts'

/** In order of precedence. */
export const DEFAULT_FILES = [
  'tsunagi.config.js',
  'tsunagi.config.mjs',
  'tsunagi.config.cjs',
  'tsunagi.config.ts',
  'tsunagi.config.json',
] as const

/** Reads options from the default export of a module, or from JSON. Does not check them. @throws ConfigError */
export async function readConfigFile(path: string): Promise<StartOptions> {
  const extension = extname(path).toLowerCase()
  if (extension === '.exs') {
    const fix = `Convert it in the Mix project's folder, and load the resulting sys.config:\n${conversionCommand(path)}`
    throw new ConfigError(path, `Node.js cannot evaluate Elixir. ${fix}`)
  }

  const read = readers[extension]
  if (read === undefined) {
    throw new ConfigError(path, `expected a file with the extension ${Object.keys(readers).join(', ')} or .config`)
  }

  const options = await read(path)
  if (typeof options !== 'object' || options === null || Array.isArray(options)) {
    throw new ConfigError(path, 'expected an object of node options', { value: options })
  }
  return withStrategies(path, options)
}

const readers: Readonly<Record<string, (path: string) => Promise<unknown>>> = {
  '.js': readModule,
  '.mjs': readModule,
  '.cjs': readModule,
  '.ts': readTypeScript,
  '.mts': readTypeScript,
  '.json': readJson,
}

async function readModule(path: string): Promise<unknown> {
  let exported: unknown
  try {
    // `startNode` leads here, so applications bundle this file.
    const url = pathToFileURL(path).href
    exported = ((await import(/* webpackIgnore: true */ /* @vite-ignore */ url)) as { default?: unknown }).default
    // An ES module compiled to CommonJS: the real default export is nested in `exports.default`.
    if ((exported as { __esModule?: unknown } | undefined)?.__esModule)
      exported = (exported as { default?: unknown }).default
    if (typeof exported === 'function') exported = await exported()
  } catch (cause) {
    if (!(cause instanceof SyntaxError)) throw new ConfigError(path, errorMessage(cause), { cause })
    // The stack of a syntax error quotes the line, which may have a secret.
    throw new ConfigError(path, `${cause.message} (run \`node ${path}\` to see where)`)
  }

  if (exported === undefined) throw new ConfigError(path, 'expected a default export, `export default { name: … }`')
  return exported
}

async function readTypeScript(path: string): Promise<unknown> {
  // Node.js 22.18 and 23.6 introduced type stripping without a flag.
  if (!(process.features as { typescript?: unknown }).typescript) {
    const version = `Node.js ${process.version} cannot read TypeScript`
    throw new ConfigError(path, `${version}: use 22.18 or newer, or a .mjs or .json file`)
  }
  return await readModule(path)
}

async function readJson(path: string): Promise<unknown> {
  let text: string
  try {
    text = decodeFile(await readFile(path))
  } catch (cause) {
    throw new ConfigError(path, errorMessage(cause), { cause })
  }
  try {
    return JSON.parse(text)
  } catch (error) {
    // The original error is not the cause, because its message may quote a secret.
    throw new ConfigError(path, jsonError(text, error as SyntaxError))
  }
}

/**
 * Describes a `JSON.parse` error, with its line and column if the engine gives a position. The engine's own message
 * often quotes the text instead, which may be a secret.
 */
export function jsonError(text: string, { message }: SyntaxError): string {
  const what = message.split(/^"|,? (?:\.\.\.)?"| in JSON| at position/)[0] || 'invalid JSON'
  const offset = /at position (\d+)/.exec(message)?.[1]
  if (offset === undefined) return what

  const before = text.slice(0, Number(offset)).split('\n')
  return `${what} (line ${before.length}, column ${(before.at(-1)?.length ?? 0) + 1})`
}

/** The strategies that a file can refer to by name. Each factory takes one argument. */
const factories: Readonly<Record<string, (argument: never) => Strategy>> = {
  dns,
  dnsSrv,
  epmd,
  erlangHosts,
  gossip,
  kubernetes,
  localEpmd,
  postgres,
  staticNodes,
}

/**
 * Replaces strategy names with strategy instances. JSON files contain `"localEpmd"`, or `{ "staticNodes": ["a@host"] }`
 * to pass an argument.
 *
 * @throws ConfigError
 */
export function withStrategies(source: string, options: object): StartOptions {
  const { topologies } = options as { topologies?: unknown }
  if (typeof topologies !== 'object' || topologies === null) return options
  const resolved = Object.entries(topologies).map(([name, topology]) => {
    const value = (topology as { strategy?: unknown } | null)?.strategy
    const option = `topologies.${name}.strategy`
    const reference = parseReference(source, option, value)
    if (reference === undefined) return [name, topology]
    return [name, { ...topology, strategy: createStrategy(source, option, ...reference) }]
  })
  return { ...options, topologies: Object.fromEntries(resolved) }
}

/** The name of a strategy and its argument; undefined if the value is already a strategy, or is missing. */
function parseReference(source: string, option: string, value: unknown): [name: string, argument: unknown] | undefined {
  if (typeof value === 'string') return [value, undefined]
  if (typeof value !== 'object' || value === null) return undefined
  if ('discover' in value || 'watch' in value) return undefined
  const [first, ...more] = Object.entries(value)
  if (first !== undefined && more.length === 0) return first
  const message = `${option}: expected the name of a strategy, or an object such as { "dns": { … } }`
  throw new ConfigError(source, message, { option })
}

function createStrategy(source: string, option: string, name: string, argument: unknown): Strategy {
  const factory = Object.hasOwn(factories, name) ? factories[name] : undefined
  if (factory === undefined) {
    const known = Object.keys(factories).join(', ')
    const message = `${option}: unknown strategy ${JSON.stringify(name)}; expected one of ${known}`
    throw new ConfigError(source, message, { option, value: name })
  }
  return withSource(source, () => factory(argument as never), `${option}.${name}`)
}
