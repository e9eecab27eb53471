import { createRequire } from 'node:module'
import type {
  Deserializer,
  IncomingRequest,
  MessageHandler,
  ReadPacket,
  Serializer,
  Transport,
  WritePacket,
} from '@nestjs/microservices'
import { bindContext } from '../base/async-context.ts'
import { errorMessage, TsunagiError } from '../base/errors.ts'
import { withNode } from '../base/node-argument.ts'
import { requireOptional } from '../base/optional-package.ts'
import {
  boolean,
  type Check,
  engine as checkEngine,
  duration,
  instance,
  resolveOptions,
  string,
} from '../base/options.ts'
import { yieldToEventLoop } from '../base/timers.ts'
import type { LocalNodeEvents, TsunagiNode } from '../index.ts'
import type { EngineFactory } from '../pubsub/index.ts'
import { attempt } from './input.ts'
import { NestBalancer } from './nestjs-balancer.ts'
import { type EndpointAddress, type EndpointListener, type NestEndpoint, openMeshEndpoint } from './nestjs-endpoint.ts'
import { RunningHandlers } from './nestjs-handlers.ts'
import { PubSubEndpoint } from './nestjs-pubsub.ts'

const require = createRequire(import.meta.url)
const { BaseRpcContext, ClientProxy, Server } = requireOptional<typeof import('@nestjs/microservices')>(
  '@nestjs/microservices',
  'tsunagi/nestjs',
  () => require('@nestjs/microservices'),
)

/** How long a closing server waits for the requests that are on their way to it. */
const TRANSIT_TIMEOUT_MS = 1_000
const DEFAULT_GRACE_PERIOD_MS = 10_000

/** Options for {@link TsunagiClient}. The client also accepts a promise of a node. */
export interface TsunagiClientOptions<Node = TsunagiNode> {
  /** Returned by `startNode`, with or without `await`. */
  readonly node: Node
  /** Clients send only to servers with the same name. Default `'nestjs'`. */
  readonly name?: string | undefined
  /**
   * A pub/sub engine that carries the messages, such as `nats()`. Clients and servers must use the same one. Default:
   * the connections between nodes.
   */
  readonly engine?: EngineFactory | undefined
  readonly serializer?: Serializer | undefined
  readonly deserializer?: Deserializer | undefined
}

/** Options for {@link TsunagiServer}. The server also accepts a promise of a node. */
export interface TsunagiServerOptions<Node = TsunagiNode> extends TsunagiClientOptions<Node> {
  /** Whether `close` waits for in-flight handlers. `node.leave()` always does. Default true. */
  readonly gracefulShutdown?: boolean | undefined
  /** How long `close` waits for in-flight handlers, in milliseconds. Default 10,000. */
  readonly gracePeriod?: number | undefined
}

const withMethod =
  (method: string): Check<object> =>
  (value, option) =>
    instance(value, option, `an object with ${method}()`, (it) => method in it)
const CLIENT_RULES = {
  name: [string],
  engine: [checkEngine],
  serializer: [withMethod('serialize')],
  deserializer: [withMethod('deserialize')],
} as const
const SERVER_RULES = { ...CLIENT_RULES, gracefulShutdown: [boolean], gracePeriod: [duration] } as const

/** Transport ID that restricts a handler to {@link TsunagiServer}: `@MessagePattern('sum', TSUNAGI)`. */
export const TSUNAGI: unique symbol = Symbol.for('tsunagi')

/** The listener signatures for node events, as accepted by `on`. */
type NodeListeners = { [K in keyof LocalNodeEvents]: (...args: LocalNodeEvents[K]) => void }

/** The endpoint of a client or a server, and its node. */
interface Running {
  readonly node: TsunagiNode
  readonly endpoint: NestEndpoint
}

interface RunningServer extends Running {
  readonly handlers: RunningHandlers
}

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
  #running: RunningServer | undefined
  /** For the context of each event, a function that starts to count its handler as running. */
  readonly #events = new WeakMap<object, () => () => void>()

  /** @throws OptionError */
  constructor(options: TsunagiServerOptions<TsunagiNode | Promise<TsunagiNode>>) {
    super()
    resolveOptions(options, '{ node }', SERVER_RULES, '', ['node'])
    this.#options = options
    this.#started = withNode(options.node, (node) => node)
    this.initializeSerializer(options as never)
    this.initializeDeserializer(options as never)
  }

  override async listen(callback: (error?: unknown) => void): Promise<void> {
    try {
      const node = await this.#started
      const handlers = new RunningHandlers(node)
      const endpoint: NestEndpoint = await openEndpoint(node, this.#options, this._status$, {
        request: (client, pattern, packet) => this.#receive({ node, endpoint, handlers }, client, pattern, packet),
      })
      this.#running = { node, endpoint, handlers }
      endpoint.serve([...this.messageHandlers.keys()])
      callback()
    } catch (error) {
      callback(error)
    }
  }

  override async close(): Promise<void> {
    const { gracefulShutdown = true, gracePeriod = DEFAULT_GRACE_PERIOD_MS } = this.#options
    const running = this.#running
    this.#running = undefined
    if (running === undefined || running.node.closed) return

    await running.endpoint.withdraw(TRANSIT_TIMEOUT_MS)
    await yieldToEventLoop()
    if (gracefulShutdown) await running.handlers.finished(gracePeriod)
    running.endpoint.close()
  }

  /** Adds a listener for a node event, such as `nodeup`. */
  override on<K extends keyof NodeListeners>(event: K, listener: NodeListeners[K]): void {
    void withNode(this.#options.node, (node) => node.on(event, listener as never))
  }

  /** Returns the `node` option as it was passed, which may be a promise. */
  override unwrap<T = TsunagiNode>(): T {
    return this.#options.node as T
  }

  /**
   * Nest subscribes to the stream of an event's handler, which every interceptor creates, and does not tell when it
   * ends. For an event, the returned handler therefore consumes the stream itself.
   *
   * @internal
   */
  override getHandlerByPattern(pattern: string): MessageHandler | null {
    const handler = super.getHandlerByPattern(pattern)
    if (!handler) return null

    const runEvent = async (data: unknown, context: unknown, end: () => void): Promise<void> => {
      try {
        const stream = this.transformToObservable(await handler(data, context))
        // Nest ignores a stream's error too, because its exception filters have already seen it.
        await new Promise<void>((resolve) => stream.subscribe({ error: () => resolve(), complete: resolve }))
      } finally {
        end()
      }
    }
    return Object.assign((data: unknown, context: object) => {
      const start = this.#events.get(context)
      return start === undefined ? handler(data, context) : runEvent(data, context, start())
    }, handler)
  }

  async #receive(server: RunningServer, client: EndpointAddress, pattern: string, text: string): Promise<void> {
    // The deserializer may be asynchronous, and only its result tells a request from an event.
    const end = server.handlers.start('event', pattern)
    try {
      const packet: Partial<IncomingRequest> & ReadPacket = await this.deserializer.deserialize(JSON.parse(text), {
        channel: pattern,
      })
      const context = new TsunagiContext([pattern, client.node, packet.metadata])
      const { id } = packet
      // This is not awaited, because from here on it counts as a request.
      if (id !== undefined) return this.#handleRequest(server, client, { ...packet, id }, context)

      // An application's `onProcessingStartHook` can keep `handleEvent` from waiting for the handler.
      this.#events.set(context, () => server.handlers.start('event', pattern))
      await this.handleEvent(pattern, packet, context)
    } finally {
      end()
    }
  }

  async #handleRequest(
    { node, endpoint, handlers }: RunningServer,
    client: EndpointAddress,
    { id, data }: IncomingRequest,
    context: TsunagiContext,
  ): Promise<void> {
    const pattern = context.getPattern()
    const end = handlers.start('request', pattern)
    const reply = (response: WritePacket): Promise<void> =>
      endpoint.reply(client, JSON.stringify(this.serializer.serialize({ ...response, id })))
    const respond = async (response: WritePacket): Promise<void> => {
      try {
        await reply(response)
      } catch (err) {
        // For example, the result cannot be serialized as JSON. Nest 11 would leave the client waiting.
        logFailure(node, err, `the reply to ${pattern} could not be sent`)
        // This fails too if the connection is gone, and Nest 11 would leave that rejection unhandled.
        await reply({ err: { status: 'error', message: 'Internal server error' }, isDisposed: true }).catch(() => {})
      } finally {
        if (response.isDisposed) end()
      }
    }

    try {
      const handler = this.getHandlerByPattern(pattern)
      if (handler === null) return await respond({ err: `there is no handler for ${pattern}`, isDisposed: true })
      const handle = async () => this.transformToObservable(await handler(data, context))
      // Nest 11 has no `handleRequest`.
      if (this.handleRequest === undefined) this.send(await handle(), respond)
      else await this.handleRequest(context, handle, respond)
    } catch (error) {
      end()
      throw error
    }
  }
}

interface PendingRequest {
  readonly server: EndpointAddress
  readonly callback: (reply: WritePacket) => void
}

interface PreparedPacket {
  readonly endpoint: NestEndpoint
  readonly pattern: string
  readonly text: string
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
  readonly #started: Promise<TsunagiNode>
  #running: (Running & { readonly balancer: NestBalancer }) | undefined
  /** Replies that have arrived, but are still being deserialized. */
  readonly #arrivedReplies = new Set<unknown>()
  #connected: Promise<void> | undefined

  /** @throws OptionError */
  constructor(options: TsunagiClientOptions<TsunagiNode | Promise<TsunagiNode>>) {
    super()
    resolveOptions(options, '{ node }', CLIENT_RULES, '', ['node'])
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
    this.#running?.endpoint.close()
    this.#running?.balancer.close()
    this.#connected = undefined
    this.#running = undefined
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
    const reply = bindContext(callback)
    let isWanted = true
    const prepared = attempt(() => this.#prepare(packet))
    const lateServer = this.#running?.endpoint.awaitServer?.(this.normalizePattern(packet.pattern))
    if (lateServer === undefined) this.#request(id, prepared, reply)
    else void lateServer.then(() => isWanted && this.#request(id, prepared, reply))

    return () => {
      isWanted = false
      this.#requests.delete(id)
    }
  }

  #request(id: string, prepared: () => PreparedPacket, callback: PendingRequest['callback']): void {
    try {
      if (this.#running === undefined) throw new TsunagiError('ERR_CLOSED', 'the client is closed')
      const { endpoint, pattern, text } = prepared()
      const servers = endpoint.servers(pattern)
      const server = this.#running?.balancer.choose(servers)
      if (server === undefined) {
        throw endpoint.isCutOff
          ? unreachable()
          : new TsunagiError('ERR_NOPROC', `no node handles the pattern ${pattern}`)
      }

      this.#requests.set(id, { server, callback })
      endpoint.monitor(server)
      // As with the Redis transport, every microservice on the chosen node that handles the pattern replies.
      for (const other of servers) if (other.node === server.node) endpoint.request(other, pattern, text)
    } catch (err) {
      this.#requests.delete(id)
      callback({ err })
    }
  }

  protected override async dispatchEvent(packet: ReadPacket): Promise<never> {
    const errors: unknown[] = []
    try {
      const { endpoint, pattern, text } = this.#prepare(packet)
      // The engine would buffer the event, so a caller that retries would send it twice.
      if (endpoint.isCutOff) throw unreachable()
      endpoint.broadcast?.(pattern, text)
      const servers = endpoint.broadcast === undefined ? endpoint.servers(pattern) : []
      const send = async (server: EndpointAddress) => endpoint.request(server, pattern, text)
      for (const result of await Promise.allSettled(servers.map(send))) {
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
    const endpoint: NestEndpoint = await openEndpoint(node, this.#options, this._status$, {
      reply: (packet) => this.#receive(packet),
      serverDown: (server) => void this.#serverDown(server),
      closed: () => {
        if (this.#running?.endpoint !== endpoint) return
        this.#fail(() => true, new TsunagiError('ERR_CLOSED', 'the client or its node was closed'))
      },
    })
    this.#running = { node, endpoint, balancer: new NestBalancer(node.clock, endpoint) }
    await endpoint.discover()
  }

  #prepare(packet: ReadPacket): PreparedPacket {
    if (this.#running === undefined) throw new TsunagiError('ERR_CLOSED', 'the client is closed')
    const { endpoint } = this.#running
    const pattern = this.normalizePattern(packet.pattern)
    const text = JSON.stringify(this.serializer.serialize(packet as never))
    return { endpoint, pattern, text }
  }

  async #receive(packet: string): Promise<void> {
    const reply = this.deserializer.deserialize(JSON.parse(packet))
    this.#arrivedReplies.add(reply)
    try {
      const { id, err, response, isDisposed } = await reply
      this.#requests.get(id)?.callback({ err, response, isDisposed: isDisposed || Boolean(err) })
    } finally {
      this.#arrivedReplies.delete(reply)
    }
  }

  async #serverDown({ key, node }: EndpointAddress): Promise<void> {
    // A server's last replies can arrive together with the news that it has stopped.
    if (this.#arrivedReplies.size > 0) await Promise.allSettled(this.#arrivedReplies)
    const error = new TsunagiError('ERR_NOCONNECTION', `the microservice on ${node} stopped before it replied`)
    this.#fail((request) => request.server.key === key, error)
  }

  #fail(matches: (request: PendingRequest) => boolean, err: TsunagiError): void {
    for (const [id, request] of this.#requests) {
      if (!matches(request)) continue
      this.#requests.delete(id)
      request.callback({ err })
    }
  }
}

function unreachable(): TsunagiError {
  return new TsunagiError('ERR_NOCONNECTION', 'the broker is unreachable')
}

function logFailure(node: TsunagiNode, err: unknown, what: string): void {
  node.logger.error({ err }, `nestjs: ${what}: ${errorMessage(err)}`)
}

async function openEndpoint(
  node: TsunagiNode,
  { engine, name = 'nestjs' }: TsunagiClientOptions<unknown>,
  status: { next(status: string): void },
  handlers: Pick<EndpointListener, 'request' | 'reply' | 'serverDown' | 'closed'>,
): Promise<NestEndpoint> {
  const listener: EndpointListener = {
    ...handlers,
    status: (value) => status.next(value),
    failed: (err) => logFailure(node, err, 'a message could not be handled'),
  }
  return engine === undefined
    ? openMeshEndpoint(node, name, listener)
    : new PubSubEndpoint(node, name, engine, listener)
}
