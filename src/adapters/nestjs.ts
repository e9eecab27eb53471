import { createRequire } from 'node:module'
import type {
  Deserializer,
  IncomingRequest,
  ReadPacket,
  Serializer,
  Transport,
  WritePacket,
} from '@nestjs/microservices'
import { errorMessage, TsunagiError } from '../base/errors.ts'
import { withNode } from '../base/node-argument.ts'
import { requireOptional } from '../base/optional-package.ts'
import { yieldToEventLoop } from '../base/timers.ts'
import type { LocalNodeEvents, Process, TsunagiNode } from '../index.ts'
import { atom, type Pid, type Term, type Tuple, tuple } from '../term/index.ts'

const require = createRequire(import.meta.url)
const { BaseRpcContext, ClientProxy, Server } = requireOptional<typeof import('@nestjs/microservices')>(
  '@nestjs/microservices',
  'tsunagi/nestjs',
  () => require('@nestjs/microservices'),
)

/** Options for {@link TsunagiClient}. The client also accepts a promise of a node. */
export interface TsunagiClientOptions<Node = TsunagiNode> {
  /** Returned by `startNode`, with or without `await`. */
  readonly node: Node
  /** Clients send only to servers with the same name. Default `'nestjs'`. */
  readonly name?: string
  readonly serializer?: Serializer
  readonly deserializer?: Deserializer
}

/** Options for {@link TsunagiServer}. The server also accepts a promise of a node. */
export interface TsunagiServerOptions<Node = TsunagiNode> extends TsunagiClientOptions<Node> {
  /** Whether `close` waits for in-flight handlers. Requires Nest 12. Default false. */
  readonly gracefulShutdown?: boolean
  /** How long `close` waits for in-flight handlers, in milliseconds. Default 10,000. */
  readonly gracePeriod?: number
}

/** Transport ID that restricts a handler to {@link TsunagiServer}: `@MessagePattern('sum', TSUNAGI)`. */
export const TSUNAGI: unique symbol = Symbol.for('tsunagi')

/** The listener signatures for node events, as accepted by `on`. */
type NodeListeners = { [K in keyof LocalNodeEvents]: (...args: LocalNodeEvents[K]) => void }

/** The process that sends and receives for a client or a server. */
interface Endpoint {
  readonly node: TsunagiNode
  readonly process: Process
}

/** A client's message: its pid, the pattern and the JSON-encoded packet. Replies are also JSON-encoded. */
type Message = Term & readonly [client: Pid, pattern: string, packet: string]

/** The context that `@Ctx()` injects into handlers. */
export class TsunagiContext extends BaseRpcContext<[pattern: string, node: string, metadata: unknown]> {
  getPattern(): string {
    return this.args[0]
  }

  /** Returns the name of the node that sent the message. */
  getNode(): string {
    return this.args[1]
  }

  /** Returns the metadata that the client's `setOnDispatchHook` added to the message. Requires Nest 12. */
  getMetadata(): unknown {
    return this.args[2]
  }
}

/**
 * A transport for Nest microservices. Each request is handled by one node, and each event by all nodes.
 *
 * @example
 * app.connectMicroservice({ strategy: new TsunagiServer({ node }) })
 */
export class TsunagiServer extends Server<NodeListeners> {
  /** Handlers for another transport are not called. */
  override transportId: Transport | symbol = TSUNAGI
  readonly #options: TsunagiServerOptions<TsunagiNode | Promise<TsunagiNode>>
  readonly #started: Promise<TsunagiNode>
  #running: Endpoint | undefined

  /** @throws OptionError */
  constructor(options: TsunagiServerOptions<TsunagiNode | Promise<TsunagiNode>>) {
    super()
    this.#options = options
    this.#started = withNode(options.node, (node) => node)
    this.initializeSerializer(options as never)
    this.initializeDeserializer(options as never)
  }

  override async listen(callback: (error?: unknown) => void): Promise<void> {
    try {
      const node = await this.#started
      const process = await spawnReceiver(node, this._status$, (message) => this.#handle(node, message as Message))
      this.#running = { node, process }

      for (const pattern of this.messageHandlers.keys()) {
        node.pg().join(groupName(pattern, this.#options.name), process)
      }
      callback()
    } catch (error) {
      callback(error)
    }
  }

  override async close(): Promise<void> {
    const { name, gracefulShutdown, gracePeriod } = this.#options
    const running = this.#running
    this.#running = undefined
    if (running === undefined || running.node.closed) return

    const { node, process } = running
    for (const pattern of this.messageHandlers.keys()) node.pg().leave(groupName(pattern, name), process)
    if (gracefulShutdown) await this.waitForHandlersInFlight?.(gracePeriod)
    node.exit(process.pid, SHUTDOWN)
  }

  /** Adds a listener for a node event, such as `nodeup`. */
  override on<K extends keyof NodeListeners>(event: K, listener: NodeListeners[K]): void {
    void withNode(this.#options.node, (node) => node.on(event, listener as never))
  }

  /** Returns the `node` option as it was passed, which may be a promise. */
  override unwrap<T = TsunagiNode>(): T {
    return this.#options.node as T
  }

  async #handle(node: TsunagiNode, [client, pattern, text]: Message): Promise<void> {
    const packet: Partial<IncomingRequest> & ReadPacket = await this.deserializer.deserialize(JSON.parse(text), {
      channel: pattern,
    })

    const context = new TsunagiContext([pattern, client.node, packet.metadata])
    const { id } = packet
    if (id === undefined) return this.handleEvent(pattern, packet, context)

    const reply = (response: WritePacket): boolean =>
      node.send(client, JSON.stringify(this.serializer.serialize({ ...response, id })))
    const respond = async (response: WritePacket): Promise<void> => {
      try {
        if (!reply(response)) await node.drained(client.node)
      } catch (err) {
        // For example, the result cannot be serialized as JSON. Nest 11 would leave the client waiting.
        logFailure(node, err, `the reply to ${pattern} could not be sent`)
        reply({ err: { status: 'error', message: 'Internal server error' }, isDisposed: true })
      }
    }

    const handler = this.getHandlerByPattern(pattern)
    if (handler === null) return respond({ err: `there is no handler for ${pattern}`, isDisposed: true })
    const handle = async () => this.transformToObservable(await handler(packet.data, context))
    // Nest 11 has no `handleRequest`.
    if (this.handleRequest === undefined) this.send(await handle(), respond)
    else this.handleRequest(context, handle, respond)
  }
}

interface PendingRequest {
  readonly server: Pid
  readonly callback: (reply: WritePacket) => void
}

/**
 * Sends requests and events to the microservices on all nodes. A request fails immediately if no node handles its
 * pattern, or when the node that handles it is lost.
 *
 * @example
 * ClientsModule.register([{ name: 'MATH', customClass: TsunagiClient, options: { node } }])
 */
export class TsunagiClient extends ClientProxy<NodeListeners> {
  readonly #options: TsunagiClientOptions<TsunagiNode | Promise<TsunagiNode>>
  /** Pending requests by ID. A request stays pending until its final reply. */
  readonly #requests = new Map<string, PendingRequest>()
  /** The keys of the servers that `#process` monitors. */
  readonly #monitored = new Set<string>()
  readonly #started: Promise<TsunagiNode>
  #running: Endpoint | undefined
  #connected: Promise<void> | undefined

  /** @throws OptionError */
  constructor(options: TsunagiClientOptions<TsunagiNode | Promise<TsunagiNode>>) {
    super()
    this.#options = options
    this.#started = withNode(options.node, (node) => node)
    this.initializeSerializer(options as never)
    this.initializeDeserializer(options as never)
  }

  override connect(): Promise<void> {
    this.#connected ??= this.#connect()
    return this.#connected
  }

  override close(): void {
    this.#running?.node.exit(this.#running.process.pid, SHUTDOWN)
    this.#connected = undefined
    this.#running = undefined
    this.#monitored.clear()
    this.#fail(() => true, new TsunagiError('ERR_CLOSED', 'the client was closed'))
  }

  /** Adds a listener for a node event, such as `nodeup`. */
  override on<K extends keyof NodeListeners>(event: K, listener: NodeListeners[K]): void {
    void withNode(this.#options.node, (node) => node.on(event, listener as never))
  }

  /** Returns the `node` option as it was passed, which may be a promise. */
  override unwrap<T = TsunagiNode>(): T {
    return this.#options.node as T
  }

  protected override publish(packet: ReadPacket, callback: PendingRequest['callback']): () => void {
    const { id } = this.assignPacketId(packet)
    try {
      const { servers, send } = this.#prepare(packet)
      const server = servers[Math.floor(Math.random() * servers.length)]
      if (server === undefined) {
        throw new TsunagiError('ERR_NOPROC', `no node handles the pattern ${this.normalizePattern(packet.pattern)}`)
      }

      this.#requests.set(id, { server, callback })
      this.#monitor(server)
      // As with the Redis transport, every microservice on the chosen node that handles the pattern replies.
      for (const other of servers) if (other.node === server.node) send(other)
    } catch (err) {
      this.#requests.delete(id)
      callback({ err })
    }
    return () => this.#requests.delete(id)
  }

  protected override async dispatchEvent(packet: ReadPacket): Promise<never> {
    const errors: unknown[] = []
    try {
      const { servers, send } = this.#prepare(packet)
      for (const result of await Promise.allSettled(servers.map(async (server) => send(server)))) {
        if (result.status === 'rejected') errors.push(result.reason)
      }
    } catch (error) {
      errors.push(error)
    }

    // Nest subscribes to the result asynchronously, and would miss a result that is already available.
    await yieldToEventLoop()
    if (errors.length === 0) return undefined as never

    // Log the error, because most applications ignore the result.
    logFailure(await this.#started, errors[0], 'an event could not be sent')
    throw errors[0]
  }

  async #connect(): Promise<void> {
    const node = await this.#started
    this.#running = { node, process: await spawnReceiver(node, this._status$, (message) => this.#receive(message)) }
    // Open `pg` first, so that remote group memberships are known once discovery completes.
    node.pg()
    await node.discovered()
  }

  #prepare(packet: ReadPacket): { servers: readonly Pid[]; send: (server: Pid) => void } {
    if (this.#running === undefined) throw new TsunagiError('ERR_CLOSED', 'the client is closed')
    const { node, process } = this.#running
    const pattern = this.normalizePattern(packet.pattern)
    const message = tuple(process.pid, pattern, JSON.stringify(this.serializer.serialize(packet as never)))
    const servers = node.pg().members(groupName(pattern, this.#options.name))
    return { servers, send: (server) => void node.send(server, message) }
  }

  #monitor(server: Pid): void {
    if (this.#monitored.has(server.key)) return
    this.#monitored.add(server.key)
    this.#running?.process.monitor(server)
  }

  async #receive(message: Term): Promise<void> {
    if (typeof message === 'string') {
      const { id, err, response, isDisposed } = await this.deserializer.deserialize(JSON.parse(message))
      this.#requests.get(id)?.callback({ err, response, isDisposed: isDisposed || Boolean(err) })
      return
    }

    // {'DOWN', Ref, process, Pid, Reason}
    const server = (message as Tuple)[3] as Pid
    this.#monitored.delete(server.key)
    const error = new TsunagiError('ERR_NOCONNECTION', `the microservice on ${server.node} stopped before it replied`)
    this.#fail((request) => request.server.equals(server), error)
  }

  #fail(matches: (request: PendingRequest) => boolean, err: TsunagiError): void {
    for (const [id, request] of this.#requests) {
      if (!matches(request)) continue
      this.#requests.delete(id)
      request.callback({ err })
    }
  }
}

const SHUTDOWN = atom('shutdown')

function groupName(pattern: string, name = 'nestjs'): string {
  return `${name}:${pattern}`
}

function logFailure(node: TsunagiNode, err: unknown, what: string): void {
  node.logger.error({ err }, `nestjs: ${what}: ${errorMessage(err)}`)
}

/** Spawns a process that handles messages until it is stopped or its node closes. */
function spawnReceiver(
  node: TsunagiNode,
  status: { next(status: string): void },
  handle: (message: Term) => Promise<void>,
): Promise<Process> {
  const failed = (err: unknown): void => logFailure(node, err, 'a message could not be handled')
  return new Promise((resolve) => {
    const run = async (self: Process): Promise<void> => {
      status.next('connected')
      resolve(self)
      for await (const message of self) handle(message).catch(failed)
      status.next('disconnected')
    }
    node.spawn(run, { overflow: 'drop', terms: { binaries: 'string' } })
  })
}
