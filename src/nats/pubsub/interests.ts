import type { Msg, NatsConnection, Subscription } from '@nats-io/transport-node'
import { literalStart } from '../../pubsub/pattern.ts'
import { covers, type Subjects } from './packet.ts'
import type { Sequences } from './receiver.ts'

/** Handles a message that arrived through a subscription of {@link NatsInterests}. */
export type Receive = (message: Msg) => void

interface Wanted {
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
  readonly #wanted = new Map<string, Wanted>()
  readonly #wildcards = new Set<string>()
  readonly #kept = new Set<string>()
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
    for (const wanted of this.#wanted.values()) {
      if (fresh || wanted.subscription?.isClosed()) wanted.subscription = undefined
      wanted.refused = false
    }
    for (const [subject, wanted] of this.#wanted) {
      this.#subscribe(subject, wanted)
    }
  }

  set(kind: 'topic' | 'pattern', topic: string, on: boolean): void {
    if (kind === 'topic') {
      const { subject } = this.#subjects.ofTopic(topic)
      if (on) this.#want(subject, false)
      else this.#leave(subject)
    } else {
      for (const subject of this.#subjects.beginningWith(literalStart(topic))) {
        if (on) this.#want(subject, true)
        else this.#leave(subject)
      }
    }
  }

  /** Subscribes to a subject that does not belong to a topic, until `close`. */
  keep(subject: string): void {
    this.#kept.add(subject)
    this.#want(subject, false)
  }

  /** Unsubscribes from all topics and patterns. */
  withdraw(): void {
    for (const [subject, { subscription }] of this.#wanted) {
      if (this.#kept.has(subject)) continue
      end(subscription)
      this.#wanted.delete(subject)
    }
    this.#wildcards.clear()
  }

  close(): void {
    this.withdraw()
    for (const { subscription } of this.#wanted.values()) end(subscription)
    this.#wanted.clear()
  }

  #want(subject: string, wildcard: boolean): void {
    const wanted = this.#wanted.get(subject) ?? { count: 0, subscription: undefined, refused: false }
    wanted.count++
    this.#wanted.set(subject, wanted)
    if (wildcard) this.#wildcards.add(subject)
    this.#subscribe(subject, wanted)
  }

  #leave(subject: string): void {
    const wanted = this.#wanted.get(subject)
    if (wanted === undefined || --wanted.count > 0) return
    this.#wanted.delete(subject)
    if (!this.#wildcards.delete(subject)) {
      end(wanted.subscription)
      if (!this.#isWanted(subject)) this.#sequences.forget(subject)
      return
    }
    // Subscribe to the subjects that only this wildcard covered. Draining still delivers in-flight messages.
    this.#uncover(subject)
    wanted.subscription?.drain().catch(() => {})
    this.#sequences.forgetAll((known) => covers(subject, known) && !this.#isWanted(known))
  }

  #subscribe(subject: string, wanted: Wanted): void {
    if (wanted.subscription !== undefined || this.#connection === undefined || this.#isCovered(subject)) return
    const callback = (error: Error | null, message: Msg): void => {
      if (error !== null) {
        // The session reports the error. The individual subjects under the wildcard may still be permitted.
        wanted.refused = true
        this.#uncover(subject)
      } else if (wanted.count > 0 || this.#isWanted(message.subject)) this.#receive(message)
    }
    try {
      wanted.subscription = this.#connection.subscribe(subject, { callback })
    } catch {
      // The connection was closed, and the session has not reported it yet. `open` subscribes again.
    }
  }

  /** Subscribes to the subjects that a wildcard no longer covers. */
  #uncover(wildcard: string): void {
    for (const [other, waiting] of this.#wanted) if (covers(wildcard, other)) this.#subscribe(other, waiting)
  }

  #isWanted(subject: string): boolean {
    return this.#wanted.has(subject) || this.#isCovered(subject)
  }

  #isCovered(subject: string): boolean {
    for (const wildcard of this.#wildcards) {
      if (wildcard !== subject && covers(wildcard, subject) && this.#wanted.get(wildcard)?.refused === false)
        return true
    }
    return false
  }
}

function end(subscription: Subscription | undefined): void {
  if (subscription?.isClosed() === false) subscription.unsubscribe()
}
