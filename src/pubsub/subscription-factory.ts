import { OptionError, TsunagiError } from '../base/errors.ts'
import { boolean, fn, instance, plainObject, rejectUnknownOptions } from '../base/options.ts'
import { addAbortCallback, removeAbortCallback } from '../base/wait.ts'
import type { ProcessEntry } from '../erlang/process/peer.ts'
import { ExitListener } from '../erlang/process/watchers.ts'
import { type DecodeOptions, Pid } from '../erlang/term/index.ts'
import { DECODE_OPTIONS, resolveTermOptions } from '../erlang/term/term.ts'
import { internalsOf } from '../node/internals.ts'
import type { LocalNode } from '../node/local-node.ts'
import type { NodeInternals } from '../node/node-internals.ts'
import type { SharedMessage } from './delivery.ts'
import type { ResolvedPubSubOptions } from './engine.ts'
import type { Subscribers } from './local-delivery.ts'
import {
  type CallbackOptions,
  checkCapacity,
  checkOverflow,
  type ProcessOptions,
  type StreamOptions,
  tolerantTerms,
  unsupported,
} from './pubsub-options.ts'
import type { PubSubReports } from './pubsub-reports.ts'
import { MessageStreamImpl } from './stream.ts'
import {
  CallbackSubscription,
  type SchemaGate,
  SubscriptionImpl,
  type SubscriptionOwner,
  type SubscriptionSettings,
} from './subscription.ts'

const COMMON_OPTIONS = ['pattern', 'metadata', 'replay', 'signal', ...DECODE_OPTIONS]

/** Creates the subscriptions of a pub/sub and removes them when they close. */
export class SubscriptionFactory {
  readonly #host: LocalNode
  readonly #reports: PubSubReports
  readonly #options: ResolvedPubSubOptions
  readonly #subscribers: Subscribers
  readonly #owner: SubscriptionOwner
  /** Functions that remove each subscription's abort listener. */
  readonly #abortCleanups = new Map<SubscriptionImpl, () => void>()

  constructor(host: LocalNode, options: ResolvedPubSubOptions, subscribers: Subscribers, reports: PubSubReports) {
    this.#host = host
    this.#reports = reports
    this.#options = options
    this.#subscribers = subscribers
    this.#owner = {
      ended: (subscription) => this.#ended(subscription),
      failed: (subscription, error) => reports.subscriberFailed(subscription, error),
      lost: ({ topic }, cause, detail) => reports.lost(cause, 1, { topic, ...detail }),
    }
  }

  /** @throws OptionError, TsunagiError `ERR_UNSUPPORTED`, `ERR_NOPROC` */
  open(
    topic: string,
    options: StreamOptions | CallbackOptions | ProcessOptions,
    gate: SchemaGate | undefined,
  ): SubscriptionImpl {
    plainObject(options, 'options', 'an object of subscription options')
    if (this.#options.publishOnly) {
      throw new TsunagiError('ERR_UNSUPPORTED', 'cannot subscribe: the pub/sub has the publishOnly option')
    }

    const { pattern = false, metadata, replay = false, signal } = options
    const { name: engine, capabilities } = this.#options.engine
    if (replay && !capabilities.retained) throw unsupported('retained values', engine)

    if (signal !== undefined) instance(signal, 'signal', 'an AbortSignal', (it) => it instanceof AbortSignal)
    const settings: SubscriptionSettings = {
      topic,
      pattern: boolean(pattern, 'pattern'),
      metadata,
      terms: this.#ownTerms(options),
      replay: boolean(replay, 'replay'),
      gate,
      owner: this.#owner,
    }

    const subscription = this.#create(settings, options)
    if (signal?.aborted === true) {
      subscription.close()
      return subscription
    }

    if (subscription instanceof ProcessSubscription) subscription.watch()
    this.#subscribers.add(subscription)
    if (signal !== undefined) {
      const close = (): void => subscription.close()
      addAbortCallback(signal, close)
      this.#abortCleanups.set(subscription, () => removeAbortCallback(signal, close))
    }

    return subscription
  }

  #create(settings: SubscriptionSettings, options: StreamOptions | CallbackOptions | ProcessOptions): SubscriptionImpl {
    // An option of another kind of subscription counts as missing if it is undefined.
    const unset = ['capacity', 'overflow', 'onMessage', 'to'].filter((name) => Reflect.get(options, name) === undefined)
    if ('onMessage' in options && options.onMessage !== undefined) {
      rejectUnknownOptions(options, [...COMMON_OPTIONS, 'onMessage', ...unset])
      const subscription = new CallbackSubscription(settings, fn(options.onMessage, 'onMessage'))
      this.#reports.subscribers.subscribed(subscription)
      return subscription
    }

    if ('to' in options && options.to !== undefined) {
      rejectUnknownOptions(options, [...COMMON_OPTIONS, 'to', ...unset])
      const { to } = options
      if (to instanceof Pid && to.node === this.#host.name) {
        return new ProcessSubscription(settings, to, internalsOf(this.#host))
      }
      throw new OptionError('to', to, `a pid of this node, ${this.#host.name}`)
    }

    rejectUnknownOptions(options, [...COMMON_OPTIONS, 'capacity', 'overflow', 'onMessage', 'to'])
    const { capacity = this.#options.capacity, overflow = this.#options.overflow } = options as StreamOptions
    if (capacity !== undefined) checkCapacity(capacity, 'capacity')
    if (overflow !== undefined) checkOverflow(overflow, 'overflow')
    return new MessageStreamImpl(settings, { capacity, overflow, limits: internalsOf(this.#host).limits })
  }

  /** Undefined if the engine already decodes messages with these options. */
  #ownTerms(options: DecodeOptions): DecodeOptions | undefined {
    const { terms } = this.#options
    const own = resolveTermOptions(options, terms)
    const usual = tolerantTerms(terms)
    return DECODE_OPTIONS.every((key) => own[key] === usual[key]) ? undefined : own
  }

  #ended(subscription: SubscriptionImpl): void {
    this.#subscribers.delete(subscription)
    this.#abortCleanups.get(subscription)?.()
    this.#abortCleanups.delete(subscription)
  }
}

/** A subscription that sends messages to a process of this node. Closes when the process terminates. */
class ProcessSubscription extends SubscriptionImpl {
  readonly #internals: NodeInternals
  readonly #onEnd: ExitListener

  constructor(settings: SubscriptionSettings, to: Pid, internals: NodeInternals) {
    super(settings, to)
    this.#internals = internals
    this.#onEnd = new ExitListener(undefined, () => this.close())
  }

  get #process(): ProcessEntry | undefined {
    return this.#internals.processes.find(this.to as Pid)
  }

  /** @throws TsunagiError `ERR_NOPROC` */
  watch(): void {
    const process = this.#process
    if (process === undefined) throw new TsunagiError('ERR_NOPROC', `${this.to} is not a running process`)
    process.watch(this.#onEnd)
  }

  override receive(message: SharedMessage): void {
    const process = this.#process
    if (process === undefined) return this.drop('no-process')
    try {
      process.deliver(message.open().message, message.wireBytes)
    } catch (error) {
      this.reject('undecodable', message, error)
    }
  }

  override close(): void {
    super.close()
    this.#process?.unwatch(this.#onEnd)
  }
}
