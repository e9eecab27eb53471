import { inspect } from 'node:util'
import type { Term } from '../erlang/term/index.ts'
import type { PubSub, Topic } from './pubsub.ts'
import type { StreamOptions } from './pubsub-options.ts'
import type { MessageStream } from './stream.ts'
import type { Subscription } from './subscription.ts'

/** Binds a pub/sub's methods to one topic. @param subscribe applies the topic's schema */
export function createTopic<T, Input>(
  name: string,
  pubsub: PubSub,
  subscribe: (options: StreamOptions) => Subscription,
): Topic<T, Input> {
  const topic: Topic<T, Input> = {
    name,
    subscribe: (options = {}) => subscribe(options) as MessageStream<T>,
    broadcast: (message, options) => pubsub.broadcast(name, message as Term, options),
    broadcastFrom: (from, message, options) => pubsub.broadcastFrom(from, name, message as Term, options),
    localBroadcast: (message, options) => pubsub.localBroadcast(name, message as Term, options),
    directBroadcast: (node, message, options) => pubsub.directBroadcast(node, name, message as Term, options),
    count: (options) => pubsub.count(name, options),
  }
  return Object.assign(topic, { [inspect.custom]: () => `Topic<${name}>` })
}
