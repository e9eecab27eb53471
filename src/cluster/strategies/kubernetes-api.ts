import { readFile } from 'node:fs/promises'
import type { IncomingMessage } from 'node:http'
import { type RequestOptions, request } from 'node:https'
import { join } from 'node:path'
import { addAbortSignal } from 'node:stream'
import { Backoff } from '../../base/backoff.ts'
import type { Clock } from '../../base/clock.ts'
import { errorMessage, TsunagiError } from '../../base/errors.ts'
import { loadOptional } from '../../base/optional-package.ts'
import { separatePemBlocks } from '../../base/pem.ts'
import { redactFileError } from '../../base/secret-file.ts'
import { wallClock } from '../../base/timers.ts'
import { abortable, pause, withTimeout } from '../../base/wait.ts'
import type { StrategyContext } from '../strategy.ts'

/**
 * The API server rejected a request. `status` is the HTTP status, and `retryAfter` is how long the server asks clients
 * to back off, in ms.
 */
export class ApiError extends TsunagiError {
  readonly status: number
  readonly retryAfter: number | undefined

  constructor(status: number, message: string, retryAfter?: number) {
    super('ERR_DISCOVERY', message)
    this.status = status
    this.retryAfter = retryAfter
  }
}

/**
 * Backoff state for an overloaded server: the clock time at which to retry, and the last rejection. It persists across
 * watches.
 */
export interface OverloadState {
  until: number
  refusal: ApiError | undefined
}

function discoveryError(message: string, cause?: unknown): TsunagiError {
  return new TsunagiError('ERR_DISCOVERY', message, { cause })
}

/** Builds the path of a request from the default namespace. */
type RequestPath = (namespace: string) => string

/** Timeout for a list request, or for a watch to start. */
const REQUEST_TIMEOUT_MS = 30_000
/**
 * Maximum time that a request waits for an overloaded server. If the server asks for a longer delay, the request fails
 * and the next lookup retries.
 */
const MAX_OVERLOAD_WAIT_MS = 3000
const MAX_RETRY_AFTER_MS = 10 * 60 * 1000
/** Enough for ten thousand pods with a long change history each. */
const MAX_LIST_BYTES = 256 * 1024 * 1024
/** Limit for a single watch event. etcd stores objects of at most 1.5 MiB. */
const MAX_LINE_CHARACTERS = 8 * 1024 * 1024
const MAX_REASON_BYTES = 64 * 1024

/** A minimal Kubernetes API client for node discovery. Each request uses its own connection. */
export class KubernetesApi {
  readonly #source: AccessSource
  readonly #clock: Clock
  readonly #overload: OverloadState

  constructor(source: AccessSource, clock: Clock, overload: OverloadState) {
    this.#source = source
    this.#clock = clock
    this.#overload = overload
  }

  /** @throws ApiError, TsunagiError, or the signal's reason */
  async get(path: RequestPath, signal: AbortSignal): Promise<unknown> {
    return await this.#withTimeout(signal, async (limit) => {
      const response = await this.#request(path, limit)
      return parseJson(await readResponse(addAbortSignal(limit, response)))
    })
  }

  /**
   * Yields one JSON value per line until the response ends or the connection breaks. Closes the connection after
   * `maxDurationMs`, in case the server has disappeared without closing it.
   *
   * @throws the same errors as {@link get}
   */
  async *follow(path: RequestPath, maxDurationMs: number, signal: AbortSignal): AsyncGenerator<unknown> {
    const response = await this.#withTimeout(signal, (limit) => this.#request(path, limit))
    signal.throwIfAborted()
    addAbortSignal(signal, response)
    const timer = this.#clock.after(maxDurationMs, () => response.destroy())

    try {
      for await (const line of readLines(response)) yield parseJson(line)
    } catch (error) {
      signal.throwIfAborted()
      // Broken watch connections are routine. If there is a real problem, the next request reports it.
      if (error instanceof TsunagiError) throw error
    } finally {
      timer.cancel()
      response.destroy()
    }
  }

  async #withTimeout<T>(signal: AbortSignal, work: (limit: AbortSignal) => Promise<T>): Promise<T> {
    const limits = { timeout: REQUEST_TIMEOUT_MS, clock: this.#clock, signal }
    return await withTimeout(limits, 'the API server did not answer', work)
  }

  /** Sends a request. Like the official clients, it honors `Retry-After` from an overloaded server and retries. */
  async #request(path: RequestPath, limit: AbortSignal): Promise<IncomingMessage> {
    const overload = this.#overload
    const giveUpAt = this.#clock.now() + MAX_OVERLOAD_WAIT_MS

    for (;;) {
      if (overload.refusal !== undefined && overload.until > giveUpAt) throw overload.refusal
      const wait = overload.until - this.#clock.now()
      if (wait > 0) await pause(wait, this.#clock, limit, { keepAlive: true })
      try {
        return await this.#requestOnce(path, limit)
      } catch (error) {
        if (!(error instanceof ApiError) || error.retryAfter === undefined) throw error
        overload.refusal = error
        overload.until = this.#clock.now() + error.retryAfter
      }
    }
  }

  /** Sends a request, and retries once after a 401 if the token has been rotated. */
  async #requestOnce(path: RequestPath, limit: AbortSignal): Promise<IncomingMessage> {
    const access = await abortable(this.#source(), limit)
    const response = await send(access, path, limit)
    if (response.statusCode !== 401) return await checkStatus(response, limit)
    const renewed = await abortable(this.#source(), limit)
    if (authorization(renewed) === authorization(access)) return await checkStatus(response, limit)
    response.destroy()
    return await checkStatus(await send(renewed, path, limit), limit)
  }
}

function authorization({ options }: ApiAccess): unknown {
  return (options.headers as Record<string, unknown> | undefined)?.authorization
}

/** Resolves as soon as the response headers arrive. */
async function send(
  { options, namespace }: ApiAccess,
  path: RequestPath,
  limit: AbortSignal,
): Promise<IncomingMessage> {
  limit.throwIfAborted()
  const headers = { accept: 'application/json', 'user-agent': 'tsunagi', ...(options.headers as object) }
  // Without an agent, the connection closes after the response.
  const overrides = { headers, path: `${options.path ?? ''}${path(namespace)}`, signal: limit }

  try {
    return await new Promise((resolve, reject) => {
      const outgoing = request({ agent: false, ...options, ...overrides }, resolve)
      // Errors during the response are also emitted on the response, which reports them.
      outgoing.on('error', reject)
      outgoing.end()
    })
  } catch (cause) {
    limit.throwIfAborted()
    throw discoveryError(`${options.host}:${options.port}: ${errorMessage(cause)}`, cause)
  }
}

async function checkStatus(response: IncomingMessage, limit: AbortSignal): Promise<IncomingMessage> {
  const { statusCode = 0, statusMessage = '' } = response
  if (statusCode === 200) return response
  const body = await readBody(addAbortSignal(limit, response), MAX_REASON_BYTES).catch(() => '')
  limit.throwIfAborted()
  const text = `the API server answered ${statusCode} ${statusMessage}${parseStatusMessage(body)}`
  const isOverload = statusCode === 429 || statusCode >= 500
  throw new ApiError(statusCode, text, isOverload ? retryAfter(response.headers['retry-after']) : undefined)
}

/** Converts a `Retry-After` header (seconds or a date) to a delay in ms. The lower bound prevents a busy loop. */
function retryAfter(header: string | undefined): number | undefined {
  if (header === undefined) return undefined
  const wait = /^\d+$/.test(header) ? Number(header) * 1000 : Date.parse(header) - wallClock()
  return Number.isNaN(wait) ? undefined : Math.min(Math.max(wait, 500), MAX_RETRY_AFTER_MS)
}

/** Returns the message of a `Status` object, such as which user lacks which permission. */
function parseStatusMessage(body: string): string {
  try {
    const { message } = JSON.parse(body) as { message?: unknown }
    return typeof message === 'string' && message !== '' ? `: ${message.slice(0, 1000)}` : ''
  } catch {
    return ''
  }
}

async function readResponse(response: IncomingMessage): Promise<string> {
  try {
    return await readBody(response, MAX_LIST_BYTES)
  } catch (cause) {
    if (cause instanceof TsunagiError) throw cause
    throw discoveryError('the API server closed the connection during its reply', cause)
  }
}

async function readBody(response: IncomingMessage, max: number): Promise<string> {
  const parts: Buffer[] = []
  let size = 0
  for await (const part of response as AsyncIterable<Buffer>) {
    size += part.length
    if (size > max) throw new TsunagiError('ERR_LIMIT', `the reply of the API server has more than ${max} bytes`)
    parts.push(part)
  }
  return Buffer.concat(parts).toString('utf8')
}

async function* readLines(response: IncomingMessage): AsyncGenerator<string> {
  response.setEncoding('utf8')
  let rest: string[] = []
  let length = 0
  for await (const chunk of response as AsyncIterable<string>) {
    const lines = chunk.split('\n')
    const last = lines.pop() as string

    for (const line of lines) {
      const whole = rest.join('') + line
      rest = []
      length = 0
      if (whole !== '') yield whole
    }
    rest.push(last)
    length += last.length

    if (length > MAX_LINE_CHARACTERS) {
      const text = `the API server sent an object of more than ${MAX_LINE_CHARACTERS} characters`
      throw new TsunagiError('ERR_LIMIT', text)
    }
  }
}

function parseJson(text: string): unknown {
  try {
    return JSON.parse(text)
  } catch (cause) {
    throw discoveryError('the API server sent invalid JSON', cause)
  }
}

/** The Kubernetes objects to list and watch. */
export interface KubernetesResource<T> {
  /** Builds the path for list and watch requests. */
  readonly path: RequestPath
  /** Selects objects by their labels. */
  readonly selector: string
  /** Extracts the needed fields from an object. */
  readonly read: (object: KubeObject) => T
}

/** A watch that lasts at least this long resets the reconnect backoff. */
const STABLE_WATCH_MS = 5000
/**
 * Minimum server-side timeout for a watch. The actual timeout is randomized up to twice this, so that nodes don't all
 * reconnect together. An idle watch sends no data, so a dead connection goes unnoticed until the timeout.
 */
const MIN_WATCH_SECONDS = 30
/** Extra time allowed for the server to close a watch before the client does. */
const WATCH_GRACE_MS = 5000
const PAGE_SIZE = 500
/** Guards against endless pagination. The limit is far above any real cluster's needs. */
const MAX_PAGES = 1000

/**
 * Yields all objects immediately and again after each change, using "list, then watch" like the official clients. The
 * list is served from the server's cache. The watch resumes from the list's resource version, uses bookmarks, and is
 * restarted whenever it closes. If the resource version has expired (410 Gone), the objects are listed again, bypassing
 * the cache. Throws if a request fails.
 *
 * Source: "Efficient detection of changes" in the Kubernetes API concepts, and the reflector of client-go.
 */
export async function* followObjects<T>(
  api: KubernetesApi,
  resource: KubernetesResource<T>,
  { signal, clock }: StrategyContext,
): AsyncGenerator<ReadonlyMap<string, T>> {
  const backoff = new Backoff({ min: 500, max: 30_000 })
  let from: 'cache' | 'pages' = 'cache'
  for (;;) {
    const { objects, version } = await list(api, resource, from, signal)
    yield objects

    let at: string | undefined = version
    while (at !== undefined) {
      const startedAt = clock.now()
      at = yield* watch(api, resource, objects, at, signal)
      if (clock.now() - startedAt >= STABLE_WATCH_MS) backoff.reset()
      await pause(backoff.next(), clock, signal)
    }

    from = 'pages'
  }
}

interface ListResult<T> {
  readonly objects: Map<string, T>
  readonly version: string
}

async function list<T>(
  api: KubernetesApi,
  resource: KubernetesResource<T>,
  from: 'cache' | 'pages' | 'whole',
  signal: AbortSignal,
): Promise<ListResult<T>> {
  const { path, selector, read } = resource
  const objects = new Map<string, T>()
  let next: string | undefined
  for (let page = 0; page < MAX_PAGES; page++) {
    const query = new URLSearchParams({ labelSelector: selector })
    if (from === 'cache') query.set('resourceVersion', '0')
    if (from === 'pages') query.set('limit', `${PAGE_SIZE}`)
    if (next !== undefined) query.set('continue', next)

    let answer: unknown
    try {
      answer = await api.get((namespace) => `${path(namespace)}?${query}`, signal)
    } catch (error) {
      // A 410 on a later page means that the continue token has expired, so list again without pagination.
      if (next === undefined || !(error instanceof ApiError) || error.status !== 410) throw error
      return await list(api, resource, 'whole', signal)
    }

    const { metadata, items } = fields(answer)
    const { resourceVersion: version, continue: more } = fields(metadata)
    if (!Array.isArray(items) || typeof version !== 'string') {
      throw discoveryError('the API server did not return a list')
    }

    for (const item of items) {
      const key = objectKey(item)
      if (key !== undefined) objects.set(key, read(item as KubeObject))
    }

    if (typeof more !== 'string' || more === '') return { objects, version }
    next = more
  }
  throw new TsunagiError('ERR_LIMIT', `the API server lists more than ${MAX_PAGES} pages`)
}

/** Runs one watch. Returns the resource version to resume from, or undefined if it has expired. */
async function* watch<T>(
  api: KubernetesApi,
  { path, selector, read }: KubernetesResource<T>,
  objects: Map<string, T>,
  from: string,
  signal: AbortSignal,
): AsyncGenerator<ReadonlyMap<string, T>, string | undefined> {
  let at = from
  const seconds = Math.round(MIN_WATCH_SECONDS * (1 + Math.random()))
  const maxDurationMs = seconds * 1000 + WATCH_GRACE_MS
  const query = new URLSearchParams({
    labelSelector: selector,
    watch: 'true',
    allowWatchBookmarks: 'true',
    timeoutSeconds: `${seconds}`,
    resourceVersion: from,
  })

  try {
    for await (const event of api.follow((namespace) => `${path(namespace)}?${query}`, maxDurationMs, signal)) {
      const { type, object } = fields(event)
      if (type === 'ERROR') {
        const { code, message } = fields(object)
        if (code === 410) return undefined
        const why = typeof message === 'string' ? message.slice(0, 1000) : 'no reason given'
        throw discoveryError(`the API server closed the watch: ${why}`)
      }

      const version = fields(fields(object).metadata).resourceVersion
      if (typeof version === 'string' && version !== '') at = version
      const key = objectKey(object)
      if (type === 'BOOKMARK' || key === undefined) continue
      if (type === 'DELETED') objects.delete(key)
      else if (type === 'ADDED' || type === 'MODIFIED') objects.set(key, read(object as KubeObject))
      else continue
      yield objects
    }
  } catch (error) {
    if (error instanceof ApiError && error.status === 410) return undefined
    throw error
  }
  return at
}

function objectKey(object: unknown): string | undefined {
  const { name, namespace } = fields(fields(object).metadata)
  return typeof name === 'string' ? `${typeof namespace === 'string' ? namespace : ''}/${name}` : undefined
}

/** The API server's address and CA, the client credentials, and the default namespace. */
export interface ApiAccess {
  readonly options: RequestOptions
  readonly namespace: string
}

/** Called before each request, because tokens and certificates can change at any time. */
export type AccessSource = () => Promise<ApiAccess>

/**
 * Reads the files that Kubernetes mounts into each pod: `token`, `ca.crt` and `namespace`. The kubelet replaces the
 * token about once an hour.
 *
 * @throws TsunagiError if this process does not run in a pod
 */
export function serviceAccount(directory: string, server: URL | undefined): AccessSource {
  const read = (name: string): Promise<string> => readAccountFile(join(directory, name))
  return async () => {
    const url = server ?? inClusterServer()
    const [token, ca, namespace] = await Promise.all([read('token'), read('ca.crt'), read('namespace')])
    const credentials = { ca: separatePemBlocks(ca), headers: { authorization: `Bearer ${token}` } }
    return { options: { ...toRequestOptions(url), ...credentials, rejectUnauthorized: true }, namespace }
  }
}

function inClusterServer(): URL {
  const { KUBERNETES_SERVICE_HOST: host, KUBERNETES_SERVICE_PORT: port = '443' } = process.env
  if (host === undefined || host === '') {
    const text = 'not running in a Kubernetes pod (KUBERNETES_SERVICE_HOST is not set): use the kubeconfig option'
    throw discoveryError(text)
  }
  return new URL(`https://${host.includes(':') ? `[${host}]` : host}:${port}`)
}

async function readAccountFile(file: string): Promise<string> {
  try {
    return (await readFile(file, 'utf8')).trim()
  } catch (cause) {
    const { code = 'it cannot be read' } = cause as NodeJS.ErrnoException
    const text = `${file}: ${code}. Pods have this file unless automountServiceAccountToken is false`
    throw discoveryError(text, cause)
  }
}

/** Removes the brackets of an IPv6 address, which only URLs need. */
function toRequestOptions(url: URL): RequestOptions {
  const path = url.pathname.replace(/\/$/, '')
  return { host: url.hostname.replace(/^\[|\]$/g, ''), port: url.port === '' ? 443 : Number(url.port), path }
}

/** The part of `KubeConfig` that is used here. */
interface KubeConfig {
  loadFromDefault(): void
  loadFromFile(file: string): void
  setCurrentContext(context: string): void
  getCurrentContext(): string
  getCurrentCluster(): { readonly server: string } | null
  getContextObject(context: string): { readonly namespace?: string } | null
  applyToHTTPSOptions(options: RequestOptions): Promise<void>
}

/** Typed as `string` to keep TypeScript from loading the package's types, which pull in a second `@types/node`. */
const PACKAGE: string = '@kubernetes/client-node'

/**
 * Loads the `kubectl` configuration with `@kubernetes/client-node`, which supports its authentication methods
 * (certificates, exec plugins, OIDC). If `file` is undefined, uses `KUBECONFIG` or `~/.kube/config`.
 */
export function kubeconfig(file: string | undefined, context: string | undefined): AccessSource {
  return async () => {
    const { KubeConfig } = await loadOptional(
      PACKAGE,
      'the kubeconfig option',
      () => import(PACKAGE) as Promise<{ KubeConfig: new () => KubeConfig }>,
    )

    const config = new KubeConfig()
    try {
      if (file === undefined) config.loadFromDefault()
      else config.loadFromFile(file)
    } catch (error) {
      throw kubeconfigError(error, file ?? process.env.KUBECONFIG)
    }
    if (context !== undefined) config.setCurrentContext(context)

    const current = config.getCurrentContext()
    const cluster = config.getCurrentCluster()
    if (cluster === null) throw discoveryError(`kubeconfig has no context "${current}" with a cluster`)

    const url = new URL(cluster.server)
    // The package falls back to this server when there is no kubeconfig file.
    if (file === undefined && cluster.server === 'http://localhost:8080') {
      throw discoveryError('there is no kubeconfig file: KUBECONFIG is not set, and ~/.kube/config does not exist')
    }
    if (url.protocol !== 'https:') {
      throw discoveryError(`kubeconfig: ${cluster.server} is not an HTTPS URL`)
    }

    const options: RequestOptions = { headers: {} }
    await config.applyToHTTPSOptions(options).catch((error: unknown) => Promise.reject(kubeconfigError(error)))
    return {
      options: { ...options, ...toRequestOptions(url) },
      namespace: config.getContextObject(current)?.namespace ?? 'default',
    }
  }
}

/**
 * Replaces the errors that quote credentials: YAML and JSON syntax errors, and a missing file whose path is a secret.
 *
 * @param source the whole setting, of which the error's path can be a part, because `KUBECONFIG` is split at colons
 */
function kubeconfigError(error: unknown, source?: string): unknown {
  const { mark, name, path } = fields(error)
  if (typeof path === 'string') return redactFileError(error, source ?? path)
  if (name === 'SyntaxError') return discoveryError('kubeconfig: the credential plugin printed invalid JSON')
  if (name !== 'YAMLException') return error

  const { line } = fields(mark)
  return discoveryError(`kubeconfig: invalid YAML${typeof line === 'number' ? ` in line ${line + 1}` : ''}`)
}

/** An object of the Kubernetes API. Its fields are not validated. */
export type KubeObject = Readonly<Record<string, unknown>>

/** Returns the value if it is an object, and an empty object otherwise. */
export function fields(value: unknown): KubeObject {
  return typeof value === 'object' && value !== null ? (value as KubeObject) : {}
}
