import { isIP } from 'node:net'

/** The entries of `TSUNAGI_PEERS` or `cluster.peers`, sorted into usable hosts and mistakes. */
export interface PeerHosts {
  readonly hosts: string[]
  /** What is wrong with each other entry. It gives the entry's position, because its text may contain a password. */
  readonly mistakes: string[]
}

const HOST_NAME = /^[\p{L}\p{N}_.-]+$/u
const WITH_PORT = /^(\[.*\]|[^:]+):\d{1,5}$/

/**
 * Separates host names and addresses from invalid entries.
 *
 * A common mistake is a database's connection string that is not a URL. If its password contains commas or spaces, the
 * pieces look like host names. They are dropped too, because hosts are sent to DNS and appear in the log.
 */
export function readPeerHosts(entries: readonly string[]): PeerHosts {
  const hosts: string[] = []
  const mistakes: string[] = []
  for (let i = 0; i < entries.length; i++) {
    const entry = entries[i] as string
    if (isIP(entry) !== 0 || HOST_NAME.test(entry)) hosts.push(entry)
    else if (/^[^:=]*@/.test(entry)) mistakes.push(`entry ${i + 1} is a node name`)
    else if (WITH_PORT.test(entry) && !entry.includes('=')) mistakes.push(`entry ${i + 1} has a port`)
    else {
      // The password in `user:password@host` ends at the last @. The one in `password=…` has no recognizable end.
      const last = entry.includes('=') ? entries.length - 1 : entries.findLastIndex((it) => it.includes('@'))
      mistakes.push(last > i ? `entries ${i + 1} to ${last + 1} are not hosts` : `entry ${i + 1} is not a host`)
      i = Math.max(i, last)
    }
  }
  return { hosts, mistakes }
}
