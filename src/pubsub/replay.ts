import { withoutContext } from '../base/async-context.ts'
import { DecodeError, type DecodeOptions, type Term } from '../erlang/term/index.ts'
import { findTypeFailure } from '../erlang/term/opaque-value.ts'
import { typesOf } from '../erlang/term/type-registry.ts'
import { type DecodeAs, LOSSLESS, SharedMessage, tryDecode } from './delivery.ts'
import type { Dispatch, ExcludeFilter } from './local-delivery.ts'
import { matcher } from './pattern.ts'
import { decodeRetained, isLater, type Retained, type RetainedStamp, type RetainedValues } from './retained.ts'
import type { SubscriptionImpl } from './subscription.ts'

/** Delivers retained values to subscriptions with `replay`. */
export class Replay {
  readonly #values: RetainedValues
  readonly #terms: DecodeOptions

  /** @param terms the decode options for subscriptions that do not have their own */
  constructor(values: RetainedValues, terms: DecodeOptions) {
    this.#values = values
    this.#terms = terms
  }

  /** Delivers the known values to a new subscription. For a pattern: one value per topic, the oldest first. */
  begin(subscription: SubscriptionImpl): void {
    for (const kept of this.#retainedFor(subscription)) {
      if (subscription.closed) return
      const message = tryDecode(subscription.terms ?? this.#terms, (terms) => decodeRetained(kept, terms))
      // `undefined` marks a removed value.
      if (message === undefined) continue
      const { topic, stamp } = kept
      if (message instanceof DecodeError) subscription.drop('undecodable', { topic, node: stamp.node, error: message })
      else withoutContext(() => subscription.take(Object.assign(this.#share(kept, message), { hasOneReader: true })))
    }
  }

  /**
   * Stores the retained value from a live broadcast. If the sender has just joined, the same value may already have
   * been restored from it. In that case, returns a filter for the subscriptions that have already received the value.
   */
  learn(topic: string, stamp: RetainedStamp, as: DecodeAs): ExcludeFilter | undefined {
    const known = this.#values.get(topic)?.stamp
    if (known?.time === stamp.time && known.node === stamp.node) return ({ replay }) => replay
    if (this.#values.isNews(topic, stamp)) this.#values.put(topic, stamp, as(LOSSLESS), false, typesOf(this.#terms))
    return undefined
  }

  /**
   * Keeps a value that another node had retained.
   *
   * @param message decoded with {@link LOSSLESS}
   * @returns its dispatch to subscriptions with `replay`; undefined if the known value is newer
   */
  restore(topic: string, stamp: RetainedStamp, message: Term): Dispatch | undefined {
    if (!this.#values.put(topic, stamp, message, false, typesOf(this.#terms))) return undefined
    const kept = this.#values.get(topic)
    if (kept === undefined) return undefined
    const as: DecodeAs = (terms) => decodeRetained(kept, terms)
    // The caller drops a message whose types this node cannot restore.
    const decoded = findTypeFailure(message) === undefined ? as(this.#terms) : message
    return { message: this.#share(kept, decoded), as, except: ({ replay }) => !replay }
  }

  #share({ topic, stamp, encoded }: Retained, message: Term): SharedMessage {
    return new SharedMessage({ topic, message, node: stamp.node, replayed: true }, this.#terms, encoded.bytes.length)
  }

  #retainedFor({ topic, pattern }: SubscriptionImpl): readonly Retained[] {
    if (!pattern) {
      const kept = this.#values.get(topic)
      return kept === undefined ? [] : [kept]
    }
    const matches = matcher(topic)
    const kept = [...this.#values.all()].filter((value) => matches(value.topic))
    return kept.sort((a, b) => (isLater(a.stamp, b.stamp) ? 1 : -1))
  }
}
