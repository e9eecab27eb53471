import type { Clock } from '../base/clock.ts'
import type { TsunagiError } from '../base/errors.ts'
import type { Logger } from '../base/logger.ts'
import type { Defined } from '../base/options.ts'
import type { WaitOptions } from '../base/wait.ts'
import type { Atom, DecodeOptions, Term, TermOptions } from '../erlang/term/index.ts'
import type { LocalNode } from '../node/local-node.ts'
import type { Dispatcher, Overflow } from './delivery.ts'
import type { RetainedStamp, RetainedValues, RetainOptions } from './retained.ts'

/** Why messages were lost. */
export type DropCause =
  /** More than `limits.linkMax` bytes are queued for a node, or the engine's connection is full. */
  | 'link-full'
  /** A node has used up its atom quota: `limits.peerAtoms`, `limits.keyAtoms`. */
  | 'atom-limit'
  /** The buffer of a subscription was full. An iterator that throws because of that counts once. */
  | 'slow-subscriber'
  /** The subscribed process has terminated, for example because its mailbox was full. */
  | 'no-process'
  /** The message is malformed, its topic is not a string, or this node lacks one of its registered types. */
  | 'undecodable'
  /** The message names a dispatcher that the receiving node does not have. */
  | 'unknown-dispatcher'
  /** The schema of a typed topic rejected the message. */
  | 'invalid'
  /** The engine has no connection, or lost messages on it. */
  | 'disconnected'
  /** The engine's server denied permission. */
  | 'refused'
  /** The message is larger than the engine's server accepts, or other nodes' retained values exceed the default limits. */
  | 'too-large'

/** Details of a loss, for events and logs. */
export interface DropDetail {
  readonly topic?: string
  /** The node that the message came from or was sent to. */
  readonly node?: string
  readonly error?: unknown
}

/** The optional features of an engine. Using an unsupported feature throws `ERR_UNSUPPORTED`. */
export interface EngineCapabilities {
  /** A broadcast can name the dispatcher that receiving nodes use. */
  readonly dispatchers: boolean
  /** Retained values are replicated, so that late subscribers on every node can get the latest value. */
  readonly retained: boolean
}

/** A message to send. */
export interface Outgoing {
  readonly topic: string
  readonly message: Term
  /** Undefined for the default dispatcher. */
  readonly dispatcher: Atom | undefined
  /** Whether keys of plain objects are encoded as binaries instead of atoms. */
  readonly stringKeys: boolean
  /** Set if the receiving nodes should retain the message. */
  readonly retained: RetainedStamp | undefined
  /** @internal Set for Tsunagi's own messages, which must be split if they exceed the engine's size limit. */
  readonly isSplittable?: boolean
}

/** A message received from another node. */
export interface Incoming {
  readonly topic: string
  /** Decoded with {@link EngineContext.terms}. */
  readonly message: Term
  /** The sending node, taken from the connection rather than the message. Undefined if it cannot be verified. */
  readonly node: string | undefined
  /** Undefined for the default dispatcher. */
  readonly dispatcher: Atom | undefined
  readonly retained?: RetainedStamp | undefined
  /** Size on the wire. Counts against the mailbox limits of subscribed processes. */
  readonly bytes: number
  /**
   * Decodes the message again, for a subscription with its own decode options. Only called before `deliver` returns.
   *
   * @throws DecodeError if these options cannot represent the message
   */
  readonly as: (terms: DecodeOptions) => Term
}

/** The options of a pub/sub with all defaults filled in. */
export interface ResolvedPubSubOptions {
  readonly engine: EngineFactory
  readonly publishOnly: boolean
  readonly capacity?: number | undefined
  readonly overflow?: Overflow | undefined
  /** Undefined if this node does not retain values. */
  readonly retain: Defined<RetainOptions> | undefined
  readonly dispatchers: ReadonlyMap<string, Dispatcher>
  readonly terms: Defined<TermOptions>
}

/** The parts of the local node that engines can use. */
export type PubSubHost = Pick<LocalNode, 'name' | 'creation' | 'pg' | 'rpc' | 'call' | 'drained' | 'whereis'>

/** The pub/sub, as its engine sees it. None of the methods throws. */
export interface EngineContext {
  /** The name of the pub/sub without the `Elixir.` prefix: `MyApp.PubSub`. */
  readonly name: string
  /** The local node. */
  readonly host: PubSubHost
  readonly options: ResolvedPubSubOptions
  readonly clock: Clock
  readonly logger: Logger
  /** How to decode messages. These options can represent every term. */
  readonly terms: DecodeOptions
  /** Delivers a message to the subscribers of this node. */
  deliver(incoming: Incoming): void
  /** Reports lost messages. They are counted, emitted as `dropped`, and logged with rate limiting. */
  dropped(cause: DropCause, count: number, detail?: DropDetail): void
  /** Reports that the engine's connection, if it has one, is up or down. The initial state is down. */
  connected(up: boolean, error?: TsunagiError): void
  /** Reports that another node has joined this pub/sub. */
  nodeUp(name: string): void
  /** Reports that another node has left this pub/sub or became unreachable. */
  nodeDown(name: string): void
  /** Whether a topic or a matching pattern has a subscription on this node. */
  hasSubscribers(topic: string): boolean
  /** The number of subscriptions to a topic on this node, excluding pattern subscriptions. */
  localCount(topic: string): number
  /** The retained values of this node. Undefined when it keeps none. */
  readonly retained: RetainedValues | undefined
  /**
   * Stores a value that another node had retained. `message` must be decoded without loss (`binaries: 'auto'`,
   * `maps: 'map'`, `floats: 'exact'`). Returns false if this node already has a newer value.
   */
  restored(topic: string, stamp: RetainedStamp, message: Term): boolean
}

/** Options for `pubsub.ready`. */
export interface ReadyOptions extends WaitOptions {
  /**
   * The number of other nodes to wait for. Default 1 for the mesh, 0 for an engine with a connection. See
   * `pubsub.ready`.
   */
  readonly nodes?: number | undefined
}

/**
 * Carries the messages of one pub/sub between nodes. The pub/sub itself delivers messages to local subscribers,
 * including messages that were broadcast on the same node.
 */
export interface Engine {
  /**
   * Resolves when `nodes` other nodes have joined (mesh), or when the connection is up. Rejects with `ERR_TIMEOUT`,
   * `ERR_CLOSED`.
   */
  ready(options: ReadyOptions): Promise<void>
  /**
   * Called with `on: true` for the first subscription to a topic or pattern on this node, and with `on: false` after
   * the last subscription closes. For engines whose broker filters by topic. Patterns use the `subscribe` syntax:
   * `sensor:*`.
   */
  interest?(kind: 'topic' | 'pattern', topic: string, on: boolean): void
  /**
   * Sends a message to all other nodes. Returns false when a link or connection is over its high-water mark, like
   * `node.send`. Losses are reported with `context.dropped`.
   *
   * @throws EncodeError with the path to the value, before the message is sent to any node
   */
  broadcast(outgoing: Outgoing): boolean
  /** Sends a message to one other node. @throws EncodeError */
  direct(node: string, outgoing: Outgoing): boolean
  /**
   * Resolves when all links or connections are below their high-water marks. Callers wait for it after `broadcast` has
   * returned false. Rejects with `ERR_TIMEOUT`, `ERR_CLOSED`.
   */
  drained(options: WaitOptions): Promise<void>
  /** The names of the other nodes in the pub/sub. */
  nodes(): readonly string[]
  /** The number of subscriptions to a topic on each other node. Nodes that do not reply in time are omitted. */
  count(topic: string, options: WaitOptions): Promise<ReadonlyMap<string, number>>
  /** Whether the broker confirms that a node is not connected to it. Must not reject. */
  isDetached?(node: string): Promise<boolean>
  /** Called when the application uses a feature that needs unique node names. */
  markNamesAsUsed?(): void
  /** Resolves when no broadcast is waiting for node discovery. Must not reject. */
  flush?(): Promise<void>
  /** Stops receiving. Local broadcasts are still sent to other nodes. Called when the node is about to stop. */
  withdraw?(): void
  /** Releases all resources. Idempotent. */
  close(): Promise<void> | void
}

/** Creates the engine of a pub/sub. Returned by `mesh()` and `nats()`. */
export interface EngineFactory {
  /** Shown in logs and by `inspect`: `mesh`. */
  readonly name: string
  /** @internal */
  readonly capabilities: EngineCapabilities
  /** @internal @throws OptionError, TsunagiError `ERR_NAME_TAKEN` */
  open(context: EngineContext): Engine
  /** @internal Whether `other` creates an engine with the same settings. Default: whether it is the same object. */
  same?(other: EngineFactory): boolean
}
