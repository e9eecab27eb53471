// Redis Cluster. All keys of a store share a hash tag, so a store lives on one shard, and has its own connections to that
// shard's primary. ioredis's `Cluster` is of no use here: it resends a command to another server, whereas a heartbeat
// must first show that a new server has the session's history.

import { isIP } from 'node:net'
import { addAbortCallback, pause, removeAbortCallback } from '../../../base/wait.ts'
import { combinedError, staggeredRace } from '../../../cluster/strategies/staggered-race.ts'
import { type ConnectContext, refusal } from '../driver.ts'
import { applyNatMap, connect, isErrorReply, type RedisAddress, type RedisClientOptions } from './client.ts'
import { type ClusterNode, readLiveNodes } from './cluster-nodes.ts'
import { MIGRATION_ADVICE } from './failures.ts'

/** How long to wait for a server before also asking the next one. */
const HEAD_START_MS = 500
/** How many of the remembered servers one lookup asks. The next lookup continues with the others. */
const MAX_FALLBACKS = 5
/** How often the primary is looked up again while it does not answer. */
const RECHECK_INTERVAL_MS = 1000

type Endpoint = [host: string | null, port: number]
type SlotRange = [first: number, last: number, primary: Endpoint, ...replicas: Endpoint[]]

/** Finds the shards of a cluster. It remembers the servers, because the one in the URL can fail like any other. */
export class ClusterMap {
  #servers: readonly RedisAddress[] = []
  #nextFallback = 0

  /**
   * Calls `open` with the options for the primary that has a key, and reports that server to the context. `reach` returns
   * the options for any other server.
   *
   * @param seed the options for the server in the URL
   * @param redirector a server that has just given up the key. It is asked first, because the others may not know yet
   */
  async withPrimary<T>(
    key: string,
    { seed, redirector }: { readonly seed: RedisClientOptions; readonly redirector: RedisClientOptions | undefined },
    context: ConnectContext,
    open: (options: RedisClientOptions, reach: (node: ClusterNode) => RedisClientOptions) => Promise<T>,
  ): Promise<T> {
    if (/^[^{]*\{\}/.test(key)) throw refusal(`the key ${key} has an empty hash tag, which Redis Cluster ignores`)
    const primary = await this.#locate(key, seed, context, redirector)
    context.shard(formatAddress(primary))

    // A machine that has vanished refuses no connection, so its replica can take over long before `open` times out.
    const recheck = async (signal: AbortSignal): Promise<void> => {
      for (;;) {
        await pause(RECHECK_INTERVAL_MS, context.clock, signal)
        const current = await this.#locate(key, seed, { ...context, signal }).catch(() => primary)
        if (formatAddress(current) !== formatAddress(primary)) return context.lost()
      }
    }
    return withScope(context.signal, (signal) => {
      recheck(signal).catch(() => {})
      // A cluster that announces its primary by name prefers names for all its servers.
      const reach = ({ host, hostname, port }: ClusterNode) =>
        optionsFor({ host: (!isIP(primary.host) && hostname) || host, port }, seed)
      return open(optionsFor(primary, seed), reach)
    })
  }

  async #locate(key: string, seed: RedisClientOptions, context: ConnectContext, first?: RedisClientOptions) {
    const { clock, signal } = context
    const start = this.#nextFallback % (this.#servers.length || 1)
    const fallbacks = [...this.#servers.slice(start), ...this.#servers.slice(0, start)].slice(0, MAX_FALLBACKS)
    this.#nextFallback = start + MAX_FALLBACKS

    const candidates = [...(first ? [first] : []), seed, ...fallbacks.map((server) => optionsFor(server, seed))]
    const ask = (options: RedisClientOptions, limit: AbortSignal) =>
      withScope(limit, (signal) => this.#ask(key, options, { ...context, signal }))
    return staggeredRace(candidates, { headStart: HEAD_START_MS, clock, signal }, ask).catch((error: unknown) => {
      const errors: unknown[] = error instanceof AggregateError ? error.errors : [error]
      throw errors.find(isErrorReply) ?? errors.find((it) => it instanceof ClusterDown) ?? combinedError(errors)
    })
  }

  async #ask(key: string, options: RedisClientOptions, context: ConnectContext): Promise<RedisAddress> {
    const client = await connect(options, context, () => {})
    const replies = [['info'], ['keyslot', key], ['slots']].map((args) => client.call('cluster', ...args))
    const [nodes, ...rest] = await Promise.all([readLiveNodes(client), ...replies])
    const [info, slot, ranges] = rest as [string, number | string, SlotRange[]]
    // A server that is cut off from the majority still names the old primary.
    if (info.includes('cluster_state:fail')) throw new ClusterDown('the cluster is down (cluster_state:fail)')

    // An endpoint without a host is on the host at which this server was reached.
    const toAddress = ([host, port]: Endpoint) => ({ host: host || (options.host ?? 'localhost'), port: Number(port) })
    const all = ranges.flatMap(([, , ...endpoints]) => endpoints.map(toAddress))
    this.#servers = [...new Map(all.map((server) => [formatAddress(server), server])).values()]

    // A server that is importing a slot ignores the failover of its source, and would name the dead primary forever.
    if (nodes?.abandonedSlots.includes(Number(slot))) throw new ClusterDown(MIGRATION_ADVICE)
    const range = ranges.find(([first, last]) => first <= Number(slot) && Number(slot) <= last)
    if (range === undefined) throw new ClusterDown(`no shard serves slot ${slot}`)
    return toAddress(range[2])
  }
}

/** A server's answer, which explains an outage better than the failures to reach the other servers. */
class ClusterDown extends Error {}

/** Runs `work` with a signal that aborts when `parent` does, or when the work has settled. */
export async function withScope<T>(parent: AbortSignal, work: (signal: AbortSignal) => Promise<T>): Promise<T> {
  const scope = new AbortController()
  const end = (): void => scope.abort()
  parent.throwIfAborted()
  addAbortCallback(parent, end)
  try {
    return await work(scope.signal)
  } finally {
    end()
    removeAbortCallback(parent, end)
  }
}

function formatAddress({ host, port }: RedisAddress): string {
  return `${host}:${port}`
}

/** Hosted clusters announce IP addresses, but their certificates have the name in the URL. */
function optionsFor(server: RedisAddress, { path: _, ...seed }: RedisClientOptions): RedisClientOptions {
  const { tls, host: name = 'localhost' } = seed
  const { host, port } = applyNatMap(server, seed)
  const needsName = tls !== undefined && tls.host === undefined && isIP(host) && !isIP(name)
  return { ...seed, host, port, tls: needsName ? { servername: name, ...tls } : tls }
}
