import { parseBooleanFlag, withoutUndefined } from '../base/options.ts'
import { checkStartOptions, type StartOptions } from '../start/start-options.ts'
import { ConfigError, withSource } from './config-error.ts'
import { mergeListen, parseListenAddress } from './listen-address.ts'

type Environment = Readonly<Record<string, string | undefined>>

/** Returns the options that a variable sets or, if the value is invalid, a description of the expected format. */
type Read = (text: string) => StartOptions | string

/**
 * The environment variables that set node options, listed in `docs/reference/configuration.md`. `loadConfig` itself reads
 * `TSUNAGI_CONFIG`.
 */
export const variables: Readonly<Record<string, Read>> = {
  // Must come first: validating any other variable also reads this one, and would blame the wrong variable.
  TSUNAGI_PORTS: (port) => ({ listen: { port } }),
  TSUNAGI_NAME: (name) => ({ name }),
  TSUNAGI_SNAME: (sname) => ({ sname }),
  TSUNAGI_COOKIE: (cookie) => ({ cookie }),
  TSUNAGI_CLUSTER: (cluster) => ({ cluster }),
  TSUNAGI_CONNECT_TO: (text) => ({ connectTo: text.split(',').map((name) => name.trim()) }),
  TSUNAGI_VISIBLE: (text) => {
    const visible = parseBooleanFlag(text)
    return visible === undefined ? 'true or false' : { visible }
  },
  TSUNAGI_PLAINTEXT: (plaintext) => ({ plaintext }) as StartOptions,
  TSUNAGI_LISTEN: (text) => {
    const listen = text.toLowerCase() === 'false' ? false : parseListenAddress(text)
    return listen === undefined ? 'host:port, host, :port, or false' : { listen }
  },
}

/**
 * Reads options from environment variables. An empty variable is treated as unset, as is usual for containers.
 *
 * @param sources receives the name of the variable behind each option
 * @throws ConfigError that names the variable
 */
export function environmentOptions(env: Environment, sources = new Map<string, string>()): StartOptions {
  let options: StartOptions = {}
  for (const [name, read] of Object.entries(variables)) {
    const text = env[name]
    if (text === undefined || text === '') continue

    const given = read(text)
    if (typeof given === 'string') {
      throw new ConfigError(name, `expected ${given}, got ${JSON.stringify(text)}`, { value: text })
    }
    withSource(name, () => checkStartOptions(given))
    const listen = mergeListen(options.listen, given.listen)
    options = { ...options, ...given, ...withoutUndefined({ listen }) }
    for (const option of Object.keys(given)) sources.set(option, name)
  }

  if (options.name !== undefined && options.sname !== undefined) {
    throw new ConfigError('TSUNAGI_SNAME', 'cannot be combined with TSUNAGI_NAME', {
      value: options.sname,
    })
  }
  return options
}
