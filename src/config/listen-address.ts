import { isIPv6 } from 'node:net'
import type { StartOptions } from '../start/start-options.ts'

/** A listen address from an environment variable or a command-line argument. */
export interface ListenAddress {
  readonly host?: string
  /** A port, or a range such as `4370-4379`. */
  readonly port?: number | string
}

/**
 * Parses `host`, `host:port`, `host:first-last` or a port; an IPv6 address with a port needs brackets. Returns
 * undefined for anything else.
 */
export function parseListenAddress(text: string): ListenAddress | undefined {
  if (/^[1-9]\d*(?:-\d+)?$/.test(text)) return parseListenAddress(`:${text}`)
  const parts = /^(?:\[([^\]]+)\]|([^:]*)|([^:]*:[^:]*:.*))(?::(\d{1,5})(-\d{1,5})?)?$/.exec(text)
  const host = parts?.[1] ?? parts?.[3] ?? parts?.[2]
  const port = parts?.[4] === undefined ? undefined : Number(parts[4])
  const address = parts?.[3] ?? parts?.[1]
  if (parts === null || text === '' || (address !== undefined && !isIPv6(address))) return undefined
  if (port !== undefined && port > 65535) return undefined
  return { ...(host ? { host } : {}), ...(port === undefined ? {} : { port: parts[5] ? `${port}${parts[5]}` : port }) }
}

/** Merges a variable's listen settings into earlier ones. Setting only the ports keeps the host. */
export function mergeListen(before: StartOptions['listen'], given: StartOptions['listen']): StartOptions['listen'] {
  if (before === undefined || given === undefined) return given ?? before
  return before === false || given === false ? false : { ...before, ...given }
}
