import { OptionError } from '../../../base/errors.ts'
import { oneOf, string } from '../../../base/options.ts'
import type { EngineContext, EngineFactory, StoreCapabilities } from '../../../store/engine/engine.ts'
import { type NatsConnectionOptions, natsFactory, resolveNatsOptions } from '../connection.ts'
import type { BucketSetup } from './bucket.ts'
import { NatsStoreEngine } from './nats-store-engine.ts'

interface EngineOptions {
  /**
   * The name of the bucket: letters, digits, `-` and `_`. It is created if it does not exist. Default: the store's
   * name.
   */
  readonly bucket?: string
  /** The number of servers that replicate a newly created bucket: 1, 3 or 5. Default 1. */
  readonly replicas?: 1 | 3 | 5
  /** The storage type of a newly created bucket. Default `'file'`. */
  readonly storage?: 'file' | 'memory'
}

const RULES = {
  bucket: [checkBucketName],
  replicas: [checkReplicas, 1],
  storage: [oneOf('file', 'memory'), 'file'],
} as const

/** Options for {@link nats}, including the connection options. Here, `pingInterval` defaults to 5,000 ms. */
export interface NatsStoreOptions extends NatsConnectionOptions, EngineOptions {}

const capabilities: StoreCapabilities = Object.freeze({
  // JetStream acknowledges a write when a majority of the bucket's servers has it.
  durability: Object.freeze(['majority'] as const),
  loader: false,
  members: false,
  atomicBatch: false,
  disk: false,
  conflicts: false,
  functions: false,
})

/**
 * Keeps a store in a NATS JetStream KV bucket. Every node has a copy in memory, and NATS orders the writes. The nodes
 * need no connections to each other. Only Tsunagi nodes can use such a store.
 *
 * The engine always reconnects, even if the first attempt fails; `store.ready()` then rejects with the reason. While
 * disconnected, reads still work and writes wait. After their `timeout`, writes reject with `ERR_NO_LOADER` if they
 * were never sent, and with `ERR_TIMEOUT` if they can still take effect.
 *
 * Requires version 3 of the `@nats-io/kv`, `@nats-io/jetstream` and `@nats-io/transport-node` packages, and NATS server
 * 2.9 or later with JetStream. A replicated bucket requires 2.9.21, because earlier servers lose writes.
 *
 * @throws OptionError. If a package is missing, `store.ready()` rejects with `ERR_PACKAGE_MISSING`
 *
 * @example
 * const store = node.store({ engine: nats({ servers: 'nats.internal:4222', replicas: 3 }) })
 * await store.ready()
 */
export function nats(options: NatsStoreOptions = {}): EngineFactory {
  const setup: BucketSetup = resolveNatsOptions(options, RULES)
  const open = (context: EngineContext): NatsStoreEngine => {
    checkBucketName(setup.bucket ?? context.name)
    return new NatsStoreEngine(context, setup)
  }
  return { ...natsFactory(setup), capabilities, open }
}

function checkReplicas(value: unknown, option: string): number {
  if (value === 1 || value === 3 || value === 5) return value
  throw new OptionError(option, value, '1, 3 or 5')
}

function checkBucketName(name: unknown): string {
  if (/^[-\w]+$/.test(string(name, 'bucket'))) return name as string
  throw new OptionError('bucket', name, 'letters, digits, "-" and "_"; by default it is the name of the store')
}
