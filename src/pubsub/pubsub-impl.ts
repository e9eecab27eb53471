import { EventEmitter } from 'node:events'
import { inspect } from 'node:util'
import { OptionError, TsunagiError } from '../base/errors.ts'
import { rejectUnknownEvents } from '../base/events.ts'
import { BEFORE_WITHDRAWAL, INTERNAL_PROTOCOL, USES_NODE_NAMES } from '../base/internal-protocol.ts'
import { instance, integer, plainObject, rejectUnknownOptions, string, withDefaults } from '../base/options.ts'
import { deferred, WAIT_OPTIONS, type WaitOptions } from '../base/wait.ts'
import { checkSchema, type StandardSchemaV1 } from '../erlang/kernel/rpc/schema.ts'
import { Pid, type Sendable, type Term } from '../erlang/term/index.ts'
import { fromIncomingTerm } from '../erlang/term/json-values.ts'
import { findTypeFailure } from '../erlang/term/opaque-value.ts'
import { typesOf } from '../erlang/term/type-registry.ts'
import { internalsOf } from '../node/internals.ts'
import type { LocalNode } from '../node/local-node.ts'
import { SharedMessage } from './delivery.ts'
import type {
  DropCause,
  Engine,
  EngineContext,
  Incoming,
  Outgoing,
  ReadyOptions,
  ResolvedPubSubOptions,
} from './engine.ts'
import { type ExcludeFilter, LocalDelivery, Subscribers, type TopicCount } from './local-delivery.ts'
import { OutgoingMessages } from './outgoing-messages.ts'
import { type Presence, Presences } from './presence/presence.ts'
import type { PresenceOptions } from './presence/presence-options.ts'
import type { PubSub, Topic } from './pubsub.ts'
import {
  type BroadcastOptions,
  type CallbackOptions,
  checkTopic,
  differingOption,
  type ProcessOptions,
  type StreamOptions,
  tolerantTerms,
} from './pubsub-options.ts'
import { type PubSubEvent, type PubSubEvents, PubSubReports, type PubSubStats } from './pubsub-reports.ts'
import { Replay } from './replay.ts'
import { type RetainedStamp, RetainedValues, type RetainOptions } from './retained.ts'
import type { MessageStream } from './stream.ts'
import { SchemaGate, type Subscription, SubscriptionImpl } from './subscription.ts'
import { SubscriptionFactory } from './subscription-factory.ts'
import { createTopic } from './topic.ts'

export class PubSubImpl extends EventEmitter<PubSubEvents> implements PubSub {
  readonly name: string
  readonly #host: LocalNode
  readonly #options: ResolvedPubSubOptions
  readonly #onClose: () => void
  readonly #reports: PubSubReports
  readonly #subscribers: Subscribers
  readonly #subscriptions: SubscriptionFactory
  readonly #local: LocalDelivery
  /** Undefined, along with `#replay`, if this node does not retain values. */
  readonly #retained: RetainedValues | undefined
  readonly #replay: Replay | undefined
  readonly #messages: OutgoingMessages
  readonly #engine: Engine
  readonly #presences: Presences
  #published = 0
  #received = 0
  /** The number of broadcasts by topic; undefined while counting is off. */
  #topicCounts: Map<string, number> | undefined
  #withdrawn = false
  #closed = false
  #closing: Promise<void> | undefined

  /**
   * Use `node.pubsub`.
   *
   * @param chosenLimits the `retain` option before its defaults were applied
   * @throws OptionError, TsunagiError `ERR_NAME_TAKEN`
   */
  constructor(
    name: string,
    options: ResolvedPubSubOptions,
    host: LocalNode,
    onClose: () => void,
    chosenLimits: RetainOptions = {},
  ) {
    super()
    rejectUnknownEvents<PubSubEvents>(this, 'a pub/sub', {
      dropped: 1,
      'subscriber-error': 1,
      'engine-up': 1,
      'engine-down': 1,
      nodeup: 1,
      nodedown: 1,
      leaving: 1,
      closed: 1,
    })
    this.name = name
    this.#host = host
    this.#options = options
    this.#onClose = onClose

    const { clock, limits, logger } = internalsOf(host)
    this.#reports = new PubSubReports({ name, self: host.name, conditions: host.conditions }, this, logger, clock)
    this.#subscribers = new Subscribers((kind, topic, on) => {
      if (!this.#closed) this.#engine.interest?.(kind, topic, on)
    }, options.terms)
    this.#subscriptions = new SubscriptionFactory(host, options, this.#subscribers, this.#reports)
    this.#local = new LocalDelivery(this.#subscribers, options.dispatchers, this.#reports, limits)

    const { retain } = options
    if (retain !== undefined) {
      this.#retained = new RetainedValues(retain, undefined, chosenLimits, (topic) =>
        this.#reports.lost('too-large', 1, { topic }),
      )
      this.#replay = new Replay(this.#retained, tolerantTerms(options.terms))
    }

    this.#messages = new OutgoingMessages(host.name, options, this.#retained)
    this.#engine = options.engine.open(this.#context())
    const emitter = this as EventEmitter
    emitter.once(USES_NODE_NAMES, () => this.#engine.markNamesAsUsed?.())
    this.#presences = new Presences({
      pubsub: this,
      node: host,
      terms: options.terms,
      hasSubscribers: (topic) => this.#subscribers.has(topic),
    })
  }

  get engine(): string {
    return this.#options.engine.name
  }

  topics(): IterableIterator<TopicCount> {
    return this.#subscribers.counts()
  }

  get closed(): boolean {
    return this.#closed
  }

  nodeName(): string {
    return this.#host.name
  }

  nodes(): string[] {
    return [...this.#engine.nodes()]
  }

  get stats(): PubSubStats {
    return {
      subscriptions: this.#subscribers.size,
      topics: this.#subscribers.topics,
      published: this.#published,
      received: this.#received,
      delivered: this.#local.delivered,
      dropped: this.#reports.dropped,
      retained: { topics: this.#retained?.topics ?? 0, bytes: this.#retained?.bytes ?? 0 },
    }
  }

  /** The topic of the latest message that was dropped for a cause, if it is known. */
  lastDroppedTopic(cause: DropCause): string | undefined {
    return this.#reports.lastDroppedTopic(cause)
  }

  /** Returns this node's broadcasts per topic since the last call, and turns counting on or off. */
  countTopics(on: boolean): ReadonlyMap<string, number> {
    const counts = this.#topicCounts ?? new Map()
    this.#topicCounts = on ? new Map() : undefined
    return counts
  }

  /** The name of the first option that differs from the pub/sub's. */
  differingOption(options: ResolvedPubSubOptions): string | undefined {
    return differingOption(this.#options, options)
  }

  async ready(options: ReadyOptions = {}): Promise<void> {
    rejectUnknownOptions(options, ['nodes', ...WAIT_OPTIONS])
    if (options.nodes !== undefined) integer(0, Number.MAX_SAFE_INTEGER)(options.nodes, 'nodes')
    options.signal?.throwIfAborted()
    this.#assertOpen()
    await this.#engine.ready(options)
  }

  subscribe<T = Term>(topic: string, options: CallbackOptions<T>): Subscription
  subscribe(topic: string, options: ProcessOptions): Subscription
  subscribe<T = Term>(topic: string, options?: StreamOptions): MessageStream<T>
  subscribe<T = Term>(topic: string, options: StreamOptions | CallbackOptions<T> | ProcessOptions = {}): Subscription {
    return this.#subscribe(topic, options as StreamOptions | CallbackOptions | ProcessOptions, undefined)
  }

  unsubscribe(topic: string, options: { readonly to?: Pid | undefined } = {}): number {
    checkTopic(topic)
    plainObject(options, 'options', 'an object of options')
    rejectUnknownOptions(options, ['to'])
    const { to } = options
    if (to !== undefined) instance(to, 'to', 'a pid', (it) => it instanceof Pid)
    const matching = [...this.#subscribers.of(topic)].filter((subscription) =>
      to === undefined ? subscription.to === undefined : subscription.to?.equals(to) === true,
    )
    for (const subscription of matching) subscription.close()
    return matching.length
  }

  topic<T = Term, Input = unknown>(
    name: string,
    schema?: StandardSchemaV1<Input, T>,
  ): Topic<T, unknown extends Input ? never : Input> {
    checkTopic(name)
    if (schema !== undefined) checkSchema(schema, 'schema')
    return createTopic(name, this, (options) =>
      this.#subscribe(
        name,
        options,
        schema === undefined ? undefined : new SchemaGate(schema, internalsOf(this.#host).limits.mailboxBytes),
      ),
    )
  }

  broadcast(topic: string, message: Sendable, options?: BroadcastOptions): boolean {
    return this.#broadcast(this.#outgoing(topic, message, options), undefined)
  }

  broadcastFrom(from: Subscription | Pid, topic: string, message: Sendable, options?: BroadcastOptions): boolean {
    return this.#broadcast(this.#outgoing(topic, message, options), exceptFor(from))
  }

  localBroadcast(topic: string, message: Sendable, options?: BroadcastOptions): void {
    this.#deliverLocally(this.#outgoing(topic, message, options, false), undefined)
  }

  localBroadcastFrom(from: Subscription | Pid, topic: string, message: Sendable, options?: BroadcastOptions): void {
    this.#deliverLocally(this.#outgoing(topic, message, options, false), exceptFor(from))
  }

  directBroadcast(node: string, topic: string, message: Sendable, options?: BroadcastOptions): boolean {
    const outgoing = this.#outgoing(topic, message, options, false)
    if (options !== INTERNAL_PROTOCOL) this.#engine.markNamesAsUsed?.()
    if (string(node, 'node') !== this.#host.name) {
      const belowHighWater = this.#engine.direct(node, outgoing)
      this.#published++
      return belowHighWater
    }
    this.#deliverLocally(outgoing, undefined)
    return true
  }

  channelBroadcast(topic: string, event: string, payload: object, from?: Subscription | Pid): boolean {
    this.#assertOpen()
    return this.#broadcast(
      this.#messages.forChannel(topic, event, payload),
      from === undefined ? undefined : exceptFor(from),
    )
  }

  async drained(options: WaitOptions = {}): Promise<void> {
    rejectUnknownOptions(options, WAIT_OPTIONS)
    options.signal?.throwIfAborted()
    this.#assertOpen()
    await this.#engine.drained(withDefaults(options, { timeout: Number.POSITIVE_INFINITY }))
  }

  async count(topic: string, options: WaitOptions = {}): Promise<Map<string, number>> {
    checkTopic(topic)
    rejectUnknownOptions(options, WAIT_OPTIONS)
    options.signal?.throwIfAborted()
    this.#assertOpen()
    const others = await this.#engine.count(topic, options)
    return new Map([[this.#host.name, this.#subscribers.count(topic)], ...others])
  }

  presence<M extends object>(options: PresenceOptions): Presence<M> {
    this.#engine.markNamesAsUsed?.()
    return this.#presences.get(options) as unknown as Presence<M>
  }

  events(
    options: { readonly signal?: AbortSignal | undefined } = {},
  ): AsyncIterableIterator<PubSubEvent> & AsyncDisposable {
    rejectUnknownOptions(options, ['signal'])
    this.#assertOpen()
    return this.#reports.events(options.signal, internalsOf(this.#host).limits)
  }

  /** Whether the broker confirms that a node is not connected to it. Undefined if the engine cannot ask. */
  isDetached(node: string): Promise<boolean> | undefined {
    return this.#engine.isDetached?.(node)
  }

  /** Keeps the node unready until the returned function is called, while an adapter finds its peers. */
  delayReadiness(description: string): () => void {
    const { readiness } = internalsOf(this.#host)
    const source = { description, needsQuorum: false, hasCaughtUp: false }
    readiness.add(source)
    return () => readiness.delete(source)
  }

  /** Resolves when the broadcasts buffered during discovery have been sent to the discovered nodes. */
  async flush(): Promise<void> {
    await this.#engine.flush?.()
  }

  /** Emits `leaving`. Subscriptions keep receiving. */
  announceLeaving(): void {
    this.#reports.leaving()
  }

  /**
   * Tells other nodes to stop sending messages here. Broadcasts of this node are still sent. A leaving node does this
   * once its calls have finished. Idempotent.
   */
  withdraw(): void {
    if (this.#withdrawn || this.#closed) return
    this.#withdrawn = true
    this.#announceWithdrawal()
    this.#engine.withdraw?.()
  }

  close(): Promise<void> {
    if (this.#closing === undefined) {
      // Set before any listener runs, because a listener may also call `close`.
      const { promise, resolve } = deferred()
      this.#closing = promise
      resolve(this.#close())
    }
    return this.#closing
  }

  #announceWithdrawal(): void {
    const emitter = this as EventEmitter
    this.#reports.leaving()
    emitter.emit(BEFORE_WITHDRAWAL)
  }

  async #close(): Promise<void> {
    this.#announceWithdrawal()
    this.#presences.close()
    this.#closed = true
    this.#onClose()
    this.#local.close()
    for (const subscription of this.#subscribers.all()) subscription.close()
    await this.#engine.close()
    this.#reports.closed()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  [inspect.custom](): string {
    const state = this.#closed ? 'closed' : `${this.#subscribers.size} subscriptions`
    return `PubSub<${this.name}, ${this.#options.engine.name}, ${state}>`
  }

  #context(): EngineContext {
    const { clock, logger } = internalsOf(this.#host)
    return {
      name: this.name,
      host: this.#host,
      options: this.#options,
      clock,
      logger,
      terms: { ...tolerantTerms(this.#options.terms), atoms: 'atoms' },
      retained: this.#retained,
      deliver: (incoming) => this.#receive(incoming),
      restored: (topic, stamp, message) => this.#restored(topic, stamp, message),
      dropped: (cause, count, detail) => this.#reports.lost(cause, count, detail),
      connected: (up, error) => (up ? this.#reports.engineUp() : this.#reports.engineDown(error)),
      nodeUp: (name) => this.#reports.nodeUp(name),
      nodeDown: (name) => this.#reports.nodeDown(name),
      hasSubscribers: (topic) => this.#subscribers.has(topic),
      localCount: (topic) => this.#subscribers.count(topic),
    }
  }

  #subscribe(
    topic: string,
    options: StreamOptions | CallbackOptions | ProcessOptions,
    gate: SchemaGate | undefined,
  ): Subscription {
    this.#assertOpen()
    checkTopic(topic)
    const subscription = this.#subscriptions.open(topic, options, gate)
    if (subscription.replay) this.#replay?.begin(subscription)
    return subscription
  }

  #outgoing(topic: string, message: Sendable, options: BroadcastOptions | undefined, toAll = true): Outgoing {
    this.#assertOpen()
    return this.#messages.create(topic, message, options, toAll)
  }

  #broadcast(outgoing: Outgoing, except: ExcludeFilter | undefined): boolean {
    const { topic, message, stringKeys, retained } = outgoing
    // Whatever can fail does so before any node has the message.
    const kept = retained && this.#retained?.admit(topic, message, stringKeys, typesOf(this.#options.terms))
    const local = this.#subscribers.reaches(topic, except) ? this.#snapshot(outgoing) : undefined
    const belowHighWater = this.#engine.broadcast(outgoing)
    this.#published++
    const counts = this.#topicCounts
    if (counts !== undefined && (counts.size < MAX_COUNTED_TOPICS || counts.has(topic))) {
      counts.set(topic, (counts.get(topic) ?? 0) + 1)
    }
    if (retained !== undefined) this.#retained?.put(topic, retained, kept as unknown as Term)
    if (local !== undefined) this.#local.deliver(local, outgoing.dispatcher, except)
    return belowHighWater
  }

  #deliverLocally(outgoing: Outgoing, except: ExcludeFilter | undefined): void {
    this.#local.deliver(this.#snapshot(outgoing), outgoing.dispatcher, except)
  }

  /** @throws EncodeError */
  #snapshot({ topic, message: sent }: Outgoing): SharedMessage {
    const { terms } = this.#options
    const message = fromIncomingTerm(sent, terms)
    return new SharedMessage({ topic, message, node: this.#host.name, replayed: false }, terms).detach()
  }

  #receive(incoming: Incoming): void {
    if (this.#closed) return
    this.#received++
    const { topic, node, dispatcher, retained, bytes, as } = incoming
    const except = retained === undefined ? undefined : this.#replay?.learn(topic, retained, as)
    if (this.#dropIfUnrestored(incoming)) return
    const { terms } = this.#options
    const delivery = { topic, message: fromIncomingTerm(incoming.message, terms), node, replayed: false }
    this.#local.deliver(new SharedMessage(delivery, terms, bytes), dispatcher, except, as)
  }

  #restored(topic: string, stamp: RetainedStamp, message: Term): boolean {
    const dispatch = this.#closed ? undefined : this.#replay?.restore(topic, stamp, message)
    if (dispatch === undefined) return false
    if (message !== undefined && !this.#dropIfUnrestored({ topic, message })) this.#local.dispatch(dispatch)
    return true
  }

  #dropIfUnrestored({ topic, message }: Pick<Incoming, 'topic' | 'message'>): boolean {
    const error = findTypeFailure(message)
    if (error !== undefined && this.#subscribers.has(topic)) this.#reports.lost('undecodable', 1, { topic, error })
    return error !== undefined
  }

  #assertOpen(): void {
    if (this.#closed) throw new TsunagiError('ERR_CLOSED', `the pub/sub ${this.name} is closed`)
  }
}

/** The maximum number of topics whose broadcasts are counted between two calls to `countTopics`. */
const MAX_COUNTED_TOPICS = 1000

/** Excludes a subscription, or the subscriptions of a process. @throws OptionError */
function exceptFor(from: Subscription | Pid): ExcludeFilter {
  if (from instanceof SubscriptionImpl) return (subscription) => subscription === from
  if (from instanceof Pid) return ({ to }) => to?.equals(from) === true
  throw new OptionError('from', from, 'a subscription, or a pid')
}
