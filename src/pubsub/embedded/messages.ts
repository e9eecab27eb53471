import {
  type Atom,
  atom,
  type DecodeOptions,
  isAtom,
  isTuple,
  type Term,
  type Tuple,
  tuple,
} from '../../erlang/term/index.ts'
import { envelope } from '../../erlang/term/term.ts'
import type { RetainedStamp } from '../retained.ts'

/**
 * The message of the PG2 adapter: `{forward_to_local, Topic, Message, Dispatcher}`, unchanged since Phoenix.PubSub 2.0.
 * Between Tsunagi nodes, a retained message has `{Time, Node}` as a fifth element.
 */
const FORWARD = atom('forward_to_local')

/** The length limit of a node name, which is an atom. */
const MAX_NODE_NAME_LENGTH = 255

/** A broadcast received over a link. */
export interface Forward {
  readonly topic: string
  readonly message: Term
  readonly dispatcher: Atom
  readonly retained: RetainedStamp | undefined
}

export function forward(topic: string, message: Term, dispatcher: Atom, retained: RetainedStamp | undefined): Tuple {
  return retained === undefined
    ? envelope(FORWARD, topic, message, dispatcher)
    : tuple(FORWARD, topic, message, dispatcher, tuple(retained.time, retained.node))
}

/** Returns undefined if the message is malformed or its topic is not a string. `as` decodes the message again. */
export function readForward(message: Term, as: (terms: DecodeOptions) => Term): Forward | undefined {
  if (!isTuple(message) || message[0] !== FORWARD || (message.length !== 4 && message.length !== 5)) return undefined
  const topic = readTopic(message[1], as)
  const dispatcher = message[3]
  if (topic === undefined || !isAtom(dispatcher)) return undefined
  if (message.length === 4) return { topic, message: message[2], dispatcher, retained: undefined }
  const retained = readStamp(message[4])
  return retained === undefined ? undefined : { topic, message: message[2], dispatcher, retained }
}

/** Extracts the broadcast message from a `forward_to_local` tuple. */
export function extractPayload(message: Term): Term {
  return (message as Tuple)[2]
}

/** Reads a topic, which must be a valid UTF-8 binary regardless of the decode options. */
function readTopic(topic: Term, as: (terms: DecodeOptions) => Term): string | undefined {
  if (typeof topic === 'string' && !topic.includes('\uFFFD')) return topic
  if (typeof topic !== 'string' && !(topic instanceof Uint8Array)) return undefined
  const strict = (as({ binaries: 'auto' }) as Tuple)[1]
  return typeof strict === 'string' ? strict : undefined
}

/** Reads `{Time, Node}`. Returns undefined for other terms. */
export function readStamp(stamp: Term): RetainedStamp | undefined {
  if (!isTuple(stamp) || stamp.length !== 2) return undefined
  const time = stamp[0]
  const node = stamp[1] instanceof Uint8Array ? Buffer.from(stamp[1]).toString() : stamp[1]
  if (typeof time !== 'number' || !Number.isSafeInteger(time)) return undefined
  return typeof node === 'string' && node.length <= MAX_NODE_NAME_LENGTH ? { time, node } : undefined
}

/** The largest pool whose groups are joined. Larger pools are unlikely, and each group needs a process. */
export const MAX_POOL_SIZE = 64

/**
 * The pg groups of a pub/sub, named as in Phoenix.PubSub's PG2 adapter. Each member of a pool has a group. Every node
 * has one process in each group, registered under the group's name.
 *
 * | Phoenix.PubSub | groups |
 * |---|---|
 * | 2.0 | `Adapter` |
 * | 2.1.0 | `Adapter_1` … `Adapter_N` |
 * | 2.1.1 and later | `Adapter`, `Adapter_2` … `Adapter_N` |
 *
 * `Adapter` stands for `Elixir.MyApp.PubSub.Adapter`. A node that joins all of them receives broadcasts from every
 * version, and receives each only once, because a message is sent to a single group. Source:
 * `lib/phoenix/pubsub/pg2.ex` in v2.0.0 to v2.2.0.
 */
export class GroupNames {
  readonly #base: string

  /** @param name the name of the pub/sub without the `Elixir.` prefix */
  constructor(name: string) {
    this.#base = `Elixir.${name}.Adapter`
  }

  /** The group of the first pool member since 2.1.1, and the only group in 2.0. */
  get first(): Atom {
    return atom(this.#base)
  }

  /** The group of the second or a later pool member. `_1` is the first member in 2.1.0. */
  numbered(member: number): Atom {
    return atom(`${this.#base}_${member}`)
  }

  /**
   * The pool member that a group belongs to: 0 for `Adapter`, N for `Adapter_N`. Undefined for a group of another
   * pub/sub.
   */
  memberOf(group: unknown): number | undefined {
    const name = (group as Partial<Atom> | null | undefined)?.name
    if (typeof name !== 'string' || !name.startsWith(this.#base)) return undefined
    if (name.length === this.#base.length) return 0
    const digits = /^_([1-9]\d{0,3})$/.exec(name.slice(this.#base.length))
    return digits === null ? undefined : Number(digits[1])
  }
}
