import { Resolver } from 'node:dns/promises'
import { setMaxListeners } from 'node:events'
import { readFile } from 'node:fs/promises'
import { isIPv4 } from 'node:net'
import { hostname } from 'node:os'
import { errorMessage, TsunagiError } from '../../base/errors.ts'
import { abortable, withTimeout } from '../../base/wait.ts'
import type { StrategyContext } from '../strategy.ts'
import { combinedError, staggeredRace } from './staggered-race.ts'

/** Settings for querying DNS servers. */
export interface DnsSettings {
  /** Undefined for the system's servers. */
  readonly servers: readonly string[] | undefined
  /** Undefined for the domains in `/etc/resolv.conf`. */
  readonly search: readonly string[] | undefined
  readonly ndots: number | undefined
  /** Timeout for the whole lookup, in ms. */
  readonly timeout: number
  /** Queries that have succeeded before, such as `A app.internal`. Used to infer what a server supports. */
  readonly answered: Set<string>
}

/** Limits the set of remembered queries, which would otherwise grow as SRV targets change. */
const MAX_REMEMBERED_QUERIES = 10_000

/** The result of one or more DNS queries. */
export interface Records<T> {
  readonly records: readonly T[]
  /** Errors from the queries that failed, when at least one succeeded. */
  readonly errors: readonly Error[]
}

/** A type of DNS record. */
export interface RecordType<T> {
  readonly type: string
  ask(resolver: Resolver, name: string): Promise<readonly T[]>
}

export const A: RecordType<string> = { type: 'A', ask: (resolver, name) => resolver.resolve4(name) }
export const AAAA: RecordType<string> = { type: 'AAAA', ask: (resolver, name) => resolver.resolve6(name) }

/** The combined results of all queries for one name. */
interface NameResult<T> extends Records<T> {
  readonly exists: boolean
  /** Whether a query that has succeeded before for this name failed this time. */
  readonly lost: boolean
  /** Whether the servers failed for this name in a way that affects other search domains too. */
  readonly ended: boolean
}

/**
 * Runs the DNS queries for one lookup, following the rules of glibc's `getaddrinfo`. `dns.lookup` is unsuitable: it
 * blocks a thread pool thread while a server is unresponsive, can't be aborted, can't use custom servers, and hides the
 * cause of an error.
 */
export class DnsLookup {
  readonly #servers: readonly Resolver[]
  readonly #rules: ResolverRules
  readonly #answered: Set<string>
  readonly #context: Pick<StrategyContext, 'signal' | 'clock'>
  /** The lookup's deadline, in clock time. */
  readonly #deadline: number

  private constructor(rules: ResolverRules, settings: DnsSettings, context: Pick<StrategyContext, 'signal' | 'clock'>) {
    this.#rules = rules
    this.#answered = settings.answered
    this.#context = context
    this.#deadline = context.clock.now() + settings.timeout
    if (settings.answered.size > MAX_REMEMBERED_QUERIES) settings.answered.clear()

    const make = (): Resolver => new Resolver({ timeout: settings.timeout, tries: 1 })
    // Created for each lookup, because a resolver reads the system's servers only when it is created.
    const addresses = settings.servers ?? make().getServers()
    const first = rules.rotate ? Math.floor(Math.random() * addresses.length) : 0
    // One resolver per server: a resolver with several would return the first server's failure as the answer.
    this.#servers = [...addresses.slice(first), ...addresses.slice(0, first)].map((address) => {
      const server = make()
      // `getServers` omits the interface of a link-local address, so the resolver keeps all of the system's servers.
      if (settings.servers !== undefined || !/^\[?fe[89ab]/i.test(address)) server.setServers([address])
      return server
    })
  }

  /**
   * Runs `work` with a new lookup. Queries still pending after `timeout` ms fail, but results received by then remain
   * valid. Rejects with the signal's reason as soon as it aborts.
   */
  static async run<T>(
    settings: DnsSettings,
    context: Pick<StrategyContext, 'signal' | 'clock'>,
    work: (lookup: DnsLookup) => Promise<T>,
  ): Promise<T> {
    context.signal.throwIfAborted()
    // Many concurrent queries listen to this signal.
    const signal = AbortSignal.any([context.signal])
    setMaxListeners(0, signal)

    const { search, ndots } = settings
    const known = await readResolverRules(signal)
    const rules = { ...known, search: search ?? known.search, ndots: ndots ?? known.ndots }
    const lookup = new DnsLookup(rules, settings, { signal, clock: context.clock })

    try {
      return await abortable(work(lookup), signal)
    } finally {
      for (const server of lookup.#servers) server.cancel()
    }
  }

  /**
   * Expands `name` with the search domains, and returns the records of the first candidate that has any. An empty
   * result means that a candidate exists but has no records of these types. Errors in a search domain are ignored
   * unless the name has resolved in that domain before.
   *
   * @throws TsunagiError `ERR_DISCOVERY` if no such name exists or a server fails
   */
  async find<T>(name: string, questions: readonly RecordType<T>[]): Promise<Records<T>> {
    const wanted =
      this.#rules.aaaa || questions.length < 2 ? questions : questions.filter(({ type }) => type !== 'AAAA')
    const tried: string[] = []
    const errors: Error[] = []
    const lost: Error[] = []
    let exists = false

    let left = candidates(name, this.#rules)
    for (let [candidate] = left; candidate !== undefined; [candidate] = left) {
      left = left.slice(1)
      tried.push(candidate)
      const answer = await this.#queryName(candidate, wanted, left.length > 0)
      if (answer.records.length > 0) return { records: answer.records, errors: [...lost, ...answer.errors] }
      exists ||= answer.exists
      errors.push(...answer.errors)
      if (answer.lost) lost.push(...answer.errors)
      // Skip the remaining search domains, but still try the bare name, which another server may know.
      if (answer.ended && candidate !== name) left = left.filter((it) => it === name)
    }

    if (errors.length > 0 && (lost.length > 0 || !exists)) throw combinedError(errors)
    if (exists) return { records: [], errors: [] }
    const others = tried.length > 1 || tried[0] !== name ? `: tried ${tried.join(', ')}` : ''
    throw new TsunagiError('ERR_DISCOVERY', `the name ${name} does not exist (NXDOMAIN)${others}`)
  }

  /** Returns the host names for an address (reverse lookup). @throws TsunagiError `ERR_DISCOVERY` */
  async reverseLookup(address: string): Promise<readonly string[]> {
    try {
      // `reverse` reports every failure as a missing name, and also reads /etc/hosts.
      return await this.#query((server) => server.resolvePtr(reverseName(address)), this.#deadline)
    } catch (error) {
      throw this.#queryError(address, 'PTR', error)
    }
  }

  async #queryName<T>(
    name: string,
    questions: readonly RecordType<T>[],
    hasMoreCandidates: boolean,
  ): Promise<NameResult<T>> {
    const answered = this.#answered
    const now = this.#context.clock.now()
    // Use only half the remaining time, so that an unanswered query leaves time for the other candidates.
    const end = hasMoreCandidates ? now + (this.#deadline - now) / 2 : this.#deadline
    const asked = await Promise.allSettled(questions.map(({ ask }) => this.#query((server) => ask(server, name), end)))
    const records = asked.flatMap((outcome) => (outcome.status === 'fulfilled' ? outcome.value : []))

    const errors: Error[] = []
    let exists = false
    let lost = false
    let ended = true
    for (const [i, outcome] of asked.entries()) {
      const type = questions[i]?.type ?? ''
      const question = `${type} ${name}`
      const code = outcome.status === 'fulfilled' ? undefined : (outcome.reason as NodeJS.ErrnoException).code
      if (outcome.status === 'fulfilled') answered.add(question)
      if (outcome.status === 'fulfilled' || code === 'ENODATA') exists = true
      else if (records.length > 0 && isRefusal(code) && !answered.has(question)) continue
      else if (code !== 'ENOTFOUND') {
        errors.push(this.#queryError(name, type, outcome.reason))
        lost ||= answered.has(question)
        if (code !== 'ESERVFAIL') continue
      }
      ended = false
    }

    return { records, errors, exists, lost, ended }
  }

  /**
   * Queries the servers in order. NXDOMAIN and NODATA are final results. A server that fails, refuses the query or does
   * not respond is skipped.
   */
  async #query<T>(ask: (server: Resolver) => Promise<T>, end: number): Promise<T> {
    const { clock, signal } = this.#context
    const timeout = end - clock.now()
    const late = (): Error => new TsunagiError('ERR_TIMEOUT', `no answer within ${Math.round(timeout)} ms`)
    if (timeout <= 0) throw late()

    const failures = new Map<Resolver, unknown>()
    const turns = Array.from({ length: this.#rules.attempts }, () => this.#servers).flat()
    const answer = await withTimeout({ timeout, clock, signal }, late, async (limit) => {
      const options = { headStart: this.#rules.serverWaitMs, clock, signal: limit }
      return await staggeredRace(turns, options, async (server): Promise<() => T> => {
        // Retry only servers that have not responded.
        if (failures.has(server)) throw failures.get(server)
        try {
          const result = await ask(server)
          return () => result
        } catch (error) {
          const { code } = error as NodeJS.ErrnoException
          if (code === 'ENOTFOUND' || code === 'ENODATA') {
            return () => {
              throw error
            }
          }
          failures.set(server, error)
          throw error
        }
      })
    }).catch((error: unknown) => {
      throw error instanceof AggregateError ? error.errors[0] : error
    })
    return answer()
  }

  #queryError(name: string, type: string, cause: unknown): TsunagiError {
    const code = (cause as NodeJS.ErrnoException).code ?? ''
    const known = Object.hasOwn(ERROR_DESCRIPTIONS, code) ? ERROR_DESCRIPTIONS[code] : errorMessage(cause)
    return new TsunagiError('ERR_DISCOVERY', `${type} of ${name}: ${known}`, { cause })
  }
}

/**
 * Some servers, such as dnsmasq without an upstream, answer one record type for a name and always refuse the other.
 * Such a refusal is treated as "no records", because treating it as an error would make every answer partial.
 */
function isRefusal(code: string | undefined): boolean {
  return code === 'EREFUSED' || code === 'ENOTIMP'
}

/** The name for a reverse lookup of an address. Source: RFC 1035 and 3596. */
export function reverseName(address: string): string {
  if (isIPv4(address)) return `${address.split('.').reverse().join('.')}.in-addr.arpa`
  // The `URL` class converts an embedded IPv4 address to hexadecimal.
  const groups = (part: string): string[] => (part === '' ? [] : part.split(':').map((group) => group.padStart(4, '0')))
  const [front = '', back = ''] = new URL(`http://[${address}]`).hostname.slice(1, -1).split('::')
  const [first, last] = [groups(front), groups(back)]
  const zeros = Array.from({ length: 8 - first.length - last.length }, () => '0000')
  return `${[...[...first, ...zeros, ...last].join('')].reverse().join('.')}.ip6.arpa`
}

/** Descriptions of `node:dns` error codes. */
const ERROR_DESCRIPTIONS: Readonly<Record<string, string>> = {
  EBADNAME: 'it is not a valid DNS name',
  EBADRESP: 'the reply is invalid',
  ECONNREFUSED: 'no DNS server is listening',
  EFORMERR: 'the server does not understand the query (FORMERR)',
  ENODATA: 'there is no such record',
  ENOTFOUND: 'the name does not exist (NXDOMAIN)',
  ENOTIMP: 'the server does not support this (NOTIMP)',
  EREFUSED: 'the server refuses to answer (REFUSED)',
  ESERVFAIL: 'the server failed (SERVFAIL)',
  ETIMEOUT: 'no server answered in time',
}

/** The system's rules for resolving names. */
export interface ResolverRules {
  /** Domains that are appended to a name, in order. `.` is the root. */
  readonly search: readonly string[]
  /** A name with at least this many dots is first tried unchanged. */
  readonly ndots: number
  /** How long to wait for a server before also querying the next one, in ms. */
  readonly serverWaitMs: number
  /** Number of attempts per server. */
  readonly attempts: number
  /** Whether each lookup starts with a random server, to spread the load. */
  readonly rotate: boolean
  /** Whether a name without dots is also tried unchanged. */
  readonly topLevel: boolean
  /** Whether to query AAAA records. */
  readonly aaaa: boolean
}

/** glibc's limits. */
const MAX_NDOTS = 15
const MAX_ATTEMPTS = 5
const MAX_SEARCH_DOMAINS = 32
/** glibc waits 5 s per server, which would use up the entire lookup timeout. */
const MAX_SERVER_WAIT_MS = 1000

/**
 * Parses the resolver rules in `/etc/resolv.conf`; the server list is left to `node:dns`. If several lines set search
 * domains, the last one wins. If none does, this host's domain is used. The resolver's environment variables are
 * treated as extra lines at the end of the file. Source: resolv.conf(5).
 */
export function parseResolvConf(text: string, host = ''): ResolverRules {
  let search = [host.split('.').slice(1).join('.')]
  const options = new Map<string, number | undefined>()

  for (const line of text.split('\n')) {
    const [keyword, ...words] = line
      .replace(/[#;].*$/, '')
      .trim()
      .split(/\s+/)
    if (keyword === 'search') search = words
    else if (keyword === 'domain') search = words.slice(0, 1)
    else if (keyword === 'options') {
      for (const word of words) {
        const [, name = '', value] = /^([a-z-]+)(?::(\d+))?$/.exec(word) ?? []
        options.set(name, value === undefined ? undefined : Number(value))
      }
    }
  }

  return {
    search: search
      .map((domain) => (domain === '.' ? domain : domain.replace(/\.$/, '')))
      .filter((domain) => domain !== '')
      .slice(0, MAX_SEARCH_DOMAINS),
    ndots: Math.min(options.get('ndots') ?? 1, MAX_NDOTS),
    serverWaitMs: Math.min((options.get('timeout') || 5) * 1000, MAX_SERVER_WAIT_MS),
    attempts: Math.min(options.get('attempts') || 2, MAX_ATTEMPTS),
    rotate: options.has('rotate'),
    topLevel: !options.has('no-tld-query'),
    aaaa: !options.has('no-aaaa'),
  }
}

/** Called for every lookup, because a laptop can switch networks. If the file is missing, the defaults apply. */
export async function readResolverRules(
  signal: AbortSignal,
  { file = '/etc/resolv.conf', host = hostname(), env = process.env } = {},
): Promise<ResolverRules> {
  const lines: string[] = []
  try {
    lines.push(await readFile(file, { encoding: 'utf8', signal }))
  } catch {
    signal.throwIfAborted()
  }
  if (env.LOCALDOMAIN) lines.push(`search ${env.LOCALDOMAIN}`)
  if (env.RES_OPTIONS) lines.push(`options ${env.RES_OPTIONS}`)
  return parseResolvConf(lines.join('\n'), host)
}

/** Returns the names to try for `name`, in order. A trailing dot marks a fully qualified name. */
export function candidates(
  name: string,
  { search, ndots, topLevel }: Pick<ResolverRules, 'search' | 'ndots' | 'topLevel'>,
): string[] {
  if (name.endsWith('.')) return [name.slice(0, -1)]
  const completed = search.map((domain) => (domain === '.' ? name : `${name}.${domain}`))
  const dots = name.split('.').length - 1
  const plain = dots > 0 || topLevel || search.length === 0 ? [name] : []
  return [...new Set(dots >= ndots ? [...plain, ...completed] : [...completed, ...plain])]
}
