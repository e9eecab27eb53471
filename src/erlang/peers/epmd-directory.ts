import type { Clock } from '../../base/clock.ts'
import { pause } from '../../base/wait.ts'
import { EpmdError, isUnknownHost, listNames, lookup } from '../epmd/client.ts'
import { listensBeyondLoopback } from '../epmd/listening-sockets.ts'
import { decodeMark } from '../epmd/wire.ts'

/** A node's EPMD entry. */
export interface EpmdEntry {
  readonly port: number
  /**
   * Whether the node registered with a hidden node type, as C, Java and Tsunagi nodes do. `erl -hidden` does not report
   * this to EPMD.
   */
  readonly hidden: boolean
  /** The host part of the node's name. Only Tsunagi nodes register it; undefined for other nodes. */
  readonly host: string | undefined
  /** The `cluster` option that the node was started with. */
  readonly cluster: string | undefined
}

/**
 * Queries EPMDs for a node. `host` and `port` default to the local EPMD. All methods reject with
 * `ERR_EPMD_UNREACHABLE`, `ERR_EPMD_TIMEOUT` or `ERR_EPMD_PROTOCOL`.
 */
export interface EpmdDirectory {
  /** The EPMD port, which is the same on every host. */
  readonly port: number
  /** All names registered with an EPMD. */
  names(host?: string, port?: number): Promise<{ readonly name: string; readonly port: number }[]>
  /** The entry of one name; undefined when the EPMD does not know it. */
  lookup(alive: string, host?: string, port?: number): Promise<EpmdEntry | undefined>
}

/** How long another process may need to take over this machine's EPMD after the previous owner exits. */
const EPMD_TAKEOVER_MS = 1_000
const RETRY_DELAY_MS = 100

/** Whether a query failed because no EPMD runs on a host. One that exits during a query causes a protocol error. */
export function isEpmdDown(error: unknown): boolean {
  if (!(error instanceof EpmdError) || isUnknownHost(error.cause)) return false
  return error.code === 'ERR_EPMD_UNREACHABLE' || error.code === 'ERR_EPMD_PROTOCOL'
}

/** Repeats a query of the local EPMD while that is failing over to another process. */
export async function retryDuringFailover<T>(query: () => Promise<T>, clock: Clock, signal: AbortSignal): Promise<T> {
  // Only the pauses count, because a stall also delays the takeover, which may be this process's job.
  for (let pausedMs = 0; ; pausedMs += RETRY_DELAY_MS) {
    try {
      return await query()
    } catch (error) {
      if (!isEpmdDown(error) || pausedMs >= EPMD_TAKEOVER_MS) throw error
      await pause(RETRY_DELAY_MS, clock, signal)
    }
  }
}

/** Applies {@link retryDuringFailover} to a directory's queries of the local EPMD. */
export function withFailoverRetry(directory: EpmdDirectory, clock: Clock, signal: AbortSignal): EpmdDirectory {
  const ask = <T>(host: string | undefined, query: () => Promise<T>): Promise<T> =>
    host === undefined ? retryDuringFailover(query, clock, signal) : query()
  return {
    ...directory,
    names: (host, port) => ask(host, () => directory.names(host, port)),
    lookup: (alive, host, port) => ask(host, () => directory.lookup(alive, host, port)),
  }
}

/** Whether other machines can reach a local port, such as EPMD's. Undefined if that cannot be determined. */
export function isReachableRemotely(port: number): Promise<boolean | undefined> {
  return listensBeyondLoopback(port)
}

/** The cluster tag that a Tsunagi node has registered, if any. */
export function clusterOf(mark: { readonly data: Uint8Array } | undefined): string | undefined {
  return (mark && Buffer.from(mark.data).toString('utf8')) || undefined
}

/** Types of hidden nodes: 72 for those that declare it, 104 for libei (C), 110 for Jinterface (Java). */
const HIDDEN_TYPES: readonly number[] = [72, 104, 110]

/**
 * @param own the EPMD to query by default
 * @param signal aborts in-flight queries
 * @param timeout the timeout for each query, in milliseconds
 */
export function epmdDirectory(
  own: { readonly host: string; readonly port: number },
  clock: Clock,
  signal: AbortSignal,
  timeout = 5000,
): EpmdDirectory {
  return {
    port: own.port,
    names: (host = own.host, port = own.port) => listNames({ host, port, signal, clock, timeout }),
    async lookup(alive, host = own.host, port = own.port) {
      const entry = await lookup(alive, { host, port, signal, clock, timeout })
      if (entry === undefined) return undefined
      const hidden = HIDDEN_TYPES.includes(entry.nodeType)
      const mark = decodeMark(entry.extra)
      return { port: entry.port, hidden, host: mark?.host, cluster: clusterOf(mark) }
    },
  }
}
