import { isIP } from 'node:net'
import { OptionError } from '../base/errors.ts'

const HOST_NAME = /^[\p{L}\p{N}_.-]+$/u
const WITH_PORT = /^(\[.*\]|[^:=]+):\d{1,5}$/

/**
 * Checks that the entries of `TSUNAGI_PEERS` or `cluster.peers` are host names or addresses. The error gives an entry's
 * position rather than its text, because a common mistake is a database's connection string with its password.
 *
 * @throws OptionError
 */
export function checkPeerHosts(entries: readonly unknown[], option: string): string[] {
  return entries.map((entry, i) => {
    if (typeof entry === 'string' && (isIP(entry) !== 0 || HOST_NAME.test(entry))) return entry
    const advice = 'List only host names or addresses, such as web1,10.0.0.6, or give a single postgres:// URL'
    throw new OptionError(option, undefined, '', `${option}: entry ${i + 1} ${describeMistake(entry)}. ${advice}`)
  })
}

function describeMistake(entry: unknown): string {
  if (typeof entry !== 'string') return 'is not a string'
  if (/^[^:=]*@/.test(entry)) return 'is a node name'
  return WITH_PORT.test(entry) ? 'has a port' : 'is not a host'
}
