import { Resolver, type SrvRecord } from 'node:dns'
import { isIP } from 'node:net'
import { OptionError } from '../../base/errors.ts'
import {
  boolean,
  type Check,
  integer,
  listOf,
  oneOf,
  type Resolved,
  required,
  resolveOptions,
  string,
} from '../../base/options.ts'
import { hasWildcard } from '../../base/wildcard.ts'
import type { FoundNode, PullStrategy, StrategyContext } from '../strategy.ts'
import { A, AAAA, DnsLookup, type DnsSettings, type Records, type RecordType } from './dns-lookup.ts'
import { HOST_TIMEOUT_MS, nodeNameHost } from './epmd.ts'
import { BasenamePatterns } from './epmd-patterns.ts'
import { combinedError, mapConcurrently } from './staggered-race.ts'

/** Options for {@link dns}. */
export interface DnsOptions extends CommonDnsOptions {
  /**
   * The host part of node names: the IP address (`'ip'`, default) or the result of a reverse lookup (`'hostname'`). If
   * the reverse lookup returns several names, the first in alphabetical order is used.
   */
  readonly names?: 'ip' | 'hostname' | undefined
  /** The port that all nodes listen on (`ERL_DIST_PORT` on a BEAM node). If set, connections bypass EPMD. */
  readonly port?: number | undefined
}

/**
 * Discovers one node per IP address in a DNS name's A and AAAA records. If one of several queries fails, the other
 * results are still used and previously discovered nodes are kept. A name that does not exist is an error; a name with
 * no addresses yields no nodes.
 *
 * Names are resolved as glibc's `getaddrinfo` resolves them, except that `/etc/hosts` is not read:
 *
 * - `/etc/resolv.conf` is reread for every lookup. The `ndots`, `timeout`, `attempts`, `rotate`, `no-tld-query` and
 *   `no-aaaa` options apply, from that file or from `RES_OPTIONS`.
 * - Search domains are tried in order, moving on after NXDOMAIN or SERVFAIL. If the servers refuse the query or do not
 *   respond, the name is tried without a domain.
 * - Servers are tried in order, moving on after a failure, or after 1 s (or a shorter `timeout` in `resolv.conf`).
 * - An address type that the servers always reject with REFUSED or NOTIMP is treated as having no records.
 *
 * Source: libcluster's `DNSPoll` and `Kubernetes.DNS`, gen_cluster's `dns`, Barnacle's `dns`.
 *
 * @throws OptionError
 *
 * @example
 * dns({ query: 'app.internal', basename: 'app' })
 * dns({ query: 'my-app.internal', basename: 'my-app-*' })
 */
export function dns(options: DnsOptions): PullStrategy {
  const { queries, addresses, settings } = checkDnsOptions(options, ['names', 'port'])
  const names = oneOf('ip', 'hostname')(options.names ?? 'ip', 'names')
  const port = options.port === undefined ? undefined : integer(1, 65535, 'a port')(options.port, 'port')
  if (port !== undefined) rejectPatterns(queries, 'port')

  return dnsStrategy('dns', settings, async (lookup, context) => {
    const answer = await queryAll(queries, async ({ query, basename = context.self.alive }) => {
      const found = await lookup.find(query, addresses)
      const { alive, host } = context.self
      if (queries.length === 1 && basename === alive && isIP(host) !== 0) {
        context.reportSelf?.(found.records.includes(host))
      }

      const nodes = found.records.map((address) => ({ name: `${basename}@${address}` }))
      if (names === 'ip') return { records: nodes, errors: found.errors }
      const named = await queryAll(found.records, async (address) => {
        const [first] = (await lookup.reverseLookup(address)).toSorted()
        return {
          records: first === undefined ? [] : [{ name: `${basename}@${nodeNameHost(first, host)}` }],
          errors: [],
        }
      })
      return { records: named.records, errors: [...found.errors, ...named.errors] }
    })
    return port === undefined ? answer : { ...answer, records: answer.records.map((node) => ({ ...node, port })) }
  })
}

/** Only EPMD can resolve a pattern. */
function rejectPatterns(queries: ResolvedDnsOptions['queries'], option: string): void {
  for (const { basename = '' } of queries) {
    if (hasWildcard(basename))
      throw new OptionError('basename', basename, `no pattern, because \`${option}\` bypasses EPMD`)
  }
}

/** The time that EPMDs get even after a slow DNS lookup. Together, both stay within a topology's default `timeout`. */
const MIN_EPMD_TIMEOUT_MS = 750

/** Creates a strategy that runs a DNS lookup, and then resolves any `basename` patterns in the names that it found. */
function dnsStrategy(
  name: string,
  settings: DnsSettings,
  find: (lookup: DnsLookup, context: StrategyContext) => Promise<Records<FoundNode>>,
): PullStrategy {
  const patterns = new BasenamePatterns()
  return {
    name,
    async discover(context) {
      const startedAt = context.clock.now()
      const found = await DnsLookup.run(settings, context, (lookup) => find(lookup, context))
      if (!found.records.some((node) => hasWildcard(node.name))) return { nodes: found.records, errors: found.errors }

      const timeoutMs = Math.max(HOST_TIMEOUT_MS - Math.round(context.clock.now() - startedAt), MIN_EPMD_TIMEOUT_MS)
      const { nodes, errors, whole } = await patterns.expand(context, found.records, timeoutMs)
      if (errors.length === found.records.length) throw combinedError(errors)
      return { nodes, errors: [...found.errors, ...errors], whole: whole === true && found.errors.length === 0 }
    },
  }
}

/** Options for {@link dnsSrv}. */
export interface DnsSrvOptions extends CommonDnsOptions {
  /**
   * The host part of the nodes' names: the targets of the records (`'hostname'`, default), or their IP addresses
   * (`'ip'`).
   */
  readonly names?: 'hostname' | 'ip' | undefined
  /** Whether to connect to the ports in the SRV records, bypassing EPMD. Default false. */
  readonly ports?: boolean | undefined
}

const SRV: RecordType<SrvRecord> = { type: 'SRV', ask: (resolver, name) => resolver.resolveSrv(name) }

/**
 * Discovers one node per target in a name's SRV records. For a headless Kubernetes service, for example, the targets
 * are the pod names. Priorities and weights are ignored.
 *
 * Source: libcluster's `Kubernetes.DNSSRV`, gen_cluster's `dns` with `record_type => srv`.
 *
 * @throws OptionError
 *
 * @example
 * dnsSrv({ query: '_dist-erl._tcp.app.default', ports: true })
 */
export function dnsSrv(options: DnsSrvOptions): PullStrategy {
  const { queries, addresses, settings } = checkDnsOptions(options, ['names', 'ports'])
  const names = oneOf('hostname', 'ip')(options.names ?? 'hostname', 'names')
  const ports = boolean(options.ports ?? false, 'ports')
  if (ports) rejectPatterns(queries, 'ports')

  return dnsStrategy('dnsSrv', settings, async (lookup, context) => {
    return await queryAll(queries, async ({ query, basename = context.self.alive }) => {
      const { records, errors } = await lookup.find(query, [SRV])
      const node = (host: string, port: number): FoundNode => {
        const name = `${basename}@${host}`
        return ports && port !== 0 ? { name, port } : { name }
      }

      // A target of "." means that the service is not available (RFC 2782).
      const targets = records
        .map(({ name, port }) => ({ host: name.replace(/\.$/, ''), port }))
        .filter(({ host }) => host !== '')

      if (names === 'hostname') {
        const nodes = targets.map(({ host, port }) => node(nodeNameHost(host, context.self.host), port))
        return { records: nodes, errors }
      }

      const located = await queryAll(targets, async ({ host, port }) => {
        const found = await lookup.find(`${host}.`, addresses)
        return { records: found.records.map((address) => node(address, port)), errors: found.errors }
      })
      return { records: located.records, errors: [...errors, ...located.errors] }
    })
  })
}

/** Above this number, errors are combined into one. */
const MAX_ERRORS = 10

/** Runs `ask` for each item and merges the results. Rejects only if every item fails. */
async function queryAll<I>(
  items: readonly I[],
  ask: (item: I) => Promise<Records<FoundNode>>,
): Promise<Records<FoundNode>> {
  const errors: Error[] = []
  const outcomes = await mapConcurrently(items, (item) => ask(item).catch((error: Error) => void errors.push(error)))
  if (errors.length === items.length && items.length > 0) throw combinedError(errors)

  const answered = outcomes.filter((it) => it !== undefined)
  const all = [...errors, ...answered.flatMap((it) => it.errors)]
  return { records: answered.flatMap((it) => it.records), errors: all.length > MAX_ERRORS ? [combinedError(all)] : all }
}

/** A name to look up, with its own `basename`. */
export interface DnsQuery {
  readonly query: string
  readonly basename?: string | undefined
}

/** Options for both `dns` and `dnsSrv`. */
export interface CommonDnsOptions {
  /** One or several names to look up. The system's search domains apply, unless a name ends with a dot. */
  readonly query: string | DnsQuery | readonly (string | DnsQuery)[]
  /**
   * The part of node names before the `@`. Default: the same as this node's. With a pattern such as `my-app-*`, the
   * strategy asks the EPMD on each host for the names that match.
   */
  readonly basename?: string | undefined
  /** Address record types to query. Default: both. */
  readonly types?: readonly ('A' | 'AAAA')[] | undefined
  /** DNS servers, such as `10.0.0.2` or `[fd00::2]:5353`. Default: the system's servers. */
  readonly servers?: readonly string[] | undefined
  /** Search domains. Default: the domains in `/etc/resolv.conf`. */
  readonly search?: readonly string[] | undefined
  /** A name with at least this many dots is first tried unchanged. Default: the value in `/etc/resolv.conf`, or 1. */
  readonly ndots?: number | undefined
  /**
   * Lookup timeout in ms. On timeout, the results received so far are returned as a partial answer. Should be less than
   * the topology's `timeout`. Default 4,000.
   */
  readonly timeout?: number | undefined
}

/** Validated options for `dns` and `dnsSrv`. */
export interface ResolvedDnsOptions {
  readonly queries: readonly { readonly query: string; readonly basename: string | undefined }[]
  readonly addresses: readonly RecordType<string>[]
  readonly settings: DnsSettings
}

const QUERY = { query: [domain, required], basename: [basename] } as const

const RULES = {
  query: [checkQueries, required],
  basename: [basename],
  types: [checkTypes, [A, AAAA]],
  servers: [nonEmptyListOf(checkServer)],
  search: [listOf((value, option) => domain(value, option).replace(/\.$/, ''), 'a list of domains')],
  ndots: [integer(0, 15)],
  timeout: [integer(1, 600_000, 'milliseconds'), 4000],
} as const

/** @throws OptionError */
export function checkDnsOptions(options: CommonDnsOptions, more: readonly string[]): ResolvedDnsOptions {
  const checked = resolveOptions(options, 'an object such as { query: "app.internal" }', RULES, '', more)
  const { query, basename: common, types, ...settings } = checked
  return {
    queries: query.map(({ query, basename = common }) => ({ query, basename })),
    addresses: types,
    settings: { ...settings, answered: new Set() },
  }
}

function checkQueries(value: unknown, option: string): readonly Resolved<typeof QUERY>[] {
  if (!Array.isArray(value)) return [checkQuery(value, option)]
  if (value.length === 0) throw new OptionError(option, value, 'at least one name')
  return value.map((it: unknown, i) => checkQuery(it, `${option}[${i}]`))
}

function checkQuery(value: unknown, option: string): Resolved<typeof QUERY> {
  if (typeof value !== 'object' || value === null) return { query: domain(value, option), basename: undefined }
  return resolveOptions(value, 'a query', QUERY, `${option}.`)
}

function checkTypes(types: unknown): readonly RecordType<string>[] {
  const wanted = nonEmptyListOf(oneOf('A', 'AAAA'))(types, 'types')
  return [A, AAAA].filter(({ type }) => wanted.some((it) => it === type))
}

function checkServer(value: unknown, option: string): string {
  const server = string(value, option)
  try {
    new Resolver().setServers([server])
    return server
  } catch {
    throw new OptionError(option, server, 'an IP address, or one with a port such as "10.0.0.2:5353"')
  }
}

function nonEmptyListOf<T>(check: Check<T>): Check<readonly T[]> {
  return (value, option) => {
    if (!Array.isArray(value) || value.length === 0) throw new OptionError(option, value, 'a list that is not empty')
    return listOf(check)(value, option)
  }
}

function domain(value: unknown, option: string): string {
  const text = string(value, option)
  if (!/^[^\s.@:/]{1,63}(\.[^\s.@:/]{1,63})*\.?$/.test(text) || text.length > 254 || isIP(text) !== 0) {
    throw new OptionError(option, value, 'a DNS name such as "app.internal"')
  }
  return text
}

function basename(value: unknown, option: string): string {
  const text = string(value, option)
  if (/[@\s/\0]/.test(text)) throw new OptionError(option, value, 'the part of a node name before the "@"')
  return text
}
