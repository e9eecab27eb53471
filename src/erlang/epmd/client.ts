import { once } from 'node:events'
import { connect, isIP, type Socket } from 'node:net'
import { type Clock, systemClock } from '../../base/clock.ts'
import { type ErrorInit, TsunagiError } from '../../base/errors.ts'
import { isLoopbackHost } from '../../base/node-name.ts'
import { resolveHost } from '../../base/resolve-host.ts'
import { addAbortCallback, withTimeout } from '../../base/wait.ts'
import { listeningProcess } from './listening-sockets.ts'
import { epmdEnvironment } from './options.ts'
import {
  type Decoded,
  decodeAliveReply,
  decodeNamesReply,
  decodePortReply,
  type EpmdRequest,
  encodeRequest,
  type ListedName,
  MARK,
  type NodeEntry,
} from './wire.ts'

/**
 * A request to an EPMD that failed:
 * - `ERR_EPMD_UNREACHABLE`: no EPMD is running there, or the host is unknown or unreachable. `cause` is the system's
 *   error, or an `AggregateError` if the host has several addresses.
 * - `ERR_EPMD_TIMEOUT`: the EPMD did not reply in time.
 * - `ERR_EPMD_PROTOCOL`: the reply is not a valid EPMD reply.
 * - `ERR_EPMD_REFUSED`: the EPMD closed the connection instead of registering the name, as it does for remote clients.
 * - `ERR_NAME_TAKEN`: another node is registered under the name.
 */
export class EpmdError extends TsunagiError {
  declare readonly code:
    | 'ERR_EPMD_PROTOCOL'
    | 'ERR_EPMD_REFUSED'
    | 'ERR_EPMD_TIMEOUT'
    | 'ERR_EPMD_UNREACHABLE'
    | 'ERR_NAME_TAKEN'
  /** The EPMD's host and port. */
  readonly host: string
  readonly port: number

  constructor(code: EpmdError['code'], message: string, epmd: { host: string; port: number }, init?: ErrorInit) {
    super(code, message, init)
    this.host = epmd.host
    this.port = epmd.port
  }

  static {
    EpmdError.prototype.name = 'EpmdError'
  }
}

/** The EPMD to ask, and how long to wait for its reply. */
export interface QueryOptions {
  /** Host name or address. Default `127.0.0.1`. */
  readonly host?: string
  /** Default `ERL_EPMD_PORT`, else 4369. */
  readonly port?: number
  /** Timeout for connecting and reading the reply, in ms. Default 5000. */
  readonly timeout?: number
  readonly signal?: AbortSignal | undefined
  /** Called when the EPMD has accepted the connection. */
  readonly onConnect?: (() => void) | undefined
  /** Defaults to the system clock. */
  readonly clock?: Clock
}

/**
 * Asks an EPMD for the node `alive` (the part of its name before the `@`). Returns undefined if no such node is
 * registered. Source: PORT_PLEASE2_REQ of `erl_dist_protocol`.
 *
 * @example
 * const found = await lookup('a', { host: 'altair' })
 * if (found !== undefined) console.log(found.port)
 *
 * @throws {EpmdError} ERR_EPMD_UNREACHABLE, ERR_EPMD_TIMEOUT, ERR_EPMD_PROTOCOL; or the signal's reason
 */
export async function lookup(alive: string, options?: QueryOptions): Promise<Omit<NodeEntry, 'name'> | undefined> {
  const { socket, reply } = await exchange({ type: 'port-please2', name: alive }, decodePortReply, options)
  socket.destroy()
  if (reply === undefined) return undefined
  const { name: _, ...entry } = reply
  return entry
}

/**
 * Lists the names that are registered with an EPMD. Source: NAMES_REQ of `erl_dist_protocol`.
 *
 * @throws {EpmdError} ERR_EPMD_UNREACHABLE, ERR_EPMD_TIMEOUT, ERR_EPMD_PROTOCOL; or the signal's reason
 */
export async function listNames(options?: QueryOptions): Promise<ListedName[]> {
  const { socket, reply } = await exchange({ type: 'names' }, decodeNamesReply, options)
  socket.destroy()
  return reply.names
}

/**
 * Registers a node with an EPMD. The node stays registered as long as the returned connection is open. Source:
 * ALIVE2_REQ of `erl_dist_protocol`.
 *
 * @throws {EpmdError} ERR_EPMD_UNREACHABLE, ERR_EPMD_TIMEOUT, ERR_EPMD_PROTOCOL, ERR_EPMD_REFUSED, ERR_NAME_TAKEN; or
 *   the signal's reason
 */
export async function register(
  entry: NodeEntry,
  epmd: { readonly host: string; readonly port: number; readonly clock: Clock; readonly signal: AbortSignal },
): Promise<AliveConnection> {
  // erl_epmd.erl waits 10 s for the reply. A local EPMD needs no timeout: a hung process replies once it resumes, and
  // its connections close if it exits.
  const timeout = isLoopbackHost(epmd.host) ? Number.POSITIVE_INFINITY : 10_000
  const { socket, reply, rest } = await exchange({ type: 'alive2', entry }, decodeAliveReply, { ...epmd, timeout })

  if (reply.result !== 0) {
    socket.destroy()
    const message = `another node named ${entry.name} runs on ${epmd.host} (EPMD port ${epmd.port})`
    throw new EpmdError('ERR_NAME_TAKEN', message, epmd)
  }
  return new AliveConnection(socket, reply.creation, rest, epmd.clock)
}

/** How long {@link AliveConnection.close} waits for the EPMD to close its side of the connection. */
const CLOSE_TIMEOUT_MS = 1000

/** The connection that keeps a node registered. It does not keep the process alive. */
export class AliveConnection {
  readonly creation: number
  /** Resolves when the connection has closed, and the node is no longer registered. */
  readonly closed: Promise<void>
  readonly #socket: Socket
  readonly #clock: Clock
  #afterReply: Uint8Array

  constructor(socket: Socket, creation: number, afterReply: Uint8Array, clock: Clock) {
    this.creation = creation
    this.#socket = socket
    this.#clock = clock
    this.#afterReply = afterReply
    this.closed = new Promise((resolve) => socket.once('close', () => resolve()))
    socket.removeAllListeners('data')
    socket.on('data', (chunk) => {
      if (this.#afterReply.length < MARK.length) this.#afterReply = Buffer.concat([this.#afterReply, chunk])
    })
    socket.unref()
  }

  /** Whether the EPMD is served by Tsunagi. Erlang's EPMD sends nothing after its reply. */
  get ours(): boolean {
    return MARK.equals(this.#afterReply.subarray(0, MARK.length))
  }

  /**
   * Unregisters the node. Resolves once the EPMD has also closed the connection, because only then is the name free.
   */
  async close(): Promise<void> {
    if (this.#socket.closed) return
    const timer = this.#clock.after(CLOSE_TIMEOUT_MS, () => this.#socket.destroy(), { keepAlive: true })
    this.#socket.end()
    await this.closed
    timer.cancel()
  }
}

// --- One request and its reply ------------------------------------------------------------------------------------

/** Longest reply accepted, in bytes. A name has at most 1,020 bytes, and no EPMD has more than a few thousand names. */
const MAX_REPLY_BYTES = 8 * 1024 * 1024

interface Exchange<T> {
  readonly socket: Socket
  readonly reply: T
  /** The bytes received after the reply. */
  readonly rest: Uint8Array
}

/**
 * Connects to an EPMD, sends one request and reads the reply. The connection stays open: the caller closes it.
 */
async function exchange<T>(
  request: EpmdRequest,
  decode: (bytes: Uint8Array) => Decoded<T>,
  options: QueryOptions = {},
): Promise<Exchange<T>> {
  const { host = '127.0.0.1', port = epmdEnvironment().port, timeout = 5000, clock = systemClock, signal } = options
  const epmdError = (code: EpmdError['code'], what: string, cause?: unknown) =>
    new EpmdError(code, `the EPMD at ${host}:${port} ${what}`, { host, port }, { cause })
  let isResolved = isIP(host) !== 0
  const timeoutError = (): EpmdError => {
    const within = `within ${Math.round(timeout)} ms`
    if (isResolved) return epmdError('ERR_EPMD_TIMEOUT', `did not reply ${within}`)
    return new EpmdError('ERR_EPMD_TIMEOUT', `the name ${host} did not resolve ${within}`, { host, port })
  }

  const exchanged: Promise<Exchange<T>> = withTimeout({ timeout, clock, signal }, timeoutError, async (limit) => {
    const target = { host, port, timeout, clock, signal: limit }
    const found = await resolveHost(host, limit).catch((cause: unknown) => {
      throw limit.aborted ? limit.reason : lookupError(cause, target)
    })
    isResolved = true
    const socket = await connectEpmd([...new Set(found.map((it) => it.address))], target)
    options.onConnect?.()
    return new Promise((resolve, reject) => {
      const chunks: Uint8Array[] = []
      let size = 0

      const fail = (error: unknown): void => {
        socket.destroy()
        reject(error)
      }
      const closedEarly = (cause?: Error): void => {
        if (request.type === 'alive2') {
          const what = `closed the connection instead of registering ${request.entry.name}`
          fail(epmdError('ERR_EPMD_REFUSED', what, cause))
        } else {
          fail(epmdError('ERR_EPMD_PROTOCOL', 'closed the connection before its reply was complete', cause))
        }
      }
      const readReply = (ended: boolean): void => {
        const received = Buffer.concat(chunks)
        const reply = decode(received)
        if (reply.status === 'done') resolve({ socket, reply: reply.value, rest: received.subarray(reply.size) })
        else if (reply.status === 'bad') fail(epmdError('ERR_EPMD_PROTOCOL', `sent ${reply.reason}`))
        else if (ended) closedEarly()
      }

      addAbortCallback(limit, () => fail(limit.reason))
      socket.on('error', closedEarly)
      socket.on('end', () => readReply(true))
      socket.on('data', (chunk) => {
        chunks.push(chunk)
        size += chunk.length
        if (size > MAX_REPLY_BYTES) fail(epmdError('ERR_EPMD_PROTOCOL', `sent more than ${MAX_REPLY_BYTES} bytes`))
        // A NAMES reply is complete only when the connection closes.
        else if (request.type !== 'names') readReply(false)
      })
      socket.write(encodeRequest(request))
    })
  })

  return exchanged.catch(async (error: unknown) => {
    if (!(error instanceof EpmdError) || error.code !== 'ERR_EPMD_TIMEOUT') throw error
    const pid = isLoopbackHost(host) ? await listeningProcess(port) : undefined
    throw pid === undefined ? error : epmdError(error.code, `does not reply: ${hungProcessHint(pid)}`, error)
  })
}

/** Explains that the process serving the local EPMD is hung, and how to recover. */
export function hungProcessHint(pid: number): string {
  return `process ${pid}, which serves it, is hung. If you kill that process, another one takes over`
}

interface ConnectOptions extends Required<Omit<QueryOptions, 'onConnect'>> {
  readonly signal: AbortSignal
}

/** Connects to the EPMD at `host`. Tries the host's addresses one by one and divides the time among them. */
async function connectEpmd(addresses: readonly string[], options: ConnectOptions): Promise<Socket> {
  const { host, port, clock, signal } = options
  const deadline = clock.now() + options.timeout
  const failures: unknown[] = []

  for (const [index, address] of addresses.entries()) {
    const timeout = Math.max(0, deadline - clock.now()) / (addresses.length - index)
    const timeoutError = () => new EpmdError('ERR_EPMD_TIMEOUT', `${address}:${port} did not accept in time`, options)
    let socket: Socket | undefined
    try {
      socket = connect({ host: address, port, noDelay: true })
      await withTimeout({ timeout, clock, signal }, timeoutError, once(socket, 'connect'))
      return socket
    } catch (error) {
      socket?.destroy()
      signal.throwIfAborted()
      failures.push(error)
    }
  }

  const codes = failures.map((it) => (it as NodeJS.ErrnoException).code ?? String(it))
  const cause = failures.length === 1 ? failures[0] : new AggregateError(failures, `no address of ${host} answers`)
  const timedOut = codes.every((code) => code === 'ERR_EPMD_TIMEOUT' || code === 'ETIMEDOUT')
  const message = `no node answers on ${host} (EPMD port ${port}: ${timedOut ? 'timed out' : [...new Set(codes)].join(', ')})`
  throw new EpmdError(timedOut ? 'ERR_EPMD_TIMEOUT' : 'ERR_EPMD_UNREACHABLE', message, options, { cause })
}

function lookupError(cause: unknown, epmd: { readonly host: string; readonly port: number }): EpmdError {
  const reason = (cause as NodeJS.ErrnoException).code ?? String(cause)
  const problem = isUnknownHost(cause) ? `the host ${epmd.host} is not known` : `no node answers on ${epmd.host}`
  return new EpmdError('ERR_EPMD_UNREACHABLE', `${problem} (${reason})`, epmd, { cause })
}

/** Whether an error means that a host name has no address, or that no name server replied. */
export function isUnknownHost(error: unknown): boolean {
  const code = (error as NodeJS.ErrnoException | undefined)?.code
  return code === 'ENOTFOUND' || code === 'EAI_AGAIN'
}
