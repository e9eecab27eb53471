import { estimateBytes } from '../base/estimate-bytes.ts'
import { type Atom, atom, DecodeError, type DecodeOptions, type Term } from '../erlang/term/index.ts'

/** Phoenix.PubSub's default dispatcher: every subscriber gets the message. */
export const PHOENIX_PUBSUB: Atom = atom('Elixir.Phoenix.PubSub')
/** The dispatcher of Phoenix channels and of `Endpoint.broadcast`. */
export const PHOENIX_CHANNEL: Atom = atom('Elixir.Phoenix.Channel.Server')

/** A delivered message. All subscribers on a node share this object and the message in it. */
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

/** The policy for a new message when the buffer of a message stream is full. */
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

/** The size of a message that has to wait in a buffer. @param wireBytes 0 for a local message, which has no wire size */
export function bufferedBytes({ message }: Delivery, wireBytes: number): number {
  return wireBytes || estimateBytes(message)
}
