import { randomInt } from 'node:crypto'
import { isDeepStrictEqual } from 'node:util'
import type { NatsConnection } from '@nats-io/transport-node'
import { OptionError, TsunagiError } from '../../../base/errors.ts'
import { integer, type Resolved, string, withoutUndefined } from '../../../base/options.ts'
import { abortable, deferred, type WaitOptions, withTimeout } from '../../../base/wait.ts'
import { typesOf } from '../../../erlang/term/type-registry.ts'
import { internalsOf } from '../../../node/internals.ts'
import type { ReadinessSource } from '../../../node/readiness.ts'
import type { ShutdownParticipant } from '../../../node/shutdown.ts'
import type { Engine, EngineContext, EngineFactory, Outgoing, ReadyOptions } from '../../../pubsub/engine.ts'
import {
  type ConnectionSource,
  NatsClient,
  type NatsConnectionOptions,
  type NatsError,
  resolveNatsOptions,
} from '../connection.ts'
import { NatsInterests } from './interests.ts'
import { NatsMembers } from './members.ts'
import { defaultPrefix, SENDER_ID_LIMIT, Subjects } from './packet.ts'
import { NatsOutbox, NatsPublisher } from './publisher.ts'
import { NatsReceiver, Sequences } from './receiver.ts'

interface EngineOptions {
  /**
   * The prefix of all subjects. Only nodes with equal prefixes share messages. Default `tsunagi.` and the node's cluster
   * name, such as `tsunagi.shop`. Without a cluster name, `node.pubsub` throws `OptionError` unless it is set.
   */
  readonly prefix?: string | undefined
  /** Bytes to buffer while disconnected. Messages beyond this limit are dropped and counted. Default 8 MiB. */
  readonly buffer?: number | undefined
  /** The heartbeat interval, in milliseconds. Default 10,000. */
  readonly heartbeatInterval?: number | undefined
  /** The number of missed heartbeats after which a node is removed from the pub/sub. Default 3. */
  readonly silentHeartbeats?: number | undefined
}

/** Options for {@link nats}, including the connection options. */
export interface NatsOptions extends NatsConnectionOptions, EngineOptions {}

const DAY_MS = 24 * 60 * 60 * 1000

const RULES = {
  prefix: [subjectPrefix],
  buffer: [integer(0, 2 ** 31), 8 * 1024 * 1024],
  heartbeatInterval: [integer(10, DAY_MS, 'milliseconds'), 10_000],
  silentHeartbeats: [integer(2, 1000), 3],
} as const

type Setup = Resolved<typeof RULES> & ConnectionSource

interface NatsFactory extends EngineFactory {
  /** A function, so that printing or serializing the factory does not show the credentials. */
  readSetup(): Setup
}

/**
 * Carries messages over a NATS server or cluster. Use it for clusters that are too large for a full mesh, or for nodes
 * that cannot reach each other. Nodes need no direct connections, and can connect to different servers of a NATS
 * cluster. Only Tsunagi nodes can participate, and each needs a unique `name`.
 *
 * The engine reconnects indefinitely, even if the first attempt fails; `pubsub.ready()` rejects with the reason.
 * Delivery is at most once, and messages from one node arrive in order.
 *
 * Requires version 3 of the `@nats-io/transport-node` package, and NATS server 2.9 or later.
 *
 * @throws OptionError. If the package is missing, `pubsub.ready()` rejects with `ERR_PACKAGE_MISSING`.
 *
 * @example
 * const pubsub = node.pubsub('MyApp.PubSub', { engine: nats({ servers: 'nats.internal:4222', token }) })
 * await pubsub.ready()
 */
export function nats(options: NatsOptions = {}): EngineFactory {
  const setup = resolveNatsOptions(options, RULES)
  const factory: NatsFactory = {
    name: 'nats',
    capabilities: { dispatchers: false, retained: false },
    open: (context) => new NatsEngine(context, setup),
    readSetup: () => setup,
    same(other) {
      const theirs = (other as Partial<NatsFactory>).readSetup?.()
      return theirs?.connection === setup.connection && isDeepStrictEqual(theirs, setup)
    },
  }
  return factory
}

function subjectPrefix(value: unknown): string {
  const prefix = string(value, 'prefix')
  if (/^[\w-]+(\.[\w-]+)*$/.test(prefix) && prefix.length <= 256) return prefix
  throw new OptionError('prefix', value, 'letters, digits, "-" and "_", in dot-separated tokens')
}

/** Carries the messages of one pub/sub over NATS. `packet.ts` describes the subjects and the format. */
class NatsEngine implements Engine {
  readonly #context: EngineContext
  /**
   * Identifies this engine instance, so that receivers can tell when its sequence numbers restart, and so that the
   * engine can ignore its own echo.
   */
  readonly #sender = randomInt(1, SENDER_ID_LIMIT)
  readonly #outbox: NatsOutbox
  readonly #publisher: NatsPublisher
  readonly #interests: NatsInterests
  readonly #members: NatsMembers
  readonly #session: NatsClient
  readonly #maxSplitBytes: number
  /** Keeps the node unready until the first connection. A later outage affects all nodes, so it must not. */
  readonly #firstConnection: ReadinessSource
  readonly #leaveShutdown: () => void
  /** Why there is no connection. */
  #reason: TsunagiError | undefined
  /** Resolved and replaced when the connection or the members change. */
  #change = deferred()
  #closed: Promise<void> | undefined

  constructor(context: EngineContext, setup: Setup) {
    const { clusters, limits, readiness, shutdown } = internalsOf(context.host)
    const node = context.host.name
    const subjects = new Subjects(setup.prefix ?? defaultPrefix(clusters.label), context.name)
    this.#context = context
    this.#maxSplitBytes = limits.fragmentedBytes
    this.#firstConnection = {
      description: `the NATS connection of pub/sub ${context.name}`,
      needsQuorum: false,
      hasCaughtUp: false,
    }
    readiness.add(this.#firstConnection)
    this.#leaveShutdown = shutdown.add(this.#finalFlush())

    this.#outbox = new NatsOutbox({
      limits,
      buffer: setup.buffer,
      dropped: (cause, count) => context.dropped(cause, count, withoutUndefined({ error: this.#reason })),
    })

    const sender = this.#sender
    this.#publisher = new NatsPublisher({ sender, node, subjects, outbox: this.#outbox, types: typesOf(context.terms) })
    this.#members = new NatsMembers({
      ...setup,
      context,
      sender,
      subjects,
      send: (subject, packet) => this.#sendToMembers(subject, packet),
      joined: () => this.#changed(),
    })

    const sequences = new Sequences((subject) => subjects.topicOf(subject))
    const receiver = new NatsReceiver({ context, sender, subjects, sequences, members: this.#members })
    this.#interests = new NatsInterests(subjects, sequences, receiver.receive)
    this.#interests.keep(subjects.ofNode(node))
    this.#interests.keep(subjects.members)

    this.#session = new NatsClient(setup, context.clock, {
      up: (connection) => this.#up(connection),
      down: (error) => this.#down(error),
      refused: (error, operation) => this.#refused(error, operation),
    })
  }

  async ready({ nodes = 0, timeout = 5000, signal }: ReadyOptions): Promise<void> {
    await withTimeout(
      { timeout, signal, clock: this.#context.clock },
      () => this.#notReady(nodes, timeout),
      (limit) => this.#untilReady(nodes, limit),
    )
  }

  interest(kind: 'topic' | 'pattern', topic: string, on: boolean): void {
    this.#interests.set(kind, topic, on)
  }

  broadcast({ topic, message, stringKeys, isSplittable }: Outgoing): boolean {
    this.#publisher.publish(topic, message, stringKeys, isSplittable ? this.#maxSplitBytes : 0)
    return !this.#outbox.isFull
  }

  direct(node: string, { topic, message, stringKeys, isSplittable }: Outgoing): boolean {
    this.#publisher.publishTo(node, topic, message, stringKeys, isSplittable ? this.#maxSplitBytes : 0)
    return !this.#outbox.isFull
  }

  nodes(): readonly string[] {
    return this.#members.names
  }

  count(topic: string, options: WaitOptions): Promise<ReadonlyMap<string, number>> {
    return this.#members.count(topic, options)
  }

  markNamesAsUsed(): void {
    this.#members.sharedNames.markNamesAsUsed()
  }

  async isDetached(node: string): Promise<boolean> {
    const { connection } = this.#session
    return connection !== undefined && (await this.#members.isDetached(node, connection))
  }

  /** Resolves when the outbox is below its high-water mark. */
  async drained(options: WaitOptions): Promise<void> {
    const limits = { clock: this.#context.clock, ...options }
    await withTimeout(limits, 'the NATS server did not confirm all messages', this.#outbox.whenWritable())
    if (this.#closed !== undefined) throw new TsunagiError('ERR_CLOSED', `the pub/sub ${this.#context.name} is closed`)
  }

  withdraw(): void {
    this.#publisher.flush()
    this.#members.leave()
    this.#interests.withdraw()
  }

  close(): Promise<void> {
    this.#closed ??= this.#close()
    return this.#closed
  }

  /**
   * Makes a leaving node wait until the server has confirmed its broadcasts, even if it has to connect first. This
   * happens after the drain, so that it covers the last calls' broadcasts, and an outage does not use up their time.
   */
  #finalFlush(): ShutdownParticipant {
    let state: 'due' | 'running' | 'settled' = 'due'
    const { shutdown } = internalsOf(this.#context.host)
    const settle = (): void => {
      state = 'settled'
      shutdown.poll()
    }

    return {
      has: (kind) => kind === 'output' && state === 'running',
      advance: (phase) => {
        if (phase === 'close' && state === 'running')
          shutdown.cutShort('broadcasts may not have reached NATS', [this.#context.name])
        if (phase !== 'handover' || state !== 'due') return
        this.#publisher.flush()
        if (this.#outbox.isEmpty) return
        state = 'running'
        this.#untilReady(0, new AbortController().signal).then(settle, settle)
      },
    }
  }

  async #close(): Promise<void> {
    internalsOf(this.#context.host).readiness.delete(this.#firstConnection)
    this.#leaveShutdown()
    this.#publisher.flush()
    this.#members.close()
    this.#interests.close()
    this.#outbox.end()
    this.#changed()
    await this.#session.close()
  }

  #up(connection: NatsConnection): void {
    internalsOf(this.#context.host).readiness.delete(this.#firstConnection)
    this.#reason = undefined
    this.#interests.open(connection)
    this.#members.open()
    this.#outbox.open(connection)
    this.#context.connected(true)
    this.#changed()
  }

  #down(error: TsunagiError): void {
    this.#reason = error
    this.#outbox.close()
    this.#context.connected(false, error)
    this.#changed()
  }

  #refused(error: NatsError, operation: string | undefined): void {
    const { subject = '' } = error.cause as { subject?: string }
    if (operation === 'publish' && this.#members.refused(subject)) return
    if (operation === 'publish') this.#context.dropped('refused', 1, { error })
    else
      this.#context.logger.warn({ name: this.#context.name, error }, `pub/sub ${this.#context.name}: ${error.message}`)
  }

  /** Sends a membership message. It is dropped while disconnected, because it would be stale after a reconnect. */
  #sendToMembers(subject: string, packet: Buffer): void {
    // As on the mesh, neither a count nor its reply may overtake the sender's earlier broadcasts.
    this.#publisher.flush()
    try {
      this.#session.connection?.publish(subject, packet)
    } catch {
      // The connection was closed, and the session has not reported it yet.
    }
  }

  async #untilReady(nodes: number, signal: AbortSignal): Promise<void> {
    for (;;) {
      if (this.#closed !== undefined) throw new TsunagiError('ERR_CLOSED', 'the pub/sub is closed')
      if (this.#session.failure !== undefined) throw this.#session.failure

      const changed = this.#change.promise
      const { connection } = this.#session
      if (connection !== undefined && this.#members.names.length >= nodes) {
        // The server replies only after it has processed all earlier messages, including the subscriptions.
        const answered = await abortable(
          connection.flush().then(
            () => true,
            () => false,
          ),
          signal,
        )
        if (answered) return
      }

      await abortable(changed, signal)
    }
  }

  #notReady(nodes: number, timeout: number): TsunagiError {
    const { names } = this.#members
    const why =
      this.#session.connection !== undefined
        ? `${names.length} of ${nodes} nodes have joined`
        : (this.#reason?.message ?? `no response from ${this.#session.servers}`)
    const text = `pub/sub ${this.#context.name} was not ready within ${Math.round(timeout)} ms: ${why}`
    return new TsunagiError('ERR_TIMEOUT', text, { cause: this.#reason })
  }

  #changed(): void {
    this.#change.resolve()
    this.#change = deferred()
  }
}
