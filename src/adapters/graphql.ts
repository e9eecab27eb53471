import { createRequire } from 'node:module'
import { OptionError } from '../base/errors.ts'
import { INTERNAL_PROTOCOL } from '../base/internal-protocol.ts'
import { withNode } from '../base/node-argument.ts'
import { requireOptional } from '../base/optional-package.ts'
import { withDefaults } from '../base/options.ts'
import type { TsunagiNode } from '../index.ts'
import type { Delivery, PubSub, PubSubOptions, Subscription } from '../pubsub/index.ts'
import { text } from './input.ts'

const require = createRequire(import.meta.url)
const { PubSubEngine } = requireOptional<typeof import('graphql-subscriptions')>(
  'graphql-subscriptions',
  'tsunagi/graphql',
  () => require('graphql-subscriptions'),
)

/** Options for {@link TsunagiPubSub}: the `node.pubsub` options, plus `name`. */
export interface TsunagiPubSubOptions extends PubSubOptions {
  /** The name of the pub/sub. Nodes that use the same name share events. Default `'graphql'`. */
  readonly name?: string | undefined
}

/**
 * Publishes GraphQL subscription events to all nodes. Payloads are serialized as JSON.
 *
 * @example
 * const pubsub = new TsunagiPubSub(node)
 * const resolvers = { Subscription: { posted: { subscribe: () => pubsub.asyncIterableIterator('POSTED') } } }
 * await pubsub.publish('POSTED', { posted: { title: 'Hello' } })
 */
export class TsunagiPubSub extends PubSubEngine {
  readonly #opened: Promise<{ readonly pubsub: PubSub; readonly discovered: Promise<boolean> }>
  readonly #subscriptions = new Map<number, Subscription>()
  /** A broker routes events only to known subscribers, whereas the mesh sends every event to every node. */
  readonly #hasBroker: boolean
  /** Resolves when the other nodes on the mesh know of this one. */
  #introduced: Promise<unknown> | undefined
  #lastId = 0
  /** The most recent delivery and its parsed payload, which each subscriber copies because that is faster than parsing. */
  #last: { readonly delivery: Delivery; readonly payload: unknown } | undefined

  /**
   * @param node returned by `startNode`, with or without `await`
   * @throws like `node.pubsub`
   */
  constructor(node: TsunagiNode | Promise<TsunagiNode>, options: TsunagiPubSubOptions = {}) {
    super()
    const { name, ...own } = withDefaults(options, { name: 'graphql', binaries: 'string' })
    this.#hasBroker = (options.engine?.name ?? 'mesh') !== 'mesh'
    this.#opened = withNode(node, (node) => ({ pubsub: node.pubsub(name, own), discovered: node.discovered() }))
  }

  /** Resolves when the event has been sent. */
  async publish(trigger: string, payload: unknown): Promise<void> {
    // Serialized before the caller can edit it.
    const json = JSON.stringify(payload)
    const { pubsub, discovered } = await this.#opened
    await discovered
    pubsub.broadcast(text(trigger), json, INTERNAL_PROTOCOL)
  }

  /** Resolves once the subscription is active, so that it receives later events from any node. */
  subscribe(trigger: string, onMessage: (payload: unknown) => void): Promise<number>
  async subscribe(trigger: string, onMessage: (payload: unknown) => void, options?: unknown): Promise<number> {
    rejectPattern(options)
    const { pubsub, discovered } = await this.#opened
    const id = ++this.#lastId
    const subscription = pubsub.subscribe<string | undefined>(text(trigger), {
      onMessage: (json, delivery) => {
        if (this.#last?.delivery !== delivery) {
          this.#last = { delivery, payload: json === undefined ? undefined : JSON.parse(json) }
        }
        return onMessage(copyJson(this.#last.payload))
      },
    })
    this.#subscriptions.set(id, subscription)

    // If the broker is unreachable, the subscription takes effect when the engine reconnects.
    if (this.#hasBroker) await pubsub.ready({ nodes: 0 }).catch(() => {})
    else {
      this.#introduced ??= discovered.then(() => introduce(pubsub)).catch(() => {})
      await this.#introduced
    }
    return id
  }

  unsubscribe(id: number): void {
    this.#subscriptions.get(id)?.close()
    this.#subscriptions.delete(id)
  }

  // The inherited method would drop its options. It has the second name before graphql-subscriptions 3.
  static {
    const name = 'asyncIterableIterator' in PubSubEngine.prototype ? 'asyncIterableIterator' : 'asyncIterator'
    Reflect.set(TsunagiPubSub.prototype, name, function (this: TsunagiPubSub, triggers: unknown, options?: unknown) {
      rejectPattern(options)
      return Reflect.get(PubSubEngine.prototype, name).call(this, triggers)
    })
  }
}

/** With `RedisPubSub`, this option makes `*` a wildcard. */
function rejectPattern(options: unknown): void {
  if (!Reflect.get(new Object(options), 'pattern')) return
  throw new OptionError('pattern', true, '', 'TsunagiPubSub has no wildcard triggers. Use withFilter')
}

function copyJson(value: unknown): unknown {
  if (typeof value !== 'object' || value === null) return value
  if (Array.isArray(value)) return value.map(copyJson)

  const copy: Record<string, unknown> = { ...value }
  for (const key of Object.keys(copy)) copy[key] = copyJson(copy[key])
  return copy
}

async function introduce(pubsub: PubSub): Promise<void> {
  const limit = { timeout: 2_000 }
  await pubsub.ready({ nodes: 0, ...limit })
  // A node handles messages in order, so its reply confirms that it has seen this one join.
  await pubsub.count('', limit)
}
