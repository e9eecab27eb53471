import { withoutContext } from '../base/async-context.ts'
import type { Limits } from '../base/limits.ts'
import { getOrAdd } from '../base/maps.ts'
import { withoutUndefined } from '../base/options.ts'
import { PrefixIndex } from '../base/prefix-index.ts'
import { onRejection } from '../base/promise-like.ts'
import { setImmediate } from '../base/timers.ts'
import { type Atom, DecodeError, type DecodeOptions, type Term } from '../erlang/term/index.ts'
import { fromIncomingTerm } from '../erlang/term/json-values.ts'
import {
  type DecodeAs,
  type Dispatcher,
  PHOENIX_CHANNEL,
  PHOENIX_PUBSUB,
  type Recipient,
  type SharedMessage,
  tryDecode,
} from './delivery.ts'
import { literalPrefix, matcher } from './pattern.ts'
import type { PubSubReports } from './pubsub-reports.ts'
import type { SubscriptionImpl } from './subscription.ts'

/** Excludes subscriptions from a broadcast. */
export type ExcludeFilter = (subscription: SubscriptionImpl) => boolean

/** A message for the subscribers on this node. */
export interface Dispatch {
  readonly message: SharedMessage
  /** Undefined for a local message, to which decode options do not apply. */
  readonly as?: DecodeAs | undefined
  readonly except?: ExcludeFilter | undefined
  /** Undefined for the default dispatcher. */
  readonly dispatcher?: Dispatcher | undefined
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

  /** `as` is set only for a message from another node; see {@link Dispatch}. */
  deliver(message: SharedMessage, module: Atom | undefined, except: ExcludeFilter | undefined, as?: DecodeAs): void {
    if (this.#subscribers.size === 0) return
    const dispatcher = isDefault(module) ? undefined : this.#dispatchers.get((module as Atom).name)
    if (dispatcher !== undefined || isDefault(module)) return this.dispatch({ message, as, except, dispatcher })

    const { topic, node } = message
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
      this.#queuedBytes -= next.message.bytes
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

  #enqueue({ message, as, except, dispatcher }: Dispatch): void {
    const { mailboxMessages, mailboxBytes } = this.#limits
    const { length } = this.#queue
    if (length >= mailboxMessages || (length > 0 && this.#queuedBytes + message.bytes > mailboxBytes)) {
      for (const subscription of this.#subscribers.matching(message.topic, except)) subscription.fellBehind()
      return
    }
    this.#queuedBytes += message.bytes
    // A remote message can be decoded again only while its frame is being handled, so decode it now.
    this.#queue.push({ message, as: as && this.#subscribers.decodeAhead(message, as), except, dispatcher })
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

/** The subscriptions of this node. */
export class Subscribers {
  readonly #topics = new Map<string, SubscriberGroup>()
  readonly #patterns = new Map<string, SubscriberGroup>()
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

  add(subscription: SubscriptionImpl): void {
    const { topic, pattern } = subscription
    this.#size++
    if (subscription.terms !== undefined) this.#customDecodeCount++
    const group = getOrAdd(pattern ? this.#patterns : this.#topics, topic, () => new SubscriberGroup())
    group.add(subscription)
    if (group.size > 1) return
    if (pattern) group.unindex = this.#patternIndex.addPrefix(literalPrefix(topic), { group, matches: matcher(topic) })
    this.#onInterest(pattern ? 'pattern' : 'topic', topic, true)
  }

  delete(subscription: SubscriptionImpl): void {
    const { topic, pattern } = subscription
    const groups = pattern ? this.#patterns : this.#topics
    const group = groups.get(topic)
    if (group === undefined || subscription.place === -1) return
    group.delete(subscription)
    this.#size--
    if (subscription.terms !== undefined) this.#customDecodeCount--
    if (group.size > 0) return
    groups.delete(topic)
    group.unindex?.()
    this.#onInterest(pattern ? 'pattern' : 'topic', topic, false)
  }

  /** Eagerly decodes a message in every form that its current subscribers need, so it can be dispatched later. */
  decodeAhead({ topic }: SharedMessage, as: DecodeAs): DecodeAs {
    const needed = this.#customDecodeCount === 0 ? [] : this.matching(topic, undefined).map(({ terms }) => terms)
    const decoded = new Map<string, Term | DecodeError>()
    for (const terms of [this.#dispatcherTerms, ...needed]) {
      if (terms !== undefined) getOrAdd(decoded, cacheKey(terms), () => tryDecode(terms, as))
    }

    return (terms) => {
      const key = cacheKey(terms)
      const message = decoded.has(key)
        ? decoded.get(key)
        : new DecodeError('the message is older than the subscription')
      if (message instanceof DecodeError) throw message
      return message
    }
  }

  /** The subscriptions that get the messages of a topic, including pattern subscriptions. */
  matching(topic: string, except: ExcludeFilter | undefined): SubscriptionImpl[] {
    return this.#matchingGroups(topic).flatMap((group) => [...group].filter((it) => except?.(it) !== true))
  }

  /** The number of subscriptions to a topic, excluding pattern subscriptions. */
  count(topic: string): number {
    return this.#topics.get(topic)?.size ?? 0
  }

  /** Whether a topic has subscriptions, including pattern subscriptions. */
  has(topic: string): boolean {
    return this.#topics.has(topic) || this.#matchingPatterns(topic).length > 0
  }

  /** Like {@link Subscribers.has}, but false if the topic's only subscription is excluded, as a sender's own often is. */
  reaches(topic: string, except: ExcludeFilter | undefined): boolean {
    if (except === undefined || this.count(topic) > 1) return this.has(topic)
    return this.matching(topic, except).length > 0
  }

  *counts(): Generator<TopicCount, void, undefined> {
    for (const [topic, { size }] of this.#topics) yield { topic, pattern: false, subscriptions: size }
    for (const [topic, { size }] of this.#patterns) yield { topic, pattern: true, subscriptions: size }
  }

  /** The subscriptions to a topic, excluding pattern subscriptions. */
  of(topic: string): Iterable<SubscriptionImpl> {
    return this.#topics.get(topic) ?? []
  }

  *all(): Generator<SubscriptionImpl, void, undefined> {
    for (const group of [...this.#topics.values(), ...this.#patterns.values()]) yield* group
  }

  /** Delivers a message to its topic's subscriptions, then to matching patterns. Returns the number of recipients. */
  dispatch({ message, as, except, dispatcher }: Dispatch): number {
    if (dispatcher === undefined && (this.#customDecodeCount === 0 || as === undefined)) {
      if (this.#patterns.size > 0) {
        const groups = this.#matchingGroups(message.topic)
        message.hasOneReader = groups.length === 1 && groups[0]?.size === 1
        return groups.reduce((reached, group) => reached + group.dispatch(message, except), 0)
      }
      const group = this.#topics.get(message.topic)
      message.hasOneReader = group?.size === 1
      return group?.dispatch(message, except) ?? 0
    }

    const chosen = this.matching(message.topic, except)
    if (chosen.length === 0) return 0

    const decodings = new Decodings(message, as)
    const usual = dispatcher === undefined ? undefined : decodings.for(this.#dispatcherTerms)
    if (dispatcher !== undefined && usual !== undefined && !(usual instanceof DecodeError)) {
      usual.hasOneReader = true
      dispatcher(
        chosen.map((subscription) => recipient(subscription, usual)),
        usual.open(),
      )
      return chosen.length
    }

    // Decode for all subscribers before calling any of them, because a subscriber may cause the buffer to be reused.
    const own = chosen.map(({ terms }) => usual ?? decodings.for(terms))
    for (const [i, subscription] of chosen.entries()) {
      const decoded = own[i] as SharedMessage | DecodeError
      if (subscription.closed) continue
      if (decoded instanceof DecodeError) subscription.reject('undecodable', message, decoded)
      else subscription.take(Object.assign(decoded, { hasOneReader: chosen.length === 1 }))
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
}

function recipient(subscription: SubscriptionImpl, original: SharedMessage): Recipient {
  return {
    metadata: subscription.metadata,
    deliver: (message) => {
      if (!subscription.closed) subscription.take(original.with(message).detach())
    },
  }
}

/** One message, decoded once for each set of decode options. */
class Decodings {
  readonly #default: SharedMessage
  readonly #as: DecodeAs | undefined
  readonly #byOptions = new Map<string, SharedMessage | DecodeError>()

  constructor(usual: SharedMessage, as: DecodeAs | undefined) {
    this.#default = usual
    this.#as = as
  }

  /** Returns the error if these options cannot represent the message. */
  for(terms: DecodeOptions | undefined): SharedMessage | DecodeError {
    const as = this.#as
    if (terms === undefined || as === undefined) return this.#default
    return getOrAdd(this.#byOptions, cacheKey(terms), () => {
      const message = tryDecode(terms, as)
      return message instanceof DecodeError ? message : this.#default.with(fromIncomingTerm(message, terms))
    })
  }
}

function cacheKey({ binaries, maps, floats, atoms }: DecodeOptions): string {
  return `${binaries} ${maps} ${floats} ${atoms}`
}

/** The subscriptions to one topic or pattern, in the order they were added. Adding and deleting is O(1). */
class SubscriberGroup {
  /** Removes a pattern's group from the index of patterns. */
  unindex: (() => void) | undefined
  /** Deleted subscriptions leave holes, which are removed when there are many. */
  #slots: (SubscriptionImpl | undefined)[] = []
  #size = 0
  /** The number of active loops over `#slots`. The array cannot be compacted during a loop. */
  #activeLoops = 0

  get size(): number {
    return this.#size
  }

  add(subscription: SubscriptionImpl): void {
    subscription.place = this.#slots.length
    this.#slots.push(subscription)
    this.#size++
  }

  delete(subscription: SubscriptionImpl): void {
    this.#slots[subscription.place] = undefined
    subscription.place = -1
    this.#size--
    this.#compact()
  }

  /** Iterates over a snapshot. */
  *[Symbol.iterator](): Generator<SubscriptionImpl, void, undefined> {
    for (const subscription of [...this.#slots]) if (subscription?.closed === false) yield subscription
  }

  /** Delivers a message, skipping subscriptions added or closed during delivery. Returns the number of recipients. */
  dispatch(message: SharedMessage, except: ExcludeFilter | undefined): number {
    const slots = this.#slots
    const end = slots.length
    let reached = 0
    this.#activeLoops++

    for (let i = 0; i < end; i++) {
      const subscription = slots[i]
      if (subscription === undefined || except?.(subscription) === true) continue
      subscription.take(message)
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
    for (const [place, subscription] of this.#slots.entries()) (subscription as SubscriptionImpl).place = place
  }
}
