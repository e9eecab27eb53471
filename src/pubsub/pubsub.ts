import type { EventEmitter } from 'node:events'
import type { WaitOptions } from '../base/wait.ts'
import type { StandardSchemaV1 } from '../erlang/kernel/rpc/schema.ts'
import type { Pid, Sendable, Term } from '../erlang/term/index.ts'
import type { ReadyOptions } from './engine.ts'
import type { TopicCount } from './local-delivery.ts'
import type { Presence } from './presence/presence.ts'
import type { PresenceOptions } from './presence/presence-options.ts'
import type { Meta } from './presence/present.ts'
import type { BroadcastOptions, CallbackOptions, ProcessOptions, StreamOptions } from './pubsub-options.ts'
import type { PubSubEvent, PubSubEvents, PubSubStats } from './pubsub-reports.ts'
import type { MessageStream } from './stream.ts'
import type { Subscription } from './subscription.ts'

/**
 * Topics that the nodes of a cluster share. Created by `node.pubsub`.
 *
 * A message arrives at most once, and messages from one node arrive in order. Each subscriber gets its own copy.
 *
 * ```ts
 * const pubsub = node.pubsub('MyApp.PubSub')
 * const subscription = pubsub.subscribe('sensors')
 * pubsub.broadcast('sensors', { temperature: 21.5 })
 * for await (const message of subscription) console.log(message)
 * ```
 */
export interface PubSub extends EventEmitter<PubSubEvents>, AsyncDisposable {
  /** The name without the `Elixir.` prefix. */
  readonly name: string
  /** The name of the engine: `mesh`, `nats`. */
  readonly engine: string
  readonly closed: boolean
  readonly stats: PubSubStats

  /** The topics and patterns with subscriptions on this node, in no particular order. */
  topics(): IterableIterator<TopicCount>

  /** The name of this node. Phoenix.PubSub: `node_name/1`. */
  nodeName(): string

  /** The names of the other nodes in the pub/sub, as far as the engine knows. */
  nodes(): string[]

  /**
   * Resolves when `nodes` other nodes have joined (default 1). With 0, it resolves when the membership of every
   * connected node is known, so that a broadcast reaches all members. In both cases, it also waits until every connected
   * Phoenix node knows that this node has joined, so that their broadcasts arrive. With an engine that has a connection,
   * it resolves when the connection is up and `nodes` other nodes have joined (default 0).
   *
   * @throws TsunagiError `ERR_TIMEOUT` after `timeout` ms (default 5000), `ERR_CLOSED`; the signal's reason
   */
  ready(options?: ReadyOptions): Promise<void>

  /**
   * Subscribes to a topic. The subscription is in effect when this returns. Read it with `for await`, or pass
   * `onMessage` to have a function called for each message, or `to` to have messages sent to a process of this node.
   *
   * @throws OptionError; TsunagiError `ERR_CLOSED`; `ERR_UNSUPPORTED` if the pub/sub has the `publishOnly` option;
   *   `ERR_NOPROC` if the process has terminated
   */
  subscribe<T = Term>(topic: string, options: CallbackOptions<T>): Subscription
  subscribe(topic: string, options: ProcessOptions): Subscription
  subscribe<T = Term>(topic: string, options?: StreamOptions): MessageStream<T>

  /**
   * Closes the subscriptions to a topic and returns how many it closed. With `to`, it closes that process's
   * subscriptions; otherwise it closes all stream and callback subscriptions. Pattern subscriptions stay open.
   *
   * @throws OptionError
   */
  unsubscribe(topic: string, options?: { readonly to?: Pid | undefined }): number

  /**
   * Returns a typed topic. With a schema (from any library that implements Standard Schema), subscribers get only the
   * messages that the schema accepts. They apply its transforms, so broadcast the schema's input.
   *
   * @example
   * const sensors = pubsub.topic<{ celsius: number }>('sensors')
   * sensors.broadcast({ celsius: 21.5 })
   */
  topic<T = Term, Input = unknown>(
    name: string,
    schema?: StandardSchemaV1<Input, T>,
  ): Topic<T, unknown extends Input ? never : Input>

  /**
   * Sends a message to the subscribers of a topic on all nodes. Returns false when a link is over its high-water mark,
   * like `node.send`: then wait for {@link PubSub.drained}. A node whose link is full does not get the message, which
   * is counted as lost.
   *
   * @throws EncodeError with the path to a value that Erlang cannot represent, before any subscriber gets the message;
   *   OptionError if the topic is invalid; TsunagiError `ERR_CLOSED`, `ERR_UNSUPPORTED`, and `ERR_LIMIT` if a value
   *   with `retain` exceeds a default limit
   */
  broadcast(topic: string, message: Sendable, options?: BroadcastOptions): boolean

  /** Like {@link PubSub.broadcast}, but skips a subscription, or the subscriptions of a process, on this node. */
  broadcastFrom(from: Subscription | Pid, topic: string, message: Sendable, options?: BroadcastOptions): boolean

  /** Delivers a message to the subscribers on this node only. */
  localBroadcast(topic: string, message: Sendable, options?: BroadcastOptions): void

  /** Like {@link PubSub.localBroadcast}, but skips a subscription, or the subscriptions of a process. */
  localBroadcastFrom(from: Subscription | Pid, topic: string, message: Sendable, options?: BroadcastOptions): void

  /**
   * Sends a message to the subscribers on one node. As in Phoenix.PubSub, the message is silently discarded if that
   * node is not in the pub/sub.
   */
  directBroadcast(node: string, topic: string, message: Sendable, options?: BroadcastOptions): boolean

  /**
   * Broadcasts an event to a Phoenix channel, like `Endpoint.broadcast`. Sockets that joined the channel get the event.
   * Other subscribers get a `Phoenix.Socket.Broadcast`, see `readBroadcast`. BEAM nodes without Phoenix get nothing.
   *
   * @param payload an object, as for `JSON.stringify`.
   * @throws EncodeError with the path to a value that JSON cannot represent; TsunagiError `ERR_CLOSED`,
   *   `ERR_UNSUPPORTED`; OptionError
   * @example
   * pubsub.channelBroadcast('room:lobby', 'new_msg', { body: 'hello' })
   */
  channelBroadcast(topic: string, event: string, payload: object, from?: Subscription | Pid): boolean

  /**
   * Resolves when all links are below their high-water marks. Wait for it after `broadcast` has returned false. There
   * is no time limit by default.
   *
   * @throws TsunagiError `ERR_TIMEOUT` after `timeout` ms (default: none), `ERR_CLOSED`; the signal's reason
   */
  drained(options?: WaitOptions): Promise<void>

  /**
   * Returns the number of subscriptions to a topic on this and other Tsunagi nodes, by node. BEAM nodes and nodes that
   * do not reply in time are omitted. Pattern subscriptions are not counted.
   *
   * @throws TsunagiError `ERR_CLOSED`; the signal's reason
   */
  count(topic: string, options?: WaitOptions): Promise<Map<string, number>>

  /**
   * Returns a presence: a replicated list of the users on each topic, with metadata. It shares its entries with a
   * `Phoenix.Presence` or `Phoenix.Tracker` of the same name on BEAM nodes. Another call with the same name returns the
   * same object. `M` is the type of the metadata, which is not checked at run time.
   *
   * @throws OptionError, including when the options differ from the first call; TsunagiError `ERR_CLOSED`
   */
  presence<M extends object = Meta>(options: PresenceOptions): Presence<M>

  /** Returns all events from now on as an async iterator. It throws `ERR_LIMIT` if its reader falls too far behind. */
  events(options?: { readonly signal?: AbortSignal | undefined }): AsyncIterableIterator<PubSubEvent> & AsyncDisposable

  /** Closes all subscriptions and presences, then the engine. Idempotent. */
  close(): Promise<void>
}

/** Options for a typed topic, which cannot be a pattern. */
export type Plain<Options> = Omit<Options, 'pattern'>

/**
 * A typed topic, created by `pubsub.topic`. With a schema, every message is validated, including messages from other
 * nodes, and subscribers get the schema's output. Messages that fail validation are dropped as `invalid`.
 */
export interface Topic<T = Term, Input = never> {
  readonly name: string

  /** Like {@link PubSub.subscribe}. */
  subscribe(options: Plain<CallbackOptions<T>> | Plain<ProcessOptions>): Subscription
  subscribe(options?: Plain<StreamOptions>): MessageStream<T>

  /** Like {@link PubSub.broadcast}. */
  broadcast(message: T | Input, options?: BroadcastOptions): boolean

  /** Like {@link PubSub.broadcastFrom}. */
  broadcastFrom(from: Subscription | Pid, message: T | Input, options?: BroadcastOptions): boolean

  /** Like {@link PubSub.localBroadcast}. */
  localBroadcast(message: T | Input, options?: BroadcastOptions): void

  /** Like {@link PubSub.directBroadcast}. */
  directBroadcast(node: string, message: T | Input, options?: BroadcastOptions): boolean

  /** Like {@link PubSub.count}. */
  count(options?: WaitOptions): Promise<Map<string, number>>
}
