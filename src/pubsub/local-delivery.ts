import { withoutContext } from '../base/async-context.ts'
import type { Limits } from '../base/limits.ts'
import { withoutUndefined } from '../base/options.ts'
import { PrefixIndex } from '../base/prefix-index.ts'
import { onRejection } from '../base/promise-like.ts'
import { setImmediate } from '../base/timers.ts'
import { type Atom, DecodeError, type DecodeOptions } from '../erlang/term/index.ts'
import { fromIncomingTerm } from '../erlang/term/json-values.ts'
import {
  bufferedBytes,
  type DecodeAs,
  type Delivery,
  type Dispatcher,
  PHOENIX_CHANNEL,
  PHOENIX_PUBSUB,
  type Recipient,
  tryDecode,
} from './delivery.ts'
import { literalPrefix, matcher } from './pattern.ts'
import type { PubSubReports } from './pubsub-reports.ts'
import type { Subscription } from './subscription.ts'

/** Excludes subscriptions from a broadcast. */
export type ExcludeFilter = (subscription: Subscription) => boolean

/** A message for the subscribers on this node. This is a class because one is allocated per message. */
export class Dispatch {
  readonly delivery: Delivery
  /** Size on the wire; 0 for a local message. */
  readonly bytes: number
  /** Undefined for a local message, which all subscribers get unchanged. */
  readonly as: DecodeAs | undefined
  readonly except: ExcludeFilter | undefined
  /** Undefined for the default dispatcher. */
  readonly dispatcher: Dispatcher | undefined

  constructor(delivery: Delivery, bytes = 0, as?: DecodeAs, except?: ExcludeFilter, dispatcher?: Dispatcher) {
    this.delivery = delivery
    this.bytes = bytes
    this.as = as
    this.except = except
    this.dispatcher = dispatcher
  }
}

/** The number of queued messages to deliver before yielding to the event loop. */
const DRAIN_BATCH_SIZE = 1_000

/**
 * Delivers messages to the subscribers on this node, one at a time. A message that a subscriber broadcasts while
 * handling another message is queued, so that all subscribers see both in the same order. The queue is drained in
 * batches, so subscribers that keep replying to each other cannot block the event loop.
 */
export class LocalDelivery {
  readonly #subscribers: Subscribers
  readonly #dispatchers: ReadonlyMap<string, Dispatcher>
  readonly #reports: PubSubReports
  readonly #limits: Pick<Limits, 'mailboxMessages' | 'mailboxBytes'>
  #busy = false
  readonly #queue: Dispatch[] = []
  #queuedBytes = 0
  #closed = false
  /** Deliveries to subscriptions so far: a message with three subscribers counts three times. */
  delivered = 0

  /** @param limits the size limits of the queue */
  constructor(
    subscribers: Subscribers,
    dispatchers: ReadonlyMap<string, Dispatcher>,
    reports: PubSubReports,
    limits: Pick<Limits, 'mailboxMessages' | 'mailboxBytes'>,
  ) {
    this.#limits = limits
    this.#subscribers = subscribers
    this.#dispatchers = new Map(
      Array.from(dispatchers, ([name, dispatcher]) => [name, this.#withErrorReporting(dispatcher)]),
    )
    this.#reports = reports
  }

  /** `bytes` and `as` are set only for a message from another node; see {@link Dispatch}. */
  deliver(
    delivery: Delivery,
    module: Atom | undefined,
    except: ExcludeFilter | undefined,
    bytes?: number,
    as?: DecodeAs,
  ): void {
    if (this.#subscribers.size === 0) return
    const dispatcher = isDefault(module) ? undefined : this.#dispatchers.get((module as Atom).name)
    if (dispatcher !== undefined || isDefault(module)) {
      return this.dispatch(new Dispatch(delivery, bytes, as, except, dispatcher))
    }
    const { topic, node } = delivery
    const error = new Error(`this node has no dispatcher ${module?.name}: add it to the dispatchers option`)
    this.#reports.lost('unknown-dispatcher', 1, withoutUndefined({ topic, error, node }))
  }

  dispatch(dispatch: Dispatch): void {
    if (this.#busy) this.#enqueue(dispatch)
    else this.#run(dispatch)
  }

  close(): void {
    this.#closed = true
    this.#queue.length = 0
    this.#queuedBytes = 0
  }

  #run(first: Dispatch): void {
    this.#busy = true
    this.delivered += withoutContext(() => this.#subscribers.dispatch(first))
    if (this.#queue.length > 0) this.#drain()
    else this.#busy = false
  }

  readonly #drain = (): void => {
    for (let i = 0; i < DRAIN_BATCH_SIZE; i++) {
      const next = this.#queue.shift()
      if (next === undefined || this.#closed) {
        this.#busy = false
        return
      }
      this.#queuedBytes -= next.bytes
      this.delivered += withoutContext(() => this.#subscribers.dispatch(next))
    }
    // `#busy` stays true, so new messages are queued behind the remaining ones.
    setImmediate(this.#drain)
  }

  /** Wraps a custom dispatcher to report its errors. Subscribers that it had not reached yet miss the message. */
  #withErrorReporting(dispatcher: Dispatcher): Dispatcher {
    return (recipients, delivery) => {
      const failed = (error: unknown): void => this.#reports.dispatcherFailed(delivery, error)
      try {
        onRejection(dispatcher(recipients, delivery), failed)
      } catch (error) {
        failed(error)
      }
    }
  }

  #enqueue(dispatch: Dispatch): void {
    const { delivery, as, except, dispatcher } = dispatch
    const bytes = bufferedBytes(delivery, dispatch.bytes)
    const { mailboxMessages, mailboxBytes } = this.#limits
    const { length } = this.#queue
    if (length >= mailboxMessages || (length > 0 && this.#queuedBytes + bytes > mailboxBytes)) {
      return this.#reports.lost('slow-subscriber', 1, { topic: delivery.topic })
    }
    this.#queuedBytes += bytes
    // A remote message can be decoded again only while its frame is being handled, so decode it now.
    this.#queue.push(
      new Dispatch(delivery, bytes, as && this.#subscribers.decodeAhead(delivery, as), except, dispatcher),
    )
  }
}

/**
 * Whether a dispatcher delivers the message to all subscribers. Phoenix.Channel.Server treats subscribers that are not
 * channels like the default dispatcher does, and this node has no channels.
 */
function isDefault(dispatcher: Atom | undefined): boolean {
  return dispatcher === undefined || dispatcher === PHOENIX_PUBSUB || dispatcher === PHOENIX_CHANNEL
}

/** The number of subscriptions that a topic or a pattern has on this node. */
export interface TopicCount {
  readonly topic: string
  /** Whether `topic` is a pattern, such as `sensor:*`. */
  readonly pattern: boolean
  readonly subscriptions: number
}

/** Called for the first subscription to a topic or pattern, and after the last subscription closes. */
export type OnInterest = (kind: 'topic' | 'pattern', topic: string, on: boolean) => void

/** The subscriptions to a pattern. */
interface PatternGroup {
  readonly group: SubscriberGroup
  readonly matches: (topic: string) => boolean
}

interface IndexedPattern {
  readonly group: SubscriberGroup
  readonly removeFromIndex: () => void
}

/** The subscriptions of this node. */
export class Subscribers {
  readonly #topics = new Map<string, SubscriberGroup>()
  readonly #patterns = new Map<string, IndexedPattern>()
  /** The patterns by their literal prefix, so that a message is tested only against those that could match it. */
  readonly #patternIndex = new PrefixIndex<PatternGroup>()
  /** The number of subscriptions with their own decode options. While it is 0, messages take a fast path. */
  #customDecodeCount = 0
  readonly #onInterest: OnInterest
  readonly #dispatcherTerms: DecodeOptions
  #size = 0

  /** @param forDispatchers how to decode messages for the user's dispatchers */
  constructor(onInterest: OnInterest, forDispatchers: DecodeOptions) {
    this.#onInterest = onInterest
    this.#dispatcherTerms = forDispatchers
  }

  get size(): number {
    return this.#size
  }

  get topics(): number {
    return this.#topics.size
  }

  add(subscription: Subscription): void {
    const { topic, pattern } = subscription
    this.#size++
    if (subscription.terms !== undefined) this.#customDecodeCount++
    const group = pattern ? this.#patterns.get(topic)?.group : this.#topics.get(topic)
    if (group !== undefined) return group.add(subscription)
    const fresh = new SubscriberGroup()
    fresh.add(subscription)
    if (pattern) this.#addPattern(topic, fresh)
    else this.#topics.set(topic, fresh)
    this.#onInterest(pattern ? 'pattern' : 'topic', topic, true)
  }

  delete(subscription: Subscription): void {
    const { topic, pattern } = subscription
    const group = pattern ? this.#patterns.get(topic)?.group : this.#topics.get(topic)
    if (group === undefined || subscription.place === -1) return
    group.delete(subscription)
    this.#size--
    if (subscription.terms !== undefined) this.#customDecodeCount--
    if (group.size > 0) return
    if (pattern) this.#deletePattern(topic)
    else this.#topics.delete(topic)
    this.#onInterest(pattern ? 'pattern' : 'topic', topic, false)
  }

  /** Eagerly decodes a message in every form that its current subscribers need, so it can be dispatched later. */
  decodeAhead(delivery: Delivery, as: DecodeAs): DecodeAs {
    const decodings = new Decodings(delivery, as)
    decodings.for(this.#dispatcherTerms)
    if (this.#customDecodeCount > 0) {
      for (const group of this.#matchingGroups(delivery.topic)) for (const { terms } of group) decodings.for(terms)
    }
    return decodings.cached
  }

  /** The number of subscriptions to a topic, excluding pattern subscriptions. */
  count(topic: string): number {
    return this.#topics.get(topic)?.size ?? 0
  }

  /** Whether a topic has subscriptions, including pattern subscriptions. */
  has(topic: string): boolean {
    return this.#topics.has(topic) || this.#matchingPatterns(topic).length > 0
  }

  *counts(): Generator<TopicCount, void, undefined> {
    for (const [topic, { size }] of this.#topics) yield { topic, pattern: false, subscriptions: size }
    for (const [topic, { group }] of this.#patterns) yield { topic, pattern: true, subscriptions: group.size }
  }

  /** The subscriptions to a topic, excluding pattern subscriptions. */
  of(topic: string): Iterable<Subscription> {
    return this.#topics.get(topic) ?? []
  }

  *all(): Generator<Subscription, void, undefined> {
    for (const group of [...this.#topics.values()]) yield* group
    for (const { group } of [...this.#patterns.values()]) yield* group
  }

  /** Delivers a message to its topic's subscriptions, then to matching patterns. Returns the number of recipients. */
  dispatch({ delivery, bytes, as, except, dispatcher }: Dispatch): number {
    // The usual case: every subscription gets the same object.
    const isShared = dispatcher === undefined && (this.#customDecodeCount === 0 || as === undefined)
    if (isShared && this.#patterns.size === 0) {
      return this.#topics.get(delivery.topic)?.dispatch(delivery, bytes, except) ?? 0
    }

    const groups = this.#matchingGroups(delivery.topic)
    if (isShared) return groups.reduce((reached, group) => reached + group.dispatch(delivery, bytes, except), 0)
    const chosen = groups.flatMap((group) => [...group]).filter((subscription) => except?.(subscription) !== true)
    if (chosen.length === 0) return 0

    const decodings = new Decodings(delivery, as)
    const usual = dispatcher === undefined ? undefined : decodings.for(this.#dispatcherTerms)
    if (dispatcher !== undefined && usual !== undefined && !(usual instanceof DecodeError)) {
      dispatcher(
        chosen.map((subscription) => recipient(subscription, usual, bytes)),
        usual,
      )
      return chosen.length
    }

    // Decode for all subscribers before calling any of them, because a subscriber may cause the buffer to be reused.
    const own = chosen.map(({ terms }) => usual ?? decodings.for(terms))
    for (const [i, subscription] of chosen.entries()) {
      if (!subscription.closed) deliver(subscription, own[i] as Delivery | DecodeError, delivery, bytes)
    }
    return chosen.length
  }

  #matchingGroups(topic: string): SubscriberGroup[] {
    const group = this.#topics.get(topic)
    const groups = group === undefined ? [] : [group]
    for (const pattern of this.#matchingPatterns(topic)) groups.push(pattern.group)
    return groups
  }

  #matchingPatterns(topic: string): readonly PatternGroup[] {
    return this.#patternIndex.matching(topic, ({ matches }) => matches(topic))
  }

  #addPattern(pattern: string, group: SubscriberGroup): void {
    const removeFromIndex = this.#patternIndex.addPrefix(literalPrefix(pattern), { group, matches: matcher(pattern) })
    this.#patterns.set(pattern, { group, removeFromIndex })
  }

  #deletePattern(pattern: string): void {
    this.#patterns.get(pattern)?.removeFromIndex()
    this.#patterns.delete(pattern)
  }
}

function recipient(subscription: Subscription, delivery: Delivery, bytes: number): Recipient {
  return {
    metadata: subscription.metadata,
    deliver: (message) => {
      if (!subscription.closed) subscription.take({ ...delivery, message }, bytes)
    },
  }
}

/** Delivers a message to one subscription, or drops it there if the subscription's options could not decode it. */
function deliver(
  subscription: Subscription,
  own: Delivery | DecodeError,
  { topic, node }: Delivery,
  bytes: number,
): void {
  if (!(own instanceof DecodeError)) return subscription.take(own, bytes)
  subscription.drop('undecodable', withoutUndefined({ topic, error: own, node }))
}

/** One message, decoded once for each set of decode options. Subscriptions with the same options share the object. */
class Decodings {
  readonly #default: Delivery
  readonly #as: DecodeAs | undefined
  readonly #byOptions = new Map<string, Delivery | DecodeError>()

  constructor(usual: Delivery, as: DecodeAs | undefined) {
    this.#default = usual
    this.#as = as
  }

  /** Returns the error if these options cannot represent the message. */
  for(terms: DecodeOptions | undefined): Delivery | DecodeError {
    if (terms === undefined || this.#as === undefined) return this.#default
    const key = cacheKey(terms)
    let other = this.#byOptions.get(key)
    if (other === undefined) {
      const message = tryDecode(terms, this.#as)
      other = message instanceof DecodeError ? message : { ...this.#default, message: fromIncomingTerm(message, terms) }
      this.#byOptions.set(key, other)
    }
    return other
  }

  /** Returns a result cached by {@link Decodings.for}, or the engine's decoding if `terms` is not in the cache. */
  readonly cached: DecodeAs = (terms) => {
    const other = this.#byOptions.get(cacheKey(terms)) ?? this.#default
    if (other instanceof DecodeError) throw other
    return other.message
  }
}

function cacheKey({ binaries, maps, floats, atoms }: DecodeOptions): string {
  return `${binaries} ${maps} ${floats} ${atoms}`
}

/** The subscriptions to one topic or pattern, in the order they were added. Adding and deleting is O(1). */
class SubscriberGroup {
  /** Deleted subscriptions leave holes, which are removed when there are many. */
  #slots: (Subscription | undefined)[] = []
  #size = 0
  /** The number of active loops over `#slots`. The array cannot be compacted during a loop. */
  #activeLoops = 0

  get size(): number {
    return this.#size
  }

  add(subscription: Subscription): void {
    subscription.place = this.#slots.length
    this.#slots.push(subscription)
    this.#size++
  }

  delete(subscription: Subscription): void {
    if (this.#slots[subscription.place] !== subscription) return
    this.#slots[subscription.place] = undefined
    subscription.place = -1
    this.#size--
    this.#compact()
  }

  /** Iterates over a snapshot. */
  *[Symbol.iterator](): Generator<Subscription, void, undefined> {
    for (const subscription of [...this.#slots]) if (subscription?.closed === false) yield subscription
  }

  /** Delivers a message, skipping subscriptions added or closed during delivery. Returns the number of recipients. */
  dispatch(delivery: Delivery, bytes: number, except: ExcludeFilter | undefined): number {
    const slots = this.#slots
    const end = slots.length
    let reached = 0
    this.#activeLoops++

    for (let i = 0; i < end; i++) {
      const subscription = slots[i]
      if (subscription === undefined || except?.(subscription) === true) continue
      subscription.take(delivery, bytes)
      reached++
    }

    this.#activeLoops--
    if (this.#size < slots.length) this.#compact()
    return reached
  }

  /** Removes the holes when there are more holes than subscriptions. */
  #compact(): void {
    if (this.#activeLoops > 0 || this.#slots.length < 2 * this.#size + 8) return
    this.#slots = this.#slots.filter((subscription) => subscription !== undefined)
    for (const [place, subscription] of this.#slots.entries()) (subscription as Subscription).place = place
  }
}
