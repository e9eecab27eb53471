import type { EventEmitter } from 'node:events'
import { channelWithoutContext } from '../base/async-context.ts'
import type { Clock, Timer } from '../base/clock.ts'
import { CONDITION_DELAY_MS, type Conditions, FAILURE_BURST_GAP_MS } from '../base/conditions.ts'
import { errorOrigin } from '../base/error-origin.ts'
import { EventHub } from '../base/events.ts'
import type { Limits } from '../base/limits.ts'
import { LogThrottle } from '../base/log-throttle.ts'
import { childLogger, type Logger } from '../base/logger.ts'
import type { AsyncQueue } from '../base/queue.ts'
import { setImmediate } from '../base/timers.ts'
import type { Delivery } from './delivery.ts'
import type { DropCause, DropDetail } from './engine.ts'
import { SubscriberFailures } from './subscriber-failures.ts'
import type { Subscription, SubscriptionImpl } from './subscription.ts'

/** Publishes each {@link PubSubEvent} together with the names of the node and the pub/sub. */
const eventChannel = channelWithoutContext('tsunagi:pubsub:event')

/** The maximum number of queued `dropped` events. Losses beyond this limit are only counted and logged. */
const MAX_PENDING_EVENTS = 1_000
const LOG_INTERVAL_MS = 60_000
const DISCONNECTED = 'pubsub-disconnected'

/** Reports what happens in a pub/sub: emits events, counts losses, and logs. */
export class PubSubReports {
  readonly subscribers: SubscriberFailures
  readonly #name: string
  readonly #self: string
  readonly #hub: EventHub<PubSubEvents, PubSubEvent>
  readonly #logger: Logger
  readonly #clock: Clock
  readonly #conditions: Conditions
  readonly #lastDroppedTopics = new Map<DropCause, string | undefined>()
  readonly #losses = new Map<DropCause, number>()
  /** By the cause of a loss, or by the kind of callback and the origin of its error. */
  readonly #logThrottle = new LogThrottle()
  /** Losses caused by the `dropped` listeners themselves. */
  readonly #pending: Dropped[] = []
  #emitting = false
  /**
   * The last reported reason why the engine is not connected; undefined when it is connected, or before the first
   * report.
   */
  #downReason: string | undefined
  /** Set while the engine is not connected. */
  #outageTimer: Timer | undefined
  #hasLeft = false

  constructor(
    of: { readonly name: string; readonly self: string; readonly conditions: Conditions },
    emitter: EventEmitter<PubSubEvents>,
    logger: Logger,
    clock: Clock,
  ) {
    this.#name = of.name
    this.#self = of.self
    this.#conditions = of.conditions
    this.subscribers = new SubscriberFailures(of.conditions, of.name, formatTopic)
    this.#hub = new EventHub(emitter)
    this.#logger = childLogger(logger, `pub/sub ${of.name}`, { pubsub: of.name })
    this.#clock = clock
  }

  /** The number of lost messages by cause. */
  get dropped(): Partial<Record<DropCause, number>> {
    return Object.fromEntries(this.#losses)
  }

  lastDroppedTopic(cause: DropCause): string | undefined {
    return this.#lastDroppedTopics.get(cause)
  }

  events(signal: AbortSignal | undefined, limits: Limits): AsyncQueue<PubSubEvent> {
    return this.#hub.events(signal, limits)
  }

  lost(cause: DropCause, count: number, detail: DropDetail = {}): void {
    this.#lastDroppedTopics.set(cause, detail.topic)
    this.#logLoss(cause, count, detail)
    if (cause === 'refused') this.#reportRefusal(detail.error)
    const dropped = { cause, count, ...detail }
    if (!this.#emitting) this.#emitDropped(dropped)
    else if (this.#pending.length < MAX_PENDING_EVENTS) this.#pending.push(dropped)
  }

  subscriberFailed(subscription: SubscriptionImpl, error: unknown): void {
    this.subscribers.failed(subscription, error, this.#clock.now())
    this.#logFailure(subscription.topic, error, 'a subscriber')
    this.#emit({ type: 'subscriber-error', error, subscription }, error, subscription)
  }

  engineUp(): void {
    this.#downReason = undefined
    this.#endOutage()
    this.#logger.info({}, 'connected')
    this.#emit({ type: 'engine-up' })
  }

  engineDown(error: Error | undefined): void {
    const why = error === undefined ? '' : `: ${error.message}`
    // The engine retries; log each reason once.
    if (why === this.#downReason) return
    this.#downReason = why
    this.#outageTimer ??= this.#clock.after(CONDITION_DELAY_MS, () => this.#reportOutage())
    this.#logger.warn({ err: error }, `not connected${why}`)
    this.#emit({ type: 'engine-down', error }, error)
  }

  nodeUp(node: string): void {
    this.#logger.debug({ node }, `${node} has joined`)
    this.#emit({ type: 'nodeup', node }, node)
  }

  nodeDown(node: string): void {
    this.#logger.debug({ node }, `${node} has left`)
    this.#emit({ type: 'nodedown', node }, node)
  }

  dispatcherFailed({ topic }: Delivery, error: unknown): void {
    this.#logFailure(topic, error, 'a dispatcher')
  }

  leaving(): void {
    if (this.#hasLeft) return
    this.#hasLeft = true
    this.#emit({ type: 'leaving' })
  }

  /** Emits `closed` and closes the iterators, which still yield what they have buffered. */
  closed(): void {
    this.#endOutage()
    this.#emit({ type: 'closed' })
    this.#hub.close()
  }

  /** A node that only subscribes drops no messages, so nothing else would report that it receives none. */
  #reportOutage(): void {
    this.#conditions.report({
      kind: DISCONNECTED,
      subject: this.#name,
      message: `pub/sub ${this.#name} is not connected to its broker`,
      reason: this.#downReason?.slice(': '.length) || undefined,
      advice: 'Check the broker, its credentials and the network. The node reconnects automatically.',
      age: CONDITION_DELAY_MS,
      after: 0,
      ttl: Number.POSITIVE_INFINITY,
    })
  }

  #endOutage(): void {
    this.#outageTimer?.cancel()
    this.#outageTimer = undefined
    this.#conditions.clear(DISCONNECTED, this.#name)
  }

  /** Unlike other losses, refusals matter at any rate, because they recur until the permissions change. */
  #reportRefusal(error: unknown): void {
    this.#conditions.reportFailure({
      kind: 'refused-broadcasts',
      subject: this.#name,
      message: `the broker keeps refusing broadcasts of pub/sub ${this.#name}`,
      ...(error instanceof Error && { error }),
      advice: "Check this user's permissions on the broker.",
      ttl: FAILURE_BURST_GAP_MS,
    })
  }

  /**
   * Emits `dropped`. A listener may broadcast a message that is also lost. Such losses are emitted in later turns of
   * the event loop, to prevent infinite recursion.
   */
  #emitDropped(dropped: Dropped): void {
    this.#emitting = true
    this.#emit({ type: 'dropped', ...dropped }, dropped)
    if (this.#pending.length === 0) this.#emitting = false
    else setImmediate(this.#emitNext)
  }

  readonly #emitNext = (): void => {
    const next = this.#pending.shift()
    if (next !== undefined) this.#emitDropped(next)
  }

  #logLoss(cause: DropCause, count: number, { topic, node, error }: DropDetail): void {
    const total = (this.#losses.get(cause) ?? 0) + count
    this.#losses.set(cause, total)
    if (!this.#logThrottle.every(LOG_INTERVAL_MS, this.#clock.now(), cause)) return

    const where = `${topic === undefined ? '' : ` on ${formatTopic(topic)}`}${node === undefined ? '' : ` (${node})`}`
    this.#logger.warn(
      { cause, count: total, topic, node, err: error },
      `${total} message${total === 1 ? '' : 's'} lost so far, most recently${where}: ${cause}`,
    )
  }

  /** Logs errors in the user's own callbacks. */
  #logFailure(topic: string, error: unknown, callback: string): void {
    if (!this.#logThrottle.every(LOG_INTERVAL_MS, this.#clock.now(), `${callback} ${errorOrigin(error)}`)) return
    this.#logger.error({ topic, err: error }, `${callback} threw on a message to ${formatTopic(topic)}`)
  }

  #emit<K extends keyof PubSubEvents>(
    event: Extract<PubSubEvent, { readonly type: K }>,
    ...args: PubSubEvents[K]
  ): void {
    if (eventChannel.hasSubscribers) eventChannel.publish({ self: this.#self, pubsub: this.#name, ...event })
    this.#hub.emit(event, ...args)
  }
}

function formatTopic(topic: string): string {
  return JSON.stringify(topic.length > 60 ? `${topic.slice(0, 57)}...` : topic)
}

/** Lost messages with the same cause. */
export interface Dropped extends DropDetail {
  readonly cause: DropCause
  readonly count: number
}

/** Events of a pub/sub with their arguments. */
export interface PubSubEvents {
  /** Messages were lost. */
  dropped: [dropped: Dropped]
  /** A subscriber's `onMessage` threw or rejected. The other subscribers still get the message. */
  'subscriber-error': [error: unknown, subscription: Subscription]
  /** The engine is connected. */
  'engine-up': []
  /** The engine has lost its connection, or cannot reconnect for a new reason. It keeps trying. */
  'engine-down': [error: Error | undefined]
  /** Another node has joined this pub/sub. */
  nodeup: [node: string]
  /** Another node has left this pub/sub, or became unreachable. */
  nodedown: [node: string]
  /** The pub/sub is about to leave. Messages that are broadcast now are still sent. Emitted once. */
  leaving: []
  /** The pub/sub or its node was closed. */
  closed: []
}

/** An event of `pubsub.events()`. */
export type PubSubEvent =
  | ({ readonly type: 'dropped' } & Dropped)
  | { readonly type: 'subscriber-error'; readonly error: unknown; readonly subscription: Subscription }
  | { readonly type: 'engine-up' }
  | { readonly type: 'engine-down'; readonly error: Error | undefined }
  | { readonly type: 'nodeup'; readonly node: string }
  | { readonly type: 'nodedown'; readonly node: string }
  | { readonly type: 'leaving' }
  | { readonly type: 'closed' }

/** Counters of a pub/sub since it was opened, and its current size. */
export interface PubSubStats {
  /** The current number of subscriptions. */
  readonly subscriptions: number
  /** The current number of topics with subscriptions, excluding patterns. */
  readonly topics: number
  /** Messages that this node sent to other nodes, including direct broadcasts. */
  readonly published: number
  /** Messages received from other nodes. */
  readonly received: number
  /** Deliveries to subscriptions of this node: a message with three subscribers counts three times. */
  readonly delivered: number
  /** Lost messages by cause. */
  readonly dropped: Readonly<Partial<Record<DropCause, number>>>
  /** The retained values on this node. */
  readonly retained: { readonly topics: number; readonly bytes: number }
}
