import { createConnection, isIP, type Socket } from 'node:net'
import { type ConnectionOptions, connect as connectTls } from 'node:tls'
import type { Clock } from '../../../base/clock.ts'
import { loadOptional } from '../../../base/optional-package.ts'
import { type PasswordFunction, readPassword } from '../../../base/password.ts'
import { rejectEscapedPem, withSeparatePemBlocks } from '../../../base/pem.ts'
import { addAbortCallback } from '../../../base/wait.ts'

/** The pool reconnects and retries, and knows which requests are safe to repeat. */
const FIXED_OPTIONS = {
  lazyConnect: true,
  retryStrategy: null,
  enableOfflineQueue: false,
  enableReadyCheck: false,
  autoResendUnfulfilledCommands: false,
  sentinels: null,
}

export type Argument = string | number | Buffer

/** The ioredis methods used here. Its own types would break projects that don't have it installed. */
export interface Client {
  connect(): Promise<void>
  disconnect(): void
  on(event: string, listener: (...args: never[]) => void): unknown
  call(command: string, ...args: string[]): Promise<unknown>
  callBuffer(command: string, args: Argument[]): Promise<unknown>
  sendCommand(command: { isTraced?: boolean }, stream?: unknown): unknown
  subscribe(...channels: string[]): Promise<unknown>
  ssubscribe(...channels: string[]): Promise<unknown>
}

export interface RedisAddress {
  readonly host: string
  readonly port: number
}

/** The ioredis options. Only those that the driver interprets are listed. */
export interface RedisClientOptions extends Partial<RedisAddress> {
  readonly path?: string
  readonly db?: number | string
  readonly keyPrefix?: string
  readonly family?: number | undefined
  readonly tls?: ConnectionOptions | undefined
  readonly password?: string | PasswordFunction | undefined
  readonly name?: string
  readonly sentinels?: readonly Partial<RedisAddress>[]
  readonly sentinelUsername?: string
  readonly sentinelPassword?: string | PasswordFunction
  readonly sentinelTLS?: ConnectionOptions
  readonly enableTLSForSentinelMode?: boolean
  readonly natMap?: Readonly<Record<string, RedisAddress>> | ((address: string) => RedisAddress | null)
}

/**
 * Opens a client's socket. The ioredis connectors handle only a socket's first error, so a second one crashes the
 * process. They also provoke a second error, by shutting the socket down gracefully during a TLS handshake.
 */
class RedisConnector {
  readonly #options: RedisClientOptions & RedisAddress
  #socket: Socket | undefined

  constructor(options: RedisClientOptions & RedisAddress) {
    this.#options = options
  }

  async connect(): Promise<Socket> {
    const { host, port, path, family, tls } = this.#options
    const address = path ? { path } : { host, port, ...(family && { family }) }
    // Hosted services route by server name, which Node.js does not send by default.
    const name = isIP(host) || tls?.host ? {} : { servername: host }
    this.#socket = tls
      ? connectTls({ ...address, ...name, ...withSeparatePemBlocks({ ...tls }) })
      : createConnection(address)
    return this.#socket.on('error', () => {})
  }

  disconnect(): void {
    this.#socket?.destroy()
  }
}

/** Opens one connection, which lasts until the signal aborts. It never reconnects. */
export async function connect(
  options: RedisClientOptions,
  { clock, signal }: { readonly clock: Clock; readonly signal: AbortSignal },
  onClose: () => void,
): Promise<Client> {
  const { Redis } = await loadOptional('ioredis', 'the redis engine', () => import('ioredis'))
  const login = typeof options.password === 'function' && {
    password: await readPassword(options.password, { clock, signal }),
  }
  signal.throwIfAborted()
  rejectEscapedPem({ ...options.tls })
  const client = new (Redis as unknown as new (options: object) => Client)({
    Connector: RedisConnector,
    ...options,
    ...login,
    ...FIXED_OPTIONS,
  })
  addAbortCallback(signal, () => client.disconnect())
  skipTracing(client)

  // The error event has the reason, whereas `connect` only reports that the connection is closed.
  let failure: Error | undefined
  const fail = (error: Error): void => {
    failure ??= error
  }
  client.on('error', fail)
  await client.connect().catch(fail)
  if (failure !== undefined) throw failure

  client.on('close', onClose)
  return client
}

/**
 * Keeps a client's commands off ioredis's diagnostics channel, where each heartbeat would start a trace. ioredis
 * has no option for that, but skips a command that is marked as already traced. `test/agents` checks this internal mark.
 */
function skipTracing(client: Client): void {
  const send = client.sendCommand.bind(client)
  client.sendCommand = (command, stream) => {
    command.isTraced = true
    return send(command, stream)
  }
}

/** Translates an address that a Sentinel or a cluster has announced. */
export function applyNatMap(address: RedisAddress, { natMap }: RedisClientOptions): RedisAddress {
  const announced = `${address.host}:${address.port}`
  return (typeof natMap === 'function' ? natMap(announced) : natMap?.[announced]) ?? address
}

const printMask = (): string => '?'

/** Masks an argument for agents that patch ioredis. They mask the value of `SET`, but print all arguments of a script. */
export function maskForTracers(argument: Buffer): Buffer {
  argument.toString = printMask
  return argument
}

/** Whether an error is the server's reply, rather than a failure of the connection. */
export function isErrorReply(error: unknown): error is Error {
  return (error as Error).name === 'ReplyError'
}
