import { once } from 'node:events'
import { createServer, type IncomingMessage, type RequestListener, type ServerResponse } from 'node:http'
import type { AddressInfo, Socket } from 'node:net'
import { getRequestListener } from '@hono/node-server'
import { TsunagiError } from '../../base/errors.ts'
import { isLoopbackHost } from '../../base/node-name.ts'
import { wallClock } from '../../base/timers.ts'
import { internalsOf } from '../../node/internals.ts'
import type { ObservedNode } from '../report/observed-node.ts'
import type { Observatory } from '../schema/observatory.ts'
import { AccessGate } from './access-gate.ts'
import { Credentials, GuessThrottle } from './credentials.ts'
import { DashboardApp, type NodeBindings } from './dashboard-app.ts'
import type { ResolvedDashboardOptions, ResolvedMountOptions } from './dashboard-options.ts'
import { Feed, Viewers } from './feed.ts'
import { Metrics } from './metrics.ts'
import { type Asset, loadPage } from './page.ts'
import { addSecurityHeaders, RejectionCounter, rejectionResponse } from './responses.ts'

/** A dashboard mounted in an existing server. */
export interface MountedDashboard extends AsyncDisposable {
  /** For `node:http`, Express, Connect, and Fastify's raw requests. */
  readonly handler: (request: IncomingMessage, response: ServerResponse) => void
  /**
   * For Hono: `app.all('/cluster/*', (c) => dashboard.fetch(c.req.raw, c.env))`. `bindings` is the `{ incoming,
   * outgoing }` object that `@hono/node-server` puts in `c.env`. The dashboard needs it to get the client's address and
   * to disconnect clients that stop reading.
   */
  readonly fetch: (request: Request, bindings?: unknown) => Promise<Response>
  /** Closes all streams and rejects new ones. Called when the node closes. Idempotent. */
  close(): Promise<void>
}

/** A dashboard with its own server. */
export interface Dashboard extends AsyncDisposable {
  /** The address for a browser on this machine, without the token: `http://127.0.0.1:4040/`. */
  readonly url: string
  readonly address: { readonly host: string; readonly port: number }
  /** Called when the node closes. Idempotent. */
  close(): Promise<void>
}

/** Replaceable parts, for tests. */
export interface DashboardInternals {
  readonly page?: () => Promise<ReadonlyMap<string, Asset> | undefined>
  readonly server?: Partial<typeof LIMITS>
  readonly wallClock?: () => number
}

/** Creates a dashboard for an existing server. Closing the dashboard also closes the observatory. */
export function attachDashboard(
  node: ObservedNode,
  observatory: Observatory,
  options: ResolvedMountOptions,
  internals: DashboardInternals = {},
): MountedDashboard {
  const parts = assemble(node, observatory, options, internals)
  const close = closeWithNode(node, parts.close)
  return { ...parts, close, [Symbol.asyncDispose]: close }
}

/**
 * Starts a standalone dashboard server. Closing the dashboard also closes the observatory.
 *
 * @throws TsunagiError `ERR_LISTEN` if the port is in use
 */
export async function serveDashboard(
  node: ObservedNode,
  observatory: Observatory,
  options: ResolvedDashboardOptions,
  internals: DashboardInternals = {},
): Promise<Dashboard> {
  // Always allow the host name that the server is bound to.
  const allowedHosts = new Set([...options.allowedHosts, options.host.toLowerCase()])
  const parts = assemble(node, observatory, { ...options, path: '', allowedHosts }, internals)
  try {
    const server = await listen(options, parts.handler, internals.server)
    const close = closeWithNode(node, async () => {
      await parts.close()
      await server.close()
    })
    warnAboutMissingTls(node, server.address)
    return { ...server, close, [Symbol.asyncDispose]: close }
  } catch (error) {
    await parts.close()
    throw error
  }
}

function warnAboutMissingTls(node: ObservedNode, { host, port }: Dashboard['address']): void {
  if (isLoopbackHost(host)) return
  const text = `the dashboard listens on ${host} port ${port} without TLS: anyone who can read the traffic can read its token. Put a TLS proxy in front of it, or use it only in a trusted network`
  internalsOf(node).logger.warn({ host, port }, text)
}

/** Returns an idempotent `close`, which also runs first when the node closes. */
function closeWithNode(node: ObservedNode, close: () => Promise<void>): () => Promise<void> {
  let closed: Promise<void> | undefined
  const closeOnce = (): Promise<void> => {
    unregister()
    closed ??= close()
    return closed
  }
  const unregister = internalsOf(node).closeFirst(closeOnce)
  return closeOnce
}

function assemble(
  node: ObservedNode,
  observatory: Observatory,
  options: ResolvedMountOptions,
  internals: DashboardInternals,
): Omit<MountedDashboard, typeof Symbol.asyncDispose> {
  const { clock, logger } = internalsOf(node)
  const { processMetrics, readyNodes, token } = options
  const refusals = new RejectionCounter(clock, logger)
  const viewers = new Viewers(options.viewers, clock, logger)
  const isOpen = options.open.has('metrics')
  const metrics = new Metrics({ isOpen, node, observatory, processMetrics, readyNodes, refusals, viewers })
  const guesses = new GuessThrottle(clock, logger)
  const credentials =
    token === undefined ? undefined : new Credentials(token, internals.wallClock ?? wallClock, guesses)
  let page: ReturnType<typeof loadPage> | undefined

  const app = new DashboardApp({
    node,
    observatory,
    options,
    gate: new AccessGate(options, credentials, refusals, { clock, logger }),
    refusals,
    viewers,
    feed: new Feed(observatory, viewers),
    logger,
    page: internals.page ?? (() => (page ??= loadPage())),
    metrics: () => metrics.answer(),
  })

  const respond: Parameters<typeof getRequestListener>[0] = async (request, bindings) => {
    const response = await app.fetch(request, bindings as NodeBindings)
    // The session's cookie would replace the cookies that the application's middleware has set.
    const earlier = response.headers.has('set-cookie') ? bindings.outgoing.getHeader('set-cookie') : undefined
    for (const cookie of [earlier ?? []].flat()) response.headers.append('set-cookie', String(cookie))
    return response
  }
  const listener = getRequestListener(respond, {
    // A library must not replace the application's global Request and Response.
    overrideGlobalObjects: false,
    // Called if the request cannot be converted to a Request, for example without a host.
    errorHandler: () => addSecurityHeaders(rejectionResponse('bad_request', 'invalid request')),
  })

  return {
    handler: (request, response) => void listener(request, response),
    fetch: (request, bindings) => app.fetch(request, (bindings ?? {}) as NodeBindings),
    close: async () => {
      viewers.close()
      metrics.close()
      await observatory.close()
    },
  }
}

/** Limits on clients; times in milliseconds. */
const LIMITS = {
  /** The time allowed for receiving a request's headers, measured from the start of the connection. */
  headersTimeout: 10_000,
  /** The time allowed for receiving the whole request. */
  requestTimeout: 20_000,
  /** The time allowed between two requests on a connection. */
  keepAliveTimeout: 10_000,
  /** The time allowed without traffic in either direction. Must be longer than the streams' heartbeat interval. */
  idleTimeout: 60_000,
  /** How often the timeouts above are checked. */
  connectionsCheckingInterval: 5_000,
  /** The number of connections allowed in addition to the viewers' streams. */
  visitors: 128,
}

/** Starts an HTTP server. Its `close` also closes all connections. @throws TsunagiError `ERR_LISTEN` */
export async function listen(
  { host, port, viewers }: Pick<ResolvedDashboardOptions, 'host' | 'port' | 'viewers'>,
  listener: RequestListener,
  limits: Partial<typeof LIMITS> = {},
): Promise<Omit<Dashboard, typeof Symbol.asyncDispose>> {
  const { idleTimeout, visitors, ...timeouts } = { ...LIMITS, ...limits }
  const server = createServer({ ...timeouts, maxHeaderSize: 16 * 1024, requireHostHeader: true }, listener)
  server.timeout = idleTimeout
  server.maxConnections = viewers + visitors
  server.maxHeadersCount = 100

  const sockets = new Set<Socket>()
  server.on('connection', (socket) => {
    sockets.add(socket)
    socket.on('close', () => sockets.delete(socket))
  })

  try {
    server.listen({ host, port, exclusive: true })
    await once(server, 'listening')
  } catch (cause) {
    const { code, message } = cause as NodeJS.ErrnoException
    const reason = code === 'EADDRINUSE' ? 'the port is in use (port 0 selects a free one)' : message
    throw new TsunagiError('ERR_LISTEN', `the dashboard cannot listen on ${host} port ${port}: ${reason}`, { cause })
  }

  const bound = server.address() as AddressInfo
  const name = bound.address === '0.0.0.0' ? '127.0.0.1' : bound.address === '::' ? '::1' : bound.address
  return {
    address: { host: bound.address, port: bound.port },
    url: `http://${name.includes(':') ? `[${name}]` : name}:${bound.port}/`,
    async close() {
      const closed = once(server, 'close')
      server.close()
      for (const socket of sockets) socket.destroy()
      await closed
    },
  }
}
