import { INTERNAL_PROTOCOL } from '../base/internal-protocol.ts'
import { boolean, rejectUnknownOptions, string } from '../base/options.ts'
import { type Atom, atom, isAtom, type Sendable, type Term } from '../erlang/term/index.ts'
import { toOutgoingTerm } from '../erlang/term/json-values.ts'
import { checkBroadcast, makeBroadcast } from './channel-broadcast.ts'
import { PHOENIX_CHANNEL } from './delivery.ts'
import type { Outgoing, ResolvedPubSubOptions } from './engine.ts'
import { type BroadcastOptions, checkTopic, unsupported } from './pubsub-options.ts'
import type { RetainedStamp, RetainedValues } from './retained.ts'

/** Checks the arguments of broadcasts, and converts them to what an engine sends. */
export class OutgoingMessages {
  readonly #node: string
  readonly #options: ResolvedPubSubOptions
  readonly #retained: RetainedValues | undefined

  constructor(node: string, options: ResolvedPubSubOptions, retained: RetainedValues | undefined) {
    this.#node = node
    this.#options = options
    this.#retained = retained
  }

  /**
   * @param toAll false for a broadcast to a single node, which cannot be retained
   * @throws OptionError; EncodeError for a message that would crash a Phoenix node; TsunagiError `ERR_UNSUPPORTED`
   */
  create(topic: string, given: Sendable, options: BroadcastOptions | undefined, toAll: boolean): Outgoing {
    const message = options === INTERNAL_PROTOCOL ? (given as Term) : toOutgoingTerm(given, this.#options.terms)
    checkTopic(topic)
    const stringKeys = this.#options.terms.keys === 'strings'
    if (options === undefined) return { topic, message, dispatcher: undefined, stringKeys, retained: undefined }
    if (options === INTERNAL_PROTOCOL)
      return { topic, message, dispatcher: undefined, stringKeys, retained: undefined, isSplittable: true }
    rejectUnknownOptions(options, toAll ? ['dispatcher', 'retain'] : ['dispatcher'])
    const dispatcher = this.#resolveDispatcher(options, message)
    return { topic, message, dispatcher, stringKeys, retained: this.#stamp(options) }
  }

  forChannel(topic: string, event: string, payload: object): Outgoing {
    const message = makeBroadcast({ topic: checkTopic(topic), event: string(event, 'event'), payload }) as Term
    const dispatcher = this.#resolveDispatcher({ dispatcher: PHOENIX_CHANNEL }, message)
    // The keys of a struct are atoms, even if the pub/sub uses `keys: 'strings'`.
    return { topic, message, dispatcher, stringKeys: false, retained: undefined }
  }

  #resolveDispatcher({ dispatcher: given }: BroadcastOptions, message: Term): Atom | undefined {
    if (given === undefined) return undefined
    const dispatcher = isAtom(given) ? given : atom(string(given, 'dispatcher'))
    const { name, capabilities } = this.#options.engine
    if (!capabilities.dispatchers) throw unsupported('dispatchers', name)
    if (dispatcher === PHOENIX_CHANNEL) checkBroadcast(message)
    return dispatcher
  }

  #stamp({ retain = false }: BroadcastOptions): RetainedStamp | undefined {
    if (!boolean(retain, 'retain')) return undefined
    const { name, capabilities } = this.#options.engine
    if (this.#retained === undefined || !capabilities.retained) throw unsupported('retained values', name)
    return this.#retained.stamp(this.#node)
  }
}
