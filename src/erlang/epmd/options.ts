import { isIP } from 'node:net'
import { OptionError } from '../../base/errors.ts'
import { isLoopbackHost } from '../../base/node-name.ts'
import { boolean, integer, resolveOptions, string } from '../../base/options.ts'

export const DEFAULT_EPMD_PORT = 4369

/** The `epmd` option of a node. */
export interface EpmdOptions {
  /** Host of the EPMD that the node registers with. Default `127.0.0.1`. */
  readonly host?: string | undefined
  /** Port of the EPMDs on this host and on all others. Default `ERL_EPMD_PORT`, else 4369. */
  readonly port?: number | undefined
  /** Whether to serve an EPMD if none is running. Default true, or false if `host` is another machine. */
  readonly serve?: boolean | undefined
  /**
   * Addresses on which this node's embedded EPMD listens, in addition to loopback. Default `ERL_EPMD_ADDRESS`. If
   * neither is set, it listens on other addresses only while a registered node must be discoverable from other
   * machines.
   */
  readonly address?: string | readonly string[] | undefined
}

/** EPMD settings read from Erlang's environment variables. */
export interface EpmdEnvironment {
  /** `ERL_EPMD_PORT`, default 4369. */
  readonly port: number
  /** `ERL_EPMD_ADDRESS`: addresses to listen on in addition to loopback. Undefined if it is not set. */
  readonly address: readonly string[] | undefined
  /** Whether `ERL_EPMD_RELAXED_COMMAND_CHECK` is set, which allows clients to unregister other nodes. */
  readonly relaxed: boolean
}

/** {@link EpmdOptions} with defaults and the environment applied. */
export interface ResolvedEpmdOptions extends EpmdEnvironment {
  readonly host: string
  readonly serve: boolean
}

const RULES = {
  host: [string, '127.0.0.1'],
  port: [integer(1, 65535, 'a port')],
  serve: [boolean],
  address: [checkAddresses],
} as const

/**
 * Checks a node's `epmd` option, and applies defaults and the current environment.
 *
 * @throws {OptionError} naming the option, such as `epmd.port`, or the environment variable
 */
export function resolveEpmdOptions(options: EpmdOptions = {}): ResolvedEpmdOptions {
  const given = resolveOptions(options, 'an object of EPMD options', RULES, 'epmd.')
  const { port, address, relaxed } = epmdEnvironment()
  const { host, serve = isLoopbackHost(host) } = given
  if (serve && !isLoopbackHost(host)) {
    throw new OptionError('epmd.serve', serve, 'false when epmd.host is another machine')
  }
  return { host, serve, port: given.port ?? port, address: given.address ?? address, relaxed }
}

/**
 * Reads the environment variables that OTP's `epmd` manual defines.
 *
 * @throws {OptionError} naming the variable that is not a port or a list of addresses
 */
export function epmdEnvironment(env: NodeJS.ProcessEnv = process.env): EpmdEnvironment {
  const { ERL_EPMD_PORT: portText, ERL_EPMD_ADDRESS: addressText, ERL_EPMD_RELAXED_COMMAND_CHECK: relaxed } = env
  const port = portText ? Number(portText) : DEFAULT_EPMD_PORT
  if (!Number.isInteger(port) || port < 1 || port > 65535) {
    throw new OptionError('ERL_EPMD_PORT', portText, 'a port from 1 to 65535')
  }

  const addresses = addressText?.trim()
  return {
    port,
    address: addresses ? checkAddresses(addresses.split(/[\s,]+/), 'ERL_EPMD_ADDRESS') : undefined,
    relaxed: relaxed !== undefined,
  }
}

/** Normalizes one or more addresses to an array. @throws {OptionError} if one is not an IP address */
export function checkAddresses(value: unknown, option: string): readonly string[] {
  const addresses: unknown[] = Array.isArray(value) ? value : [value]
  for (const address of addresses) {
    if (typeof address !== 'string' || isIP(address) === 0) {
      throw new OptionError(option, address, 'an IP address, or several')
    }
  }
  return addresses as string[]
}
