import { inspect } from 'node:util'
import type { WaitOptions } from '../base/wait.ts'
import type { Pid, Term } from '../erlang/term/index.ts'
import type { Plain, PubSub, Topic } from './pubsub.ts'
import type { BroadcastOptions, CallbackOptions, ProcessOptions, StreamOptions } from './pubsub-options.ts'
import type { MessageStream } from './stream.ts'
import type { Subscription } from './subscription.ts'

export class TopicImpl<T = Term, Input = never> implements Topic<T, Input> {
  readonly name: string
  readonly #pubsub: PubSub
  readonly #subscribe: (options: StreamOptions | CallbackOptions | ProcessOptions) => Subscription

  constructor(
    name: string,
    pubsub: PubSub,
    subscribe: (options: StreamOptions | CallbackOptions | ProcessOptions) => Subscription,
  ) {
    this.name = name
    this.#pubsub = pubsub
    this.#subscribe = subscribe
  }

  subscribe(options: Plain<CallbackOptions<T>> | Plain<ProcessOptions>): Subscription
  subscribe(options?: Plain<StreamOptions>): MessageStream<T>
  subscribe(options: Plain<StreamOptions> | Plain<CallbackOptions<T>> | Plain<ProcessOptions> = {}): Subscription {
    return this.#subscribe(options as StreamOptions)
  }

  broadcast(message: T | Input, options?: BroadcastOptions): boolean {
    return this.#pubsub.broadcast(this.name, message as Term, options)
  }

  broadcastFrom(from: Subscription | Pid, message: T | Input, options?: BroadcastOptions): boolean {
    return this.#pubsub.broadcastFrom(from, this.name, message as Term, options)
  }

  localBroadcast(message: T | Input, options?: BroadcastOptions): void {
    this.#pubsub.localBroadcast(this.name, message as Term, options)
  }

  directBroadcast(node: string, message: T | Input, options?: BroadcastOptions): boolean {
    return this.#pubsub.directBroadcast(node, this.name, message as Term, options)
  }

  count(options?: WaitOptions): Promise<Map<string, number>> {
    return this.#pubsub.count(this.name, options)
  }

  [inspect.custom](): string {
    return `Topic<${this.name}>`
  }
}
