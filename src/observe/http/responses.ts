import { isUtf8 } from 'node:buffer'
import type { Clock } from '../../base/clock.ts'
import { LogThrottle } from '../../base/log-throttle.ts'
import type { Logger } from '../../base/logger.ts'

const STATUS_BY_REFUSAL = {
  bad_request: 400,
  unauthorized: 401,
  forbidden: 403,
  foreign_origin: 403,
  unknown_host: 403,
  not_found: 404,
  method_not_allowed: 405,
  too_many_attempts: 429,
  too_many_viewers: 503,
}

/** The reason a request was rejected, as used in responses and metrics. */
export type HttpRefusal = keyof typeof STATUS_BY_REFUSAL

type ResponseHeaders = Readonly<Record<string, string>>

/** A JSON response that must not be cached. */
export function jsonResponse(data: unknown, status = 200, headers: ResponseHeaders = {}): Response {
  return Response.json(data, { status, headers: { 'cache-control': 'no-store', ...headers } })
}

/** Creates a JSON error response of the form `{ error: { code, message } }`. */
export function errorResponse(status: number, code: string, message: string, headers = {}): Response {
  return jsonResponse({ error: { code, message } }, status, headers)
}

export function rejectionResponse(code: HttpRefusal, message: string, headers: ResponseHeaders = {}): Response {
  return errorResponse(STATUS_BY_REFUSAL[code], code, message, headers)
}

/**
 * Allows only the page's own scripts and styles, and requests to this server. `require-trusted-types-for` keeps scripts
 * from turning text from the cluster into HTML.
 */
const CONTENT_SECURITY_POLICY = [
  "default-src 'none'",
  "script-src 'self'",
  "style-src 'self'",
  "img-src 'self' data:",
  "font-src 'self'",
  "connect-src 'self'",
  "manifest-src 'self'",
  "base-uri 'none'",
  "form-action 'self'",
  "frame-ancestors 'none'",
  "require-trusted-types-for 'script'",
].join('; ')

const SECURITY_HEADERS: ResponseHeaders = {
  'content-security-policy': CONTENT_SECURITY_POLICY,
  'cross-origin-opener-policy': 'same-origin',
  'cross-origin-resource-policy': 'same-origin',
  'referrer-policy': 'no-referrer',
  'x-content-type-options': 'nosniff',
  'x-frame-options': 'DENY',
}

/** Adds the security headers that a response does not set itself. */
export function addSecurityHeaders(response: Response): Response {
  for (const [name, value] of Object.entries(SECURITY_HEADERS)) {
    if (!response.headers.has(name)) response.headers.set(name, value)
  }
  return response
}

/** The minimum interval between log lines about the same kind of rejection. */
const LOG_INTERVAL_MS = 60_000

/** Counts rejected requests, and logs each kind at most once a minute. */
export class RejectionCounter {
  readonly counts = new Map<HttpRefusal, number>()
  readonly #clock: Clock
  readonly #logger: Logger
  readonly #logThrottle = new LogThrottle()

  constructor(clock: Clock, logger: Logger) {
    this.#clock = clock
    this.#logger = logger
  }

  /** Counts a refusal without logging it. */
  count(kind: HttpRefusal): number {
    const count = (this.counts.get(kind) ?? 0) + 1
    this.counts.set(kind, count)
    return count
  }

  /** @param detail what was wrong with the request, for the log. May contain untrusted text. */
  add(kind: HttpRefusal, address: string, detail: string): void {
    const count = this.count(kind)
    if (!this.#logThrottle.every(LOG_INTERVAL_MS, this.#clock.now(), kind)) return
    const text = JSON.stringify(detail.slice(0, 200))
    this.#logger.warn(
      { address, refusal: kind, count },
      `dashboard: refused a request from ${address} (${kind}): ${text}`,
    )
  }
}

/** A redirect to a relative address, which keeps the fragment of the request's address. */
export function redirect(location: string, headers: ResponseHeaders = {}): Response {
  return new Response(null, { status: 303, headers: { location, 'cache-control': 'no-store', ...headers } })
}

const MAX_BODY_BYTES = 16 * 1024

/** Reads the request body as a string. Returns an error response if it has another type, is too long, or is not UTF-8. */
export async function readBody(request: Request, type: string): Promise<string | Response> {
  if (request.headers.get('content-type')?.split(';')[0]?.trim().toLowerCase() !== type) {
    return errorResponse(415, 'unsupported_type', `expected ${type}`)
  }
  const invalid = (): Response => errorResponse(413, 'too_long', 'expected less than 16 KiB of UTF-8')
  if (Number(request.headers.get('content-length') ?? 0) > MAX_BODY_BYTES) return invalid()

  let body = Buffer.alloc(0)
  for await (const chunk of request.body ?? []) {
    if (body.length + chunk.byteLength > MAX_BODY_BYTES) return invalid()
    body = Buffer.concat([body, chunk])
  }
  return isUtf8(body) ? new TextDecoder().decode(body) : invalid()
}

/**
 * Extracts the path below `prefix` from a request target, such as `/api/nodes`. Returns undefined if it cannot be a
 * path of the dashboard.
 *
 * No path of the dashboard contains escapes, empty segments or segments that start with a dot. Rejecting them blocks
 * path tricks: `..`, `%2e%2e`, `%2f`, `%5c`, `%00`, `%252e`, `\`, `//host`, and the absolute form used for proxies.
 */
export function parsePath(target: string, prefix = ''): string | undefined {
  const query = target.indexOf('?')
  const path = query === -1 ? target : target.slice(0, query)
  if (path.length > 1024 || !path.startsWith(prefix)) return undefined
  const rest = path.slice(prefix.length)
  return rest === '' || /^\/$|^(\/[\w~-][\w.~-]*)+\/?$/.test(rest) ? rest : undefined
}

export function parseQuery(target: string): URLSearchParams {
  const query = target.indexOf('?')
  return new URLSearchParams(query === -1 ? '' : target.slice(query + 1))
}
