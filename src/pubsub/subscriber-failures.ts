import type { Conditions } from '../base/conditions.ts'
import { FailureStreak } from '../base/failure-streak.ts'
import { setLatest } from '../base/maps.ts'
import type { SubscriberStreak, SubscriptionImpl } from './subscription.ts'

const MAX_FAILING_TOPICS = 1000

/**
 * Reports subscribers that fail on every message. Each has its own streak, so that a healthy one cannot hide another.
 * Short-lived subscribers never get far, so a topic also has a streak, to which each subscriber adds one failure.
 */
export class SubscriberFailures {
  readonly #conditions: Conditions
  readonly #pubsub: string
  readonly #formatTopic: (topic: string) => string
  readonly #topics = new Map<string, FailureStreak>()

  constructor(conditions: Conditions, pubsub: string, formatTopic: (topic: string) => string) {
    this.#conditions = conditions
    this.#pubsub = pubsub
    this.#formatTopic = formatTopic
  }

  /** Follows a new subscription if its topic is failing, so that its first success ends the topic's streak. */
  subscribed(subscription: SubscriptionImpl): void {
    if (this.#topics.size > 0 && this.#topics.has(subscription.topic)) this.#follow(subscription)
  }

  failed(subscription: SubscriptionImpl, error: unknown, now: number): void {
    const streak = subscription.failures ?? this.#follow(subscription)
    streak.failed(error, now)
  }

  #follow(subscription: SubscriptionImpl): SubscriberStreak {
    const { topic } = subscription
    const own = this.#createStreak(topic)
    let isCounted = false

    subscription.failures = {
      failed: (error, now) => {
        if (!subscription.closed) own.failed(error, now)
        if (isCounted) return
        isCounted = true
        const shared = this.#topics.get(topic) ?? this.#createStreak(topic)
        setLatest(this.#topics, topic, shared, MAX_FAILING_TOPICS)
        shared.failed(error, now)
      },
      succeeded: () => {
        own.end()
        isCounted = true
        if (this.#topics.size === 0) return
        this.#topics.get(topic)?.end()
        this.#topics.delete(topic)
      },
      closed: () => own.end(),
    }
    return subscription.failures
  }

  #createStreak(topic: string): FailureStreak {
    return new FailureStreak(this.#conditions, {
      kind: 'failing-subscriber',
      subject: `${this.#pubsub} ${topic}`,
      message: `a subscriber to ${this.#formatTopic(topic)} in pub/sub ${this.#pubsub} fails on every message`,
      advice: 'Fix the error that its onMessage() throws. The stack trace is in the node log.',
    })
  }
}
