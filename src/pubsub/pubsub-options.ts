import { isDeepStrictEqual } from 'node:util'
import { OptionError, TsunagiError } from '../base/errors.ts'
import { boolean, engine, fn, integer, nested, oneOf, plainObject, resolveOptions } from '../base/options.ts'
import type { Atom, DecodeOptions, Pid, Term, TermOptions } from '../erlang/term/index.ts'
import { resolveTermOptions, TERM_OPTIONS } from '../erlang/term/term.ts'
import type { Dispatcher, OnMessage, Overflow } from './delivery.ts'
import type { EngineFactory, ResolvedPubSubOptions } from './engine.ts'
import type { RetainOptions } from './retained.ts'

/** Options for `node.pubsub`. */
export interface PubSubOptions extends TermOptions {
  /**
   * Carries messages between nodes. Default `mesh()`: the node's own links, compatible with Phoenix.PubSub's PG2
   * adapter.
   */
  readonly engine?: EngineFactory | undefined
  /** Only broadcast: other nodes send no messages here, and `subscribe` throws `ERR_UNSUPPORTED`. Default false. */
  readonly publishOnly?: boolean | undefined
  /** The default for the subscriptions' {@link StreamOptions.capacity}. */
  readonly capacity?: number | undefined
  /** The default for the subscriptions' {@link StreamOptions.overflow}. */
  readonly overflow?: Overflow | undefined
  /** Limits of the retained values kept on this node; `false` keeps none. */
  readonly retain?: RetainOptions | false | undefined
  /**
   * This node's dispatchers by module name: `{ 'Elixir.MyApp.Dispatcher': (recipients, delivery) => … }`. The
   * Phoenix.PubSub and Phoenix.Channel.Server dispatchers are built in.
   */
  readonly dispatchers?: Readonly<Record<string, Dispatcher>> | undefined
}

export const checkCapacity = integer(1, 2 ** 24)
export const checkOverflow = oneOf('drop-newest', 'drop-oldest', 'close')

const RETAIN_RULES = { topics: [integer(1, 2 ** 31), 1000], bytes: [integer(1, 2 ** 40), 16 * 1024 * 1024] } as const
const checkRetain = nested('false or { topics, bytes }', RETAIN_RULES)

const RULES = {
  engine: [engine<EngineFactory>],
  publishOnly: [boolean, false],
  capacity: [checkCapacity],
  overflow: [checkOverflow],
  retain: [
    (value: unknown, option: string) => (value === false ? undefined : checkRetain(value, option)),
    checkRetain({}, ''),
  ],
  dispatchers: [checkDispatchers, new Map<string, Dispatcher>()],
} as const

/**
 * @param defaults the default engine, and the node's term options
 * @throws OptionError
 */
export function resolvePubSubOptions(
  options: PubSubOptions,
  defaults: { readonly engine: EngineFactory; readonly terms: TermOptions },
): ResolvedPubSubOptions {
  const resolved = resolveOptions(options, 'an object of pub/sub options', RULES, '', TERM_OPTIONS)
  return { ...resolved, engine: resolved.engine ?? defaults.engine, terms: resolveTermOptions(options, defaults.terms) }
}

/** The name of the first option that differs. Functions are equal only if they are the same object. */
export function differingOption(a: ResolvedPubSubOptions, b: ResolvedPubSubOptions): string | undefined {
  if (a.engine !== b.engine && a.engine.same?.(b.engine) !== true) return 'engine'
  return firstDifference(a, { ...b, engine: a.engine })
}

/** Returns the name of the first option that differs, comparing the term options individually. */
export function firstDifference<T extends { readonly terms: TermOptions }>(a: T, b: T): string | undefined {
  const flat = ({ terms, ...others }: T): Readonly<Record<string, unknown>> => ({ ...others, ...terms })
  const theirs = flat(b)
  return Object.entries(flat(a)).find(([name, value]) => !isDeepStrictEqual(value, theirs[name]))?.[0]
}

function checkDispatchers(given: unknown, option: string): ReadonlyMap<string, Dispatcher> {
  const byName = plainObject<Readonly<Record<string, unknown>>>(given, option, 'an object of functions by module name')
  const dispatchers = new Map<string, Dispatcher>()
  for (const [name, dispatcher] of Object.entries(byName)) {
    if (name === '') throw new OptionError(option, name, 'module names')
    dispatchers.set(name, fn(dispatcher, `${option}.${name}`))
  }
  return dispatchers
}

/** The closest options that can represent every term: `maps: 'object'` cannot represent all keys. */
export function tolerantTerms(terms: DecodeOptions): DecodeOptions {
  return terms.maps === 'object' ? { ...terms, maps: 'auto' } : terms
}

/** @throws OptionError */
export function checkTopic(topic: unknown): string {
  if (typeof topic === 'string' && topic.isWellFormed()) return topic
  throw new OptionError('topic', topic, 'a string without lone surrogates')
}

/** The error for a feature that the engine lacks or the pub/sub's options turn off. */
export function unsupported(feature: string, engine: string): TsunagiError {
  return new TsunagiError(
    'ERR_UNSUPPORTED',
    `this pub/sub has no ${feature}: its engine (${engine}) or its options do not support them`,
  )
}

/**
 * Options for every form of `pubsub.subscribe`. Decode options apply to messages from other nodes, and default to the
 * pub/sub's options.
 */
export interface SubscribeOptions extends DecodeOptions {
  /**
   * Whether the topic is a pattern: `*` matches any characters, including none, and `\` makes the next character
   * literal. Default false, because a topic can contain a star.
   */
  readonly pattern?: boolean | undefined
  /** A value for dispatchers, see {@link Recipient}. */
  readonly metadata?: unknown
  /**
   * Deliver the last value that was broadcast with `retain`: before `subscribe` returns if this node has it, otherwise
   * as soon as another node sends it. Default false.
   */
  readonly replay?: boolean | undefined
  /** Closes the subscription when aborted. */
  readonly signal?: AbortSignal | undefined
}

/** Options for a subscription that is read with `for await`. */
export interface StreamOptions extends SubscribeOptions {
  /**
   * The most messages that are buffered for a slow reader. Default: 1,024 with `overflow`, and otherwise as many as fit
   * into `limits.mailboxBytes`, which the node's iterators share.
   */
  readonly capacity?: number | undefined
  /**
   * Accepts the loss of messages when the buffer is full: drop the new message, drop the oldest one, or end the loop
   * without an error. By default, the loop throws `ERR_LIMIT` after the buffered messages.
   */
  readonly overflow?: Overflow | undefined
}

/** Options for a subscription that calls a function. */
export interface CallbackOptions<T = Term> extends SubscribeOptions {
  /** Called synchronously with each message. */
  readonly onMessage: OnMessage<T>
}

/** Options for a subscription that sends messages to a process. */
export interface ProcessOptions extends SubscribeOptions {
  /** A process of this node. It receives the messages themselves, without an envelope. */
  readonly to: Pid
}

/** Options for a broadcast. */
export interface BroadcastOptions {
  /**
   * The module that dispatches the message on each node, such as `Elixir.Phoenix.Channel.Server`. BEAM nodes without
   * this module do not get the message. Default: the Phoenix.PubSub dispatcher.
   */
  readonly dispatcher?: Atom | string | undefined
  /**
   * Keep the message as the last value of its topic on all Tsunagi nodes, for subscriptions with `replay`. If two
   * broadcasts are concurrent, the one with the later publisher timestamp wins on every node. Broadcasting `undefined`
   * removes the value. Default false.
   */
  readonly retain?: boolean | undefined
}
