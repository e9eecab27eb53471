import { estimateBytes } from '../base/estimate-bytes.ts'
import type { SharedItem } from '../base/queue.ts'
import { type Atom, atom, DecodeError, type DecodeOptions, type Term } from '../erlang/term/index.ts'
import { messageTemplate } from '../erlang/term/message-copy.ts'
import { fromTemplate, type Template } from '../erlang/term/value-template.ts'

/** Phoenix.PubSub's default dispatcher: every subscriber gets the message. */
export const PHOENIX_PUBSUB: Atom = atom('Elixir.Phoenix.PubSub')
/** The dispatcher of Phoenix channels and of `Endpoint.broadcast`. */
export const PHOENIX_CHANNEL: Atom = atom('Elixir.Phoenix.Channel.Server')

/** A delivered message. Each subscriber gets its own copy of the message. */
export interface Delivery {
  readonly topic: string
  readonly message: Term
  /** The node that broadcast the message, possibly the local node. Undefined if the engine does not know. */
  readonly node: string | undefined
  /** True for a retained value that was broadcast earlier; see `replay`. */
  readonly replayed: boolean
}

/**
 * Called synchronously with each message. If it throws or rejects, the pub/sub emits `subscriber-error` and the
 * subscription stays open.
 */
export type OnMessage<T = Term> = (message: T, delivery: Delivery) => unknown

/** A subscription, as a {@link Dispatcher} sees it. */
export interface Recipient {
  /** The `metadata` passed to `subscribe`. */
  readonly metadata: unknown
  /** Delivers a message, which may differ from the one that was broadcast. */
  deliver(message: Term): void
}

/**
 * Decides which subscribers of a topic get which message. By default, as in Phoenix.PubSub, all subscribers get the
 * same message. `recipients` does not include subscribers that `broadcastFrom` excludes. Must be synchronous.
 */
export type Dispatcher = (recipients: readonly Recipient[], delivery: Delivery) => void

/** What a message stream does instead of throwing when its buffer is full. */
export type Overflow = 'drop-newest' | 'drop-oldest' | 'close'

/** Decodes a remote message again with different options. @throws DecodeError if they cannot represent it */
export type DecodeAs = (terms: DecodeOptions) => Term

/** Decode options that let every term be re-encoded without loss. */
export const LOSSLESS = {
  binaries: 'auto',
  maps: 'map',
  floats: 'exact',
  atoms: 'atoms',
} as const satisfies DecodeOptions

/** Decodes a message, and returns a `DecodeError` instead of throwing it. */
export function tryDecode(terms: DecodeOptions, as: DecodeAs): Term | DecodeError {
  try {
    return as(terms)
  } catch (error) {
    if (error instanceof DecodeError) return error
    throw error
  }
}

/** What a {@link SharedMessage} takes besides its contents. */
const MESSAGE_OVERHEAD_BYTES = 256

/** A message on its way to the subscribers of this node. It is held once, and copied for each of them on delivery. */
export class SharedMessage implements SharedItem<Delivery> {
  readonly topic: string
  readonly node: string | undefined
  /** 0 for a local message. */
  readonly wireBytes: number
  /** Set if only one subscriber gets the message. A message that this object owns then needs no copy. */
  hasOneReader = false
  readonly #replayed: boolean
  readonly #terms: DecodeOptions
  /** The message, until a template has replaced it. */
  #owned: Delivery | undefined
  #template: Template
  #bytes: number | undefined

  /** @param terms the options with the node's registered types */
  constructor(owned: Delivery, terms: DecodeOptions, wireBytes = 0) {
    this.topic = owned.topic
    this.node = owned.node
    this.wireBytes = wireBytes
    this.#replayed = owned.replayed
    this.#terms = terms
    this.#owned = owned
  }

  get bytes(): number {
    this.#bytes ??= MESSAGE_OVERHEAD_BYTES + Math.max(this.wireBytes, this.#estimate())
    return this.#bytes
  }

  /** Takes a snapshot of the message, so that its sender may edit the original. @throws EncodeError */
  detach(): this {
    // A primitive needs no copy.
    if (this.#owned === undefined || isPrimitive(this.#owned.message)) return this
    this.#template = messageTemplate(this.#owned.message, this.#terms)
    this.#owned = undefined
    return this
  }

  /** Returns one subscriber's copy. @throws EncodeError if a registered type of a remote message cannot be encoded again */
  open(): Delivery {
    if (this.#owned !== undefined && !this.hasOneReader) this.detach()
    const { topic, node } = this
    return this.#owned ?? { topic, message: fromTemplate(this.#template), node, replayed: this.#replayed }
  }

  /** Returns the same delivery with another message, which the result owns. */
  with(message: Term): SharedMessage {
    const { topic, node } = this
    return new SharedMessage({ topic, message, node, replayed: this.#replayed }, this.#terms, this.wireBytes)
  }

  #estimate(): number {
    return estimateBytes(this.#owned === undefined ? fromTemplate(this.#template) : this.#owned.message)
  }
}

function isPrimitive(message: unknown): boolean {
  return (
    message === null || (typeof message !== 'object' && typeof message !== 'function' && typeof message !== 'symbol')
  )
}
