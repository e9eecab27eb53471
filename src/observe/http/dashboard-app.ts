import type { IncomingMessage, ServerResponse } from 'node:http'
import { basename } from 'node:path/posix'
import { type Context, Hono } from 'hono'
import { OptionError, TsunagiError } from '../../base/errors.ts'
import type { Logger } from '../../base/logger.ts'
import { parseBooleanFlag } from '../../base/options.ts'
import { publicReason } from '../../node/readiness.ts'
import type { ObservedNode } from '../report/observed-node.ts'
import type { Action, Observatory, PageQuery } from '../schema/observatory.ts'
import type { SectionName } from '../schema/view.ts'
import { SECTIONS } from '../sections/sections.ts'
import type { AccessGate, IncomingRequest } from './access-gate.ts'
import type { OpenEndpoint, ResolvedMountOptions } from './dashboard-options.ts'
import { type Feed, type FeedConnection, openTail, STREAM_HEADERS, type Viewers } from './feed.ts'
import { type Asset, serveAsset } from './page.ts'
import {
  addSecurityHeaders,
  errorResponse,
  type HttpRefusal,
  jsonResponse,
  parsePath,
  parseQuery,
  type RejectionCounter,
  readBody,
  redirect,
  rejectionResponse,
} from './responses.ts'

/** The Node.js objects behind a request, as `@hono/node-server` provides them. */
export interface NodeBindings {
  readonly incoming?: IncomingMessage & { readonly originalUrl?: string }
  readonly outgoing?: ServerResponse
}

export interface DashboardParts {
  readonly node: ObservedNode
  readonly observatory: Observatory
  readonly options: ResolvedMountOptions
  readonly gate: AccessGate
  readonly refusals: RejectionCounter
  readonly viewers: Viewers
  readonly feed: Feed
  readonly logger: Logger
  readonly page: () => Promise<ReadonlyMap<string, Asset> | undefined>
  readonly metrics: () => Promise<Response>
}

interface Env {
  readonly Bindings: { readonly visit: IncomingRequest; readonly connection: FeedConnection }
}

const ALLOWED_METHODS = ['GET', 'HEAD', 'POST']

/** Handles all requests of a dashboard, as a `fetch` handler that works in any server. */
export class DashboardApp {
  readonly #parts: DashboardParts
  readonly #routes: Hono<Env>

  constructor(parts: DashboardParts) {
    this.#parts = parts
    this.#routes = this.#makeRoutes()
  }

  /**
   * Handles a request and never rejects. `bindings` provides the client's address, and the original URL if the host
   * application has rewritten it.
   */
  async fetch(request: Request, bindings: NodeBindings = {}): Promise<Response> {
    try {
      return addSecurityHeaders(await this.#handle(request, bindings))
    } catch (error) {
      const { logger } = this.#parts
      logger.error({ err: error }, `dashboard: a request failed: ${(error as Error).message}`)
      return addSecurityHeaders(errorResponse(500, 'internal', 'internal error; see the node log'))
    }
  }

  async #handle(request: Request, bindings: NodeBindings): Promise<Response> {
    const { gate, options } = this.#parts
    const { incoming, outgoing } = bindings
    const url = new URL(request.url)
    const target = incoming?.originalUrl ?? incoming?.url ?? url.pathname + url.search
    const address = incoming?.socket.remoteAddress ?? 'unknown'
    const connection = { address, cut: outgoing === undefined ? undefined : () => void outgoing.destroy() }

    if (!ALLOWED_METHODS.includes(request.method)) return this.#rejectMethod(ALLOWED_METHODS)

    const path = parsePath(target, options.path)
    if (path === undefined) return this.#reject('bad_request', 'invalid path')

    const open = [...options.open].find((name) => path === `/${name}`)
    if (open !== undefined && request.method !== 'POST') return await this.#probe(open, target)

    const visit: IncomingRequest = {
      method: request.method,
      path: path === '' ? '/' : path,
      query: parseQuery(target),
      header: (name) => request.headers.get(name),
      host: request.headers.get('host') ?? url.host,
      secure: url.protocol === 'https:',
      address,
      localAddress: incoming?.socket.localAddress,
    }

    // Redirects are relative, as are the URLs in the page, because a proxy may serve the dashboard under any path.
    if (path === '' && options.path !== '') return redirect(`${basename(options.path)}/${url.search}`)

    // A reload after a failed login sends a GET request to the form's URL, and so do the login pages' scripts.
    if (path === '/login' && request.method !== 'POST') return redirect('./')

    // The login request needs no credentials, because its body contains the token.
    const isLogin = visit.method === 'POST' && path === '/login'
    const serve = () => this.#routes.fetch(request, { visit, connection })
    return await (isLogin ? (gate.checkOrigin(visit) ?? serve()) : gate.guard(visit, serve))
  }

  #probe(name: OpenEndpoint, target: string): Response | Promise<Response> {
    const { gate, metrics, node, options } = this.#parts
    if (name === 'metrics') return metrics()
    // The liveness probe always succeeds: restarting a node that waits for other nodes would not help.
    if (name === 'alive') return jsonResponse({ alive: true })
    const needsToken = gate.hasToken && !options.open.has('ready')
    return ready(node, options.readyNodes, parseQuery(target), needsToken)
  }

  #makeRoutes(): Hono<Env> {
    const { observatory } = this.#parts
    // Routes match the path that the gate has checked, not one that Hono parses again.
    const routes = new Hono<Env>({ getPath: (_request, options) => options?.env?.visit.path ?? '' })
    routes.get('/alive', ({ req }) => this.#probe('alive', req.url))
    routes.get('/ready', ({ req }) => this.#probe('ready', req.url))
    routes.get('/metrics', ({ req }) => this.#probe('metrics', req.url))
    routes.get('/api/events', (c) => this.#events(c))
    routes.get('/api/tail', (c) => this.#tail(c))
    routes.get('/api/page', (c) => this.#page(c))
    for (const section of SECTIONS) routes.get(`/api/${section}`, () => jsonResponse(observatory.section(section)))
    routes.post('/api/actions', (c) => this.#act(c))
    routes.post('/login', (c) => this.#login(c))
    // The page renews its session here, because a cookie that is set under /api is sent only to /api.
    routes.get('/session', () => jsonResponse({}))
    routes.get('*', (c) => this.#asset(c))
    routes.all('*', () => this.#reject('not_found', 'nothing accepts POST requests at this path'))

    routes.onError((error) => {
      if (error instanceof TsunagiError) return toErrorResponse(error)
      throw error
    })

    return routes
  }

  #events({ env, req }: Context<Env>): Response {
    // For HEAD, Hono would call the GET handler and leave the stream open.
    if (req.method === 'HEAD') return this.#rejectMethod(['GET'])

    const { query } = env.visit
    const wanted = query.get('sections')?.split(',')
    const sections = wanted === undefined ? SECTIONS : SECTIONS.filter((section) => wanted.includes(section))
    const known = req.header('last-event-id') ?? query.get('since') ?? '0'
    if (sections.length === 0 || !/^\d{1,16}$/.test(known)) {
      return this.#reject(
        'bad_request',
        `expected sections to be any of ${SECTIONS.join(', ')}, and since to be an event ID`,
      )
    }

    return this.#stream(this.#parts.feed.open(env.connection, new Set<SectionName>(sections), Number(known)))
  }

  #tail({ env, req }: Context<Env>): Response {
    if (req.method === 'HEAD') return this.#rejectMethod(['GET'])
    const { observatory, options, viewers } = this.#parts
    const pubsub = env.visit.query.get('pubsub')
    const topic = env.visit.query.get('topic')
    if (pubsub === null || topic === null) return this.#reject('bad_request', 'expected ?pubsub=…&topic=…')
    if (!options.tail) return this.#reject('forbidden', 'tails are disabled; see the tail option')
    return this.#stream(openTail(observatory, viewers, env.connection, { pubsub, topic }))
  }

  #stream(stream: { readonly body: ReadableStream<Uint8Array> } | undefined): Response {
    if (stream !== undefined) return new Response(stream.body, { headers: STREAM_HEADERS })
    return this.#reject('too_many_viewers', 'too many viewers; try again later', { 'retry-after': '30' })
  }

  async #page({ env }: Context<Env>): Promise<Response> {
    const query: Record<string, string | number> = Object.fromEntries(env.visit.query)
    if (query.limit !== undefined) query.limit = Number(query.limit)
    // The observatory validates the query.
    return jsonResponse(await this.#parts.observatory.page(query as unknown as PageQuery))
  }

  async #act({ env, req }: Context<Env>): Promise<Response> {
    const { logger, observatory, options } = this.#parts
    if (!options.actions) return this.#reject('forbidden', 'actions are disabled; see the actions option')

    const text = await readBody(req.raw, 'application/json')
    if (typeof text !== 'string') return text

    const action = parseJsonObject(text)
    if (action === undefined) return this.#reject('bad_request', 'expected an action as a JSON object')

    const { address } = env.connection
    logger.info(
      { address, action },
      `dashboard: a viewer at ${address} requests ${JSON.stringify(action).slice(0, 200)}`,
    )

    return jsonResponse(await observatory.act(action as unknown as Action, `a viewer at ${address}`))
  }

  /** Handles the login form. */
  async #login({ env, req }: Context<Env>): Promise<Response> {
    const { gate } = this.#parts
    if (!gate.hasToken) return this.#reject('not_found', 'this dashboard has no token')
    const text = await readBody(req.raw, 'application/x-www-form-urlencoded')
    return typeof text === 'string' ? gate.logIn(env.visit, new URLSearchParams(text).get('token') ?? '') : text
  }

  async #asset({ env, req }: Context<Env>): Promise<Response> {
    const page = await this.#parts.page()
    if (page === undefined) {
      const text = 'the page is missing: run npm run build. /api, /metrics, /alive and /ready work without it'
      return errorResponse(503, 'no_page', text)
    }
    const { path } = env.visit
    const asset = page.get(path === '/' ? '/index.html' : path)
    if (asset === undefined) return this.#reject('not_found', 'not found')
    return serveAsset(asset, req.header('accept-encoding'))
  }

  #rejectMethod(allowed: readonly string[]): Response {
    const allow = allowed.join(', ')
    return this.#reject('method_not_allowed', `allowed methods: ${allow}`, { allow })
  }

  #reject(kind: HttpRefusal, message: string, headers = {}): Response {
    this.#parts.refusals.count(kind)
    return rejectionResponse(kind, message, headers)
  }
}

function parseJsonObject(text: string): object | undefined {
  try {
    const value: unknown = JSON.parse(text)
    return typeof value === 'object' && value !== null && !Array.isArray(value) ? value : undefined
  } catch {
    return undefined
  }
}

/** Converts an observatory error to an HTTP response. */
function toErrorResponse(error: TsunagiError): Response {
  const statuses: Readonly<Record<string, number>> = {
    ERR_CLOSED: 503,
    ERR_LIMIT: 503,
    ERR_NOT_FOUND: 404,
    ERR_OBSERVE_REFUSED: 403,
    ERR_TIMEOUT: 504,
    ERR_UNSUPPORTED: 403,
  }
  const status = error instanceof OptionError ? 400 : (statuses[error.code] ?? 502)
  return errorResponse(status, error.code, error.message)
}

/** The readiness probe: 503 while `node.isReady()` is false. `?quorum=true` includes stores with `members`. */
function ready(node: ObservedNode, needed: number, query: URLSearchParams, needsToken: boolean): Response {
  const nodes = { connected: node.closed ? 0 : node.nodes().length, needed }
  const given = query.get('quorum')
  const quorum = given !== null && parseBooleanFlag(given) !== false

  const reason = node.unreadyReason({ nodes: needed, quorum })
  return reason === undefined
    ? jsonResponse({ ready: true, nodes })
    : jsonResponse({ ready: false, reason: needsToken ? reason : publicReason(reason), nodes }, 503)
}
