import { hostname, networkInterfaces } from 'node:os'
import { systemClock } from '../base/clock.ts'
import { compareNames, isCliNode } from '../base/node-name.ts'
import { epmdEnvironment } from '../erlang/epmd/options.ts'
import { epmdDirectory, withFailoverRetry } from '../erlang/peers/epmd-directory.ts'
import type { CliNodeOptions } from './cli-node.ts'

/** The local EPMD responds within milliseconds unless the process that serves it is hung. */
const EPMD_TIMEOUT_MS = 3000

/** A node that a command could ask. */
export interface Candidate {
  readonly name: string
  /** The cluster tag that the node has registered with EPMD. */
  readonly cluster?: string | undefined
  /** Only Tsunagi nodes register their host. Any other node is listed once for each name of this machine. */
  readonly isGuess?: boolean
}

/**
 * Lists the nodes in this machine's EPMD. The order is stable: named clusters come first, then test runs, then the rest.
 *
 * @throws TsunagiError `ERR_EPMD_…`
 */
export async function listLocalNodes(options: CliNodeOptions, signal: AbortSignal): Promise<Candidate[]> {
  const own = { host: '127.0.0.1', port: options.epmdPort ?? epmdEnvironment().port }
  const directory = epmdDirectory(own, systemClock, signal, Math.min(options.timeout, EPMD_TIMEOUT_MS))
  const epmd = withFailoverRetry(directory, systemClock, signal)
  const addresses = Object.values(networkInterfaces()).flatMap((all = []) => all.map(({ address }) => address))
  const hosts = new Set(['127.0.0.1', 'localhost', hostname(), ...addresses])

  const nodes: Candidate[] = []
  // The embedded EPMD lists the newest node last, and a deploy stops that node last.
  for (const { name } of (await epmd.names()).reverse()) {
    const entry = isCliNode(`${name}@`) ? undefined : await epmd.lookup(name)
    if (entry?.host !== undefined) nodes.push({ name: `${name}@${entry.host}`, cluster: entry.cluster })
    else if (entry !== undefined) for (const host of hosts) nodes.push({ name: `${name}@${host}`, isGuess: true })
  }

  const rank = ({ cluster, isGuess }: Candidate): number => (isGuess ? 3 : cluster ? Number(cluster.includes('/')) : 2)
  return nodes.sort((a, b) => rank(a) - rank(b) || compareNames(a.cluster ?? '', b.cluster ?? ''))
}
