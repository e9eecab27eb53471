import { randomInt } from 'node:crypto'
import { EventEmitter } from 'node:events'
import type { Socket } from 'node:net'
import { type Clock, systemClock, type Timer } from '../../base/clock.ts'
import { TsunagiError } from '../../base/errors.ts'
import { emit } from '../../base/events.ts'
import { defaultLimits, type Limits } from '../../base/limits.ts'
import { type Logger, silentLogger } from '../../base/logger.ts'
import { setLatest } from '../../base/maps.ts'
import { isOnThisMachine, plainAddress } from '../../base/node-name.ts'
import { withTimeout } from '../../base/wait.ts'
import { type DiscoveryScope, detectScope } from './discovery-scope.ts'
import { EpmdListener } from './listener.ts'
import { checkAddresses, epmdEnvironment } from './options.ts'
import { registryFile, SavedRegistry } from './saved-registry.ts'
import {
  decodeMark,
  type EpmdRequest,
  encodeAliveReply,
  encodeDumpReply,
  encodeNamesReply,
  encodePortReply,
  killReply,
  MARK,
  type NodeEntry,
  RequestParser,
  stopReply,
} from './wire.ts'

export interface EpmdServerOptions {
  /** The port to listen on, or 0 for any free port. */
  readonly port: number
  /**
   * Addresses to listen on in addition to loopback. If undefined, the server listens on other addresses only while a
   * registered node must be discoverable from other machines; see `detectScope`.
   */
  readonly address?: readonly string[] | undefined
  /** Whether clients may unregister nodes, and stop a `killable` server that has registered nodes. Default false. */
  readonly relaxed?: boolean
  /** Whether clients may stop the server. Default false, which an embedded server requires. */
  readonly killable?: boolean
  /** Whether the server inherits its predecessor's nodes, and saves its own for a successor. Default false. */
  readonly inherit?: boolean
  readonly limits?: Pick<Limits, 'epmdConnections'>
  readonly clock?: Clock
  readonly logger?: Logger
}

/** Events of an {@link EpmdServer} with their arguments. */
export interface EpmdServerEvents {
  register: [name: string]
  unregister: [name: string]
  /** The server has determined from where a node must be discoverable. */
  reach: [name: string, reach: DiscoveryScope]
  /** The server has opened or closed an address. The argument lists all addresses that are now open. */
  addresses: [addresses: string[]]
  close: []
}

interface EpmdConnection {
  readonly socket: Socket
  /** A number for the DUMP reply, where Erlang's EPMD shows a file descriptor. */
  readonly fd: number
  readonly parser: RequestParser
  readonly idle: Timer
  /** The node that is registered as long as this connection is open. */
  node: RegisteredNode | undefined
}

interface RegisteredNode extends NodeEntry {
  /** Distinguishes this run of the node from earlier ones. */
  readonly creation: number
  readonly fd: number
  readonly connection: EpmdConnection
}

/** Timeout after which a connection that has not registered a node is closed (`packet_timeout` in epmd_srv.c). */
const IDLE_TIMEOUT_MS = 60_000
/** How long a registration's reply waits for new addresses to open. Only a slow DNS lookup takes this long. */
const OPEN_ADDRESSES_TIMEOUT_MS = 2500
/** How many unregistered names the server remembers, as epmd_srv.c does. */
const MAX_UNUSED_NAMES = 1000

/**
 * An EPMD server compatible with OTP's. It closes connections that send invalid requests or stay idle for a minute.
 * Source: "EPMD Protocol" of `erl_dist_protocol` and `erts/epmd/src/epmd_srv.c`.
 */
export class EpmdServer extends EventEmitter<EpmdServerEvents> implements AsyncDisposable {
  readonly #options: EpmdServerOptions
  readonly #clock: Clock
  readonly #logger: Logger
  readonly #capacity: number
  readonly #listener: EpmdListener
  /** Connections that have not registered a node, oldest first. */
  readonly #pendingConnections = new Set<EpmdConnection>()
  readonly #nodes = new Map<string, RegisteredNode>()
  /** Nodes that are no longer registered, oldest first. */
  readonly #unused = new Map<string, Pick<RegisteredNode, 'name' | 'port' | 'fd' | 'creation'>>()
  readonly #closing = new AbortController()
  #savedRegistry: SavedRegistry | undefined
  #accepted = 0
  #closed: Promise<void> | undefined

  constructor(options: EpmdServerOptions) {
    super()
    this.#options = options
    this.#clock = options.clock ?? systemClock
    this.#logger = options.logger ?? silentLogger
    this.#capacity = (options.limits ?? defaultLimits).epmdConnections
    this.#listener = new EpmdListener({
      port: options.port,
      address: options.address ?? [],
      clock: this.#clock,
      logger: this.#logger,
      onConnection: (socket) => this.#accept(socket),
      onChange: (addresses) => emit(this, 'addresses', addresses),
    })
  }

  get port(): number {
    return this.#listener.port
  }

  /** The addresses on which the server listens now. */
  get addresses(): string[] {
    return this.#listener.addresses
  }

  /** The registered nodes that are not Tsunagi nodes, and so cannot replace this server when it stops. */
  get dependents(): string[] {
    return [...this.#nodes.values()].filter(({ extra }) => decodeMark(extra) === undefined).map(({ name }) => name)
  }

  /** @throws {TsunagiError} ERR_LISTEN, with the system's error as cause */
  async listen(): Promise<void> {
    try {
      await this.#listener.open()
    } catch (cause) {
      const reason = (cause as NodeJS.ErrnoException).code ?? String(cause)
      throw new TsunagiError('ERR_LISTEN', `cannot listen on port ${this.#options.port} (${reason})`, { cause })
    }
  }

  /** Closes all connections, which unregisters all nodes. Resolves when the port is free. */
  close(): Promise<void> {
    this.#closed ??= this.#close()
    return this.#closed
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  async #close(): Promise<void> {
    this.#closing.abort()
    const closed = this.#listener.close()
    for (const connection of this.#pendingConnections) this.#disconnect(connection)
    for (const { connection } of this.#nodes.values()) this.#disconnect(connection)
    await closed
    emit(this, 'close')
  }

  // --- Connections ------------------------------------------------------------------------------------------------

  #accept(socket: Socket): void {
    const connection: EpmdConnection = {
      socket,
      fd: ++this.#accepted,
      parser: new RequestParser(),
      idle: this.#clock.after(IDLE_TIMEOUT_MS, () => this.#disconnect(connection)),
      node: undefined,
    }

    socket.on('data', (chunk) => this.#read(connection, chunk))
    socket.on('error', () => this.#disconnect(connection))
    socket.on('close', () => this.#disconnect(connection))
    // A node that half-closes its connection is unregistered immediately. Other clients can half-close and still read
    // the reply.
    socket.on('end', () => connection.node !== undefined && this.#disconnect(connection))

    this.#pendingConnections.add(connection)
    if (this.#pendingConnections.size + this.#nodes.size <= this.#capacity) return
    // Clients send their request within milliseconds, so evict the oldest connection: it is the least likely to send
    // one.
    const [oldest] = this.#pendingConnections
    this.#disconnect(oldest as EpmdConnection)
  }

  #read(connection: EpmdConnection, chunk: Uint8Array): void {
    // As with Erlang's EPMD, a node that sends anything after its request is unregistered.
    if (!this.#pendingConnections.has(connection)) return this.#disconnect(connection)
    const request = connection.parser.push(chunk)
    if (request.status === 'more') return
    if (request.status === 'done') return this.#handle(connection, request.value)
    this.#logger.debug({ reason: request.reason, peer: connection.socket.remoteAddress }, 'EPMD: bad request')
    this.#disconnect(connection)
  }

  /** Closes a connection and unregisters its node. */
  #disconnect(connection: EpmdConnection): void {
    connection.idle.cancel()
    this.#pendingConnections.delete(connection)
    if (connection.node !== undefined) this.#unregister(connection.node)
    connection.socket.destroy()
  }

  // --- Requests ---------------------------------------------------------------------------------------------------

  /** Most replies are sent with `socket.end()`: the connection closes after them. */
  #handle(connection: EpmdConnection, request: EpmdRequest): void {
    const { socket } = connection
    // All other requests change state or reveal more, so only local clients may send them.
    const isPublic = request.type === 'port-please2' || request.type === 'names'
    if (!isPublic && !isOnThisMachine(socket)) return this.#disconnect(connection)

    switch (request.type) {
      case 'alive2':
        return this.#register(connection, request.entry)
      case 'port-please2':
        return void this.#listed().then((nodes) =>
          socket.end(encodePortReply(nodes.find(({ name }) => name === request.name))),
        )
      case 'names':
        return void this.#listed().then((names) => socket.end(encodeNamesReply({ epmdPort: this.port, names })))
      case 'dump': {
        const active = [...this.#nodes.values()]
        const unused = [...this.#unused.values()]
        return void socket.end(encodeDumpReply({ epmdPort: this.port, active, unused }))
      }
      case 'kill':
        return this.#kill(socket)
      case 'stop':
        return this.#stop(connection, request.name)
    }
  }

  /** Opened by the first request, when this server holds the port. */
  get #saved(): SavedRegistry | undefined {
    if (this.#options.inherit)
      this.#savedRegistry ??= new SavedRegistry(registryFile(this.port), this.#clock, this.#logger)
    return this.#savedRegistry
  }

  /** The registered nodes, and those that were registered with the previous EPMD and are still running. */
  async #listed(): Promise<NodeEntry[]> {
    const inherited = (await this.#saved?.inherited()) ?? []
    return [...this.#nodes.values(), ...inherited.filter(({ name }) => !this.#nodes.has(name))]
  }

  #register(connection: EpmdConnection, entry: NodeEntry): void {
    const { socket, fd } = connection
    const { name, highVersion } = entry
    if (this.#nodes.has(name) || !isListable(name)) {
      socket.end(encodeAliveReply({ result: 1, creation: 99 }, highVersion))
      return
    }

    const creation = newCreation(highVersion, this.#unused.get(name)?.creation)
    const node = { ...entry, creation, fd, connection }
    connection.node = node
    connection.idle.cancel()
    this.#pendingConnections.delete(connection)
    this.#nodes.set(name, node)
    this.#unused.delete(name)
    this.#saved?.save([...this.#nodes.values()])

    this.#logger.debug({ name, port: entry.port }, `EPMD: ${name} registered`)
    emit(this, 'register', name)

    // A Tsunagi node gets its reply once peers can look it up, because `startNode` resolves right afterwards. Any other
    // node needs the reply first: it does not answer the probe for its name until it is registered.
    const reply = encodeAliveReply({ result: 0, creation }, highVersion)
    const opened = this.#detectScope(node)
    if (decodeMark(entry.extra) === undefined) return void socket.write(reply)
    const send = (): void => void socket.write(Buffer.concat([reply, MARK]))
    withTimeout({ clock: this.#clock, timeout: OPEN_ADDRESSES_TIMEOUT_MS }, name, opened).then(send, send)
  }

  /** Determines from where a node must be discoverable, and listens on the matching addresses. */
  async #detectScope(node: RegisteredNode): Promise<void> {
    if (this.#options.address !== undefined) return
    const { signal } = this.#closing
    const address = plainAddress(node.connection.socket.remoteAddress ?? '127.0.0.1')
    const reach = await detectScope(node, address, this.#clock, signal)
    if (signal.aborted || this.#nodes.get(node.name) !== node) return
    emit(this, 'reach', node.name, reach)
    if (reach !== 'loopback') await this.#listener.setScope(node.name, reach)
  }

  #unregister({ name, port, fd, creation, connection }: RegisteredNode): void {
    connection.node = undefined
    this.#nodes.delete(name)
    // The nodes that a closing server disconnects are still running.
    if (!this.#closing.signal.aborted) this.#saved?.save([...this.#nodes.values()])
    setLatest(this.#unused, name, { name, port, fd, creation }, MAX_UNUSED_NAMES)
    this.#logger.debug({ name }, `EPMD: ${name} unregistered`)
    emit(this, 'unregister', name)
    this.#listener.deleteScope(name)
  }

  #kill(socket: Socket): void {
    const { killable, relaxed } = this.#options
    if (killable && (relaxed || this.#nodes.size === 0)) socket.end(killReply.ok, () => void this.close())
    else socket.end(killReply.no)
  }

  #stop(connection: EpmdConnection, name: string): void {
    if (!this.#options.relaxed) return this.#disconnect(connection)
    const node = this.#nodes.get(name)
    if (node !== undefined) this.#disconnect(node.connection)
    connection.socket.end(node === undefined ? stopReply.noSuchName : stopReply.stopped)
  }
}

/**
 * Starts an EPMD that is not part of a node, as `tsunagi epmd` does. It keeps the process alive until `close()`, or
 * until `epmd -kill` stops it while no node is registered. Port, address and `relaxed` default to Erlang's environment
 * variables.
 *
 * @throws {TsunagiError} ERR_LISTEN, for example with the cause EADDRINUSE if another program has the port;
 *   ERR_INVALID_OPTION
 */
export async function startEpmd(options: Partial<EpmdServerOptions> = {}): Promise<EpmdServer> {
  const environment = epmdEnvironment()
  const { port = environment.port, relaxed = environment.relaxed } = options
  const address = options.address === undefined ? environment.address : checkAddresses(options.address, 'address')
  const server = new EpmdServer({ ...options, port, relaxed, address, killable: true, inherit: true })
  await server.listen()
  return server
}

/** Whether a name can be safely listed in the line-based NAMES reply. */
function isListable(name: string): boolean {
  // biome-ignore lint/suspicious/noControlCharactersInRegex: the check is for control characters
  return name !== '' && !/[\x00-\x1f\x7f]/.test(name)
}

/**
 * Returns a random creation that differs from the node's last one. A counter seeded from the start time would not work:
 * two EPMDs that start in the same second would assign the same one. 0 means "unknown", and 1 to 3 are for nodes older
 * than OTP 23, which have two bits for it.
 */
function newCreation(highVersion: number, last: number | undefined): number {
  for (;;) {
    const creation = highVersion >= 6 ? randomInt(4, 2 ** 32) : randomInt(1, 4)
    if (creation !== last) return creation
  }
}
