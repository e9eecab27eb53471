import { isIP } from 'node:net'
import { hostname } from 'node:os'
import type { Clock } from '../../base/clock.ts'
import { addressBlock, FailureBudget } from '../../base/failure-budget.ts'
import type { Logger } from '../../base/logger.ts'
import { isLoopbackHost } from '../../base/node-name.ts'
import type { Credentials } from './credentials.ts'
import type { ResolvedAccess } from './dashboard-options.ts'
import { loginPage, reloadPage } from './login-pages.ts'
import { type HttpRefusal, type RejectionCounter, redirect, rejectionResponse } from './responses.ts'

/** The parts of a request that decide whether it is allowed. */
export interface IncomingRequest {
  readonly method: string
  /** Relative to the dashboard, such as `/api/nodes`. */
  readonly path: string
  readonly query: URLSearchParams
  readonly header: (name: string) => string | null
  /** Host and port from the request. */
  readonly host: string
  readonly secure: boolean
  /** The client's address, or `unknown`. */
  readonly address: string
  /** The server address that the client connected to; undefined if unknown. */
  readonly localAddress: string | undefined
}

/** The number of wrong tokens that an address may send per minute, which prevents guessing. */
const MAX_WRONG_TOKENS = 10

/** Checks the host, origin and credentials of each request. */
export class AccessGate {
  readonly #access: ResolvedAccess
  readonly #credentials: Credentials | undefined
  readonly #refusals: RejectionCounter
  readonly #wrongTokens: FailureBudget
  readonly #logger: Logger

  constructor(
    access: ResolvedAccess,
    credentials: Credentials | undefined,
    refusals: RejectionCounter,
    { clock, logger }: { readonly clock: Clock; readonly logger: Logger },
  ) {
    this.#access = access
    this.#credentials = credentials
    this.#refusals = refusals
    this.#wrongTokens = new FailureBudget({ clock, maxFailures: MAX_WRONG_TOKENS, refillMs: 60_000 })
    this.#logger = logger
  }

  get hasToken(): boolean {
    return this.#credentials !== undefined
  }

  /** Responds with the result of `serve` if the request is allowed, and renews its session. */
  async guard(visit: IncomingRequest, serve: () => Response | Promise<Response>): Promise<Response> {
    const { header, path } = visit
    const given = path === '/' && visit.method === 'GET' ? visit.query.get('token') : null

    // Another site's page cannot add this header, so the origin needs no check.
    const bearer = parseBearerToken(header('authorization'))
    if (this.#credentials !== undefined && bearer !== undefined) return this.#checkBearerToken(visit, bearer) ?? serve()

    const refused = this.checkOrigin(visit)
    // A refusal has no script, which is how the pages remove a token from the address bar.
    if (refused !== undefined) return given === null ? refused : redirect('./')
    if (this.#credentials === undefined) return serve()

    const session = await this.#credentials.findSession(header('cookie'), visit.address)
    if (session !== undefined) {
      const response = await serve()
      // A shared cache could hand a stored cookie to someone else.
      if (response.headers.get('cache-control')?.includes('no-store')) {
        response.headers.set('set-cookie', await this.#credentials.cookie(session))
      }
      return response
    }

    if (given !== null) return this.logIn(visit, given)
    if (path !== '/') {
      this.#refusals.count('unauthorized')
      return unauthorized()
    }

    // After a click on another site's link, the browser omits the strict cookie even if it has one.
    if (header('sec-fetch-site') === 'cross-site') return reloadPage()
    return loginPage('none')
  }

  /** Protects against DNS rebinding and cross-site requests. Returns the response to a request that is not allowed. */
  checkOrigin(visit: IncomingRequest): Response | undefined {
    const { header, host, localAddress } = visit
    const name = parseHostHeader(host)
    if (name === undefined || !isAllowedHost(name, localAddress, this.#access.allowedHosts)) {
      const text = 'unknown host name; add it to the allowedHosts option if it belongs to this dashboard'
      return this.#refuse('unknown_host', visit, `Host: ${host}`, text)
    }
    if (lacksPortOfOrigin(visit)) {
      const text = `the Host header lacks the port of the page's origin. If a proxy drops it, make the proxy pass on the whole header (in nginx, $http_host instead of $host)`
      return this.#refuse('foreign_origin', visit, `Host: ${host} lacks the port of Origin: ${header('origin')}`, text)
    }
    if (isCrossOrigin(visit)) {
      const detail = `Origin: ${header('origin')}, Sec-Fetch-Site: ${header('sec-fetch-site')}`
      return this.#refuse('foreign_origin', visit, detail, 'requests from other sites are not allowed')
    }
    return undefined
  }

  /** Exchanges a token for a cookie, and redirects to the page without the token in its address. */
  async logIn(visit: IncomingRequest, given: string): Promise<Response> {
    const wait = this.#blockedForMs(visit.address)
    if (wait > 0) return loginPage('wait', retryAfter(wait))
    if (this.#credentials?.isToken(given) === true) {
      return redirect('./', { 'set-cookie': await this.#credentials.cookie({ isSecure: usesHttps(visit) }) })
    }
    this.#countWrongToken(visit.address)
    return loginPage('wrong')
  }

  #checkBearerToken({ address }: IncomingRequest, bearer: string): Response | undefined {
    const wait = this.#blockedForMs(address)
    if (wait > 0)
      return rejectionResponse('too_many_attempts', 'too many wrong tokens; wait a minute', retryAfter(wait))
    if (this.#credentials?.isToken(bearer) === true) return undefined
    this.#countWrongToken(address)
    return unauthorized()
  }

  /** Returns 0 if an address may try a token now. Otherwise it counts the refusal. */
  #blockedForMs(address: string): number {
    const wait = this.#wrongTokens.retryAfterMs(address)
    if (wait > 0) this.#refusals.count('too_many_attempts')
    return wait
  }

  /** Logs an address's first failure and the failure that gets it blocked. */
  #countWrongToken(address: string): void {
    this.#refusals.count('unauthorized')
    const left = this.#wrongTokens.charge(address)
    if (left === MAX_WRONG_TOKENS - 1) this.#logger.warn({ address }, `dashboard: wrong token from ${address}`)
    if (left > 0) return
    const block = addressBlock(address)
    const text = `dashboard: ${MAX_WRONG_TOKENS} wrong tokens from ${block}, which is blocked for now`
    this.#logger.warn({ address, block, wait: this.#wrongTokens.retryAfterMs(address) }, text)
  }

  #refuse(kind: HttpRefusal, visit: IncomingRequest, detail: string, message: string): Response {
    this.#refusals.add(kind, visit.address, detail)
    return rejectionResponse(kind, message)
  }
}

function unauthorized(): Response {
  const text = 'token required: send Authorization: Bearer …'
  return rejectionResponse('unauthorized', text, { 'www-authenticate': 'Bearer' })
}

function retryAfter(ms: number): Record<string, string> {
  return { 'retry-after': `${Math.ceil(ms / 1000)}` }
}

/**
 * Whether the browser used HTTPS, which a proxy may have terminated. The headers need no trusted proxy, because a client
 * that forges them affects only its own cookie.
 */
function usesHttps({ header, secure }: IncomingRequest): boolean {
  if (secure) return true
  const origin = header('origin')
  if (origin !== null) return origin.startsWith('https:')

  // Each proxy appends to these lists, so the first entry describes the browser's connection.
  const forwarded = /^[^,]*\bproto="?(\w+)/i.exec(header('forwarded') ?? '')?.[1]
  return /^https\b/i.test(header('x-forwarded-proto') ?? forwarded ?? '')
}

/** The token of an `Authorization: Bearer` header. */
function parseBearerToken(header: string | null): string | undefined {
  return /^Bearer +(\S+)$/i.exec(header ?? '')?.[1]
}

/** The name or address in a `Host` header, in lower case, without port and brackets; undefined if it is invalid. */
function parseHostHeader(header: string | null): string | undefined {
  const match = /^(?:\[([0-9a-f:.]+)\]|([a-z0-9._-]+))(?::\d{1,5})?$/i.exec(header ?? '')
  if (match === null) return undefined
  const [, ipv6, name] = match
  if (ipv6 !== undefined) return isIP(ipv6) === 6 ? ipv6.toLowerCase() : undefined
  return name?.toLowerCase().replace(/\.$/, '')
}

/**
 * Whether a request for this host is meant for the dashboard. In a DNS rebinding attack, `evil.example` makes its own
 * name resolve to the dashboard's address, and the requests of its scripts carry that name. Therefore only known names
 * are allowed. IP addresses cannot be rebound, but a connection over loopback must name a loopback address.
 *
 * @param host from {@link parseHostHeader}
 * @param localAddress the server address that the client connected to; undefined if unknown
 */
function isAllowedHost(host: string, localAddress: string | undefined, allowed: ReadonlySet<string>): boolean {
  if (host === 'localhost' || host.endsWith('.localhost') || isLoopbackHost(host) || allowed.has(host)) return true
  if (isIP(host) !== 0) return localAddress === undefined || !isLoopbackHost(localAddress)
  return host === hostname().toLowerCase()
}

/**
 * Whether a page of another origin caused a request, other than by a link to the dashboard. Browsers report it in
 * `Sec-Fetch-Site` (Fetch Metadata) and `Origin`, which pages cannot change. Other clients send neither header.
 */
function isCrossOrigin({ method, host, header }: IncomingRequest): boolean {
  const site = header('sec-fetch-site')
  const own = site === null || site === 'same-origin' || site === 'none'
  if (!own && !isNavigation(method, header)) return true
  const origin = header('origin')
  return origin !== null && !originMatchesHost(origin, host)
}

/** Whether a request looks cross-origin only because its `Host` header has no port. */
function lacksPortOfOrigin({ host, header }: IncomingRequest): boolean {
  const origin = header('origin')
  if (origin === null || !URL.canParse(origin)) return false
  const { hostname: name, port } = new URL(origin)
  return port !== '' && name === host.toLowerCase() && (header('sec-fetch-site') ?? 'same-origin') === 'same-origin'
}

/** Whether the user followed a link or entered an address. */
function isNavigation(method: string, header: IncomingRequest['header']): boolean {
  return method === 'GET' && header('sec-fetch-mode') === 'navigate' && header('sec-fetch-dest') === 'document'
}

/** Ignores the scheme, because a proxy may terminate TLS. */
function originMatchesHost(origin: string, host: string): boolean {
  const url = URL.canParse(origin) ? new URL(origin) : undefined
  if (url === undefined || (url.protocol !== 'http:' && url.protocol !== 'https:')) return false
  const own = `${url.protocol}//${host}`
  return URL.canParse(own) && new URL(own).host === url.host
}
