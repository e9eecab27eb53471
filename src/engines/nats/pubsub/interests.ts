import type { Msg, NatsConnection, Subscription } from '@nats-io/transport-node'
import { literalPrefix } from '../../../pubsub/pattern.ts'
import { covers, type Subjects } from './packet.ts'
import type { Sequences } from './receiver.ts'

/** Handles a message that arrived through a subscription of {@link NatsInterests}. */
export type Receive = (message: Msg) => void

interface Interest {
  /** The number of topics and patterns that need this subject. */
  count: number
  subscription: Subscription | undefined
  /** Whether the server rejected the subscription. */
  refused: boolean
}

/**
 * Manages the subscriptions on the NATS server: one subject per topic, and wildcards for each pattern. A subject that a
 * wildcard covers is not subscribed to separately. While both subscriptions exist, {@link Sequences} filters out the
 * duplicates.
 */
export class NatsInterests {
  readonly #subjects: Subjects
  readonly #sequences: Sequences
  readonly #receive: Receive
  readonly #interests = new Map<string, Interest>()
  readonly #wildcards = new Set<string>()
  readonly #permanent = new Set<string>()
  #connection: NatsConnection | undefined

  constructor(subjects: Subjects, sequences: Sequences, receive: Receive) {
    this.#subjects = subjects
    this.#sequences = sequences
    this.#receive = receive
  }

  /** Subscribes on a new connection. On the same connection, restores the subscriptions that the server closed. */
  open(connection: NatsConnection): void {
    const fresh = connection !== this.#connection
    this.#connection = connection
    for (const interest of this.#interests.values()) {
      if (fresh || interest.subscription?.isClosed()) interest.subscription = undefined
      interest.refused = false
    }
    for (const [subject, interest] of this.#interests) {
      this.#subscribe(subject, interest)
    }
  }

  set(kind: 'topic' | 'pattern', topic: string, on: boolean): void {
    const isPattern = kind === 'pattern'
    const subjects = isPattern
      ? this.#subjects.wildcardsForPrefix(literalPrefix(topic))
      : [this.#subjects.ofTopic(topic).subject]
    for (const subject of subjects) {
      if (on) this.#acquire(subject, isPattern)
      else this.#release(subject)
    }
  }

  /** Subscribes to a subject that does not belong to a topic, until `close`. */
  keep(subject: string): void {
    this.#permanent.add(subject)
    this.#acquire(subject, false)
  }

  /** Unsubscribes from all topics and patterns. */
  withdraw(): void {
    for (const [subject, { subscription }] of this.#interests) {
      if (this.#permanent.has(subject)) continue
      unsubscribe(subscription)
      this.#interests.delete(subject)
    }
    this.#wildcards.clear()
  }

  close(): void {
    this.#permanent.clear()
    this.withdraw()
  }

  #acquire(subject: string, wildcard: boolean): void {
    const interest = this.#interests.get(subject) ?? { count: 0, subscription: undefined, refused: false }
    interest.count++
    this.#interests.set(subject, interest)
    if (wildcard) this.#wildcards.add(subject)
    this.#subscribe(subject, interest)
  }

  #release(subject: string): void {
    const interest = this.#interests.get(subject)
    if (interest === undefined || --interest.count > 0) return

    this.#interests.delete(subject)
    if (!this.#wildcards.delete(subject)) {
      unsubscribe(interest.subscription)
      if (!this.#hasInterest(subject)) this.#sequences.forget(subject)
      return
    }

    // Subscribe to the subjects that only this wildcard covered. Draining still delivers in-flight messages.
    this.#uncover(subject)
    interest.subscription?.drain().catch(() => {})
    this.#sequences.forgetAll((known) => covers(subject, known) && !this.#hasInterest(known))
  }

  #subscribe(subject: string, interest: Interest): void {
    if (interest.subscription !== undefined || this.#connection === undefined || this.#isCovered(subject)) return
    const callback = (error: Error | null, message: Msg): void => {
      if (error !== null) {
        // The session reports the error. The individual subjects under the wildcard may still be permitted.
        interest.refused = true
        this.#uncover(subject)
      } else if (interest.count > 0 || this.#hasInterest(message.subject)) this.#receive(message)
    }

    try {
      interest.subscription = this.#connection.subscribe(subject, { callback })
    } catch {
      // The connection was closed, and the session has not reported it yet. `open` subscribes again.
    }
  }

  /** Subscribes to the subjects that a wildcard no longer covers. */
  #uncover(wildcard: string): void {
    for (const [other, waiting] of this.#interests) if (covers(wildcard, other)) this.#subscribe(other, waiting)
  }

  #hasInterest(subject: string): boolean {
    return this.#interests.has(subject) || this.#isCovered(subject)
  }

  #isCovered(subject: string): boolean {
    for (const wildcard of this.#wildcards) {
      if (wildcard !== subject && covers(wildcard, subject) && this.#interests.get(wildcard)?.refused === false)
        return true
    }
    return false
  }
}

function unsubscribe(subscription: Subscription | undefined): void {
  if (subscription?.isClosed() === false) subscription.unsubscribe()
}
