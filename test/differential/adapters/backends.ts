import { Redis } from 'ioredis'
import { afterAll, beforeAll } from 'vitest'
import { lifetime } from '../../../src/adapters/expiry.ts'
import type { Term } from '../../../src/erlang/term/index.ts'
import type { TsunagiNode } from '../../../src/index.ts'
import type { Values } from '../../../src/store/index.ts'
import { Cluster } from '../../support/cluster.ts'
import { RedisServer } from '../../support/redis-server.ts'
import { SlowPort } from '../../support/slow-network.ts'
import { isEmbedded } from '../../support/store-server.ts'

const MINUTE = 60_000
export const HOUR = 60 * MINUTE
export const YEAR = 365 * 24 * HOUR

/** How far `elapse` moves time. No multiple of it that a test reaches is near one of the tests' lifetimes. */
const TIME_STEP_MS = 44 * MINUTE

/** The first node is the loader, and a loaded machine must not make reads fall back to the local copy. */
const EMBEDDED_OPTIONS = { heartbeat: 100, lease: 60_000, loader: 'a@127.0.0.1' }
export const STORE_OPTIONS = isEmbedded ? EMBEDDED_OPTIONS : {}

const ELAPSE_SCRIPT = `
  for _, key in ipairs(redis.call('KEYS', '*')) do
    local left = redis.call('PTTL', key)
    if left > 0 and left < 1e12 then redis.call('PEXPIRE', key, left - ARGV[1]) end
  end`

/** Rounds a duration, so that the real time that a test takes does not matter. */
export function coarse(milliseconds: number): string {
  if (milliseconds > 10 * YEAR) return 'forever'
  return `${4 * Math.round(milliseconds / (4 * MINUTE))} minutes`
}

/** A Redis server and three nodes, for all tests of a suite. */
export class Backends {
  url = ''
  redis!: Redis
  nodes: readonly TsunagiNode[] = []
  readonly #cleanups: (() => unknown)[] = []

  constructor() {
    beforeAll(() => this.#start())
    afterAll(async () => {
      for (const cleanup of this.#cleanups.reverse()) await cleanup()
    })
  }

  defer(cleanup: () => unknown): void {
    this.#cleanups.push(cleanup)
  }

  connect(): Redis {
    const client = new Redis(this.url)
    this.defer(() => client.disconnect())
    return client
  }

  /** The data that Redis has. */
  get redisData(): Data {
    const { redis } = this
    return {
      clear: async () => void (await redis.flushall()),
      elapse: async () => void (await redis.eval(ELAPSE_SCRIPT, 0, TIME_STEP_MS)),
      async lifetimes() {
        const left = await Promise.all((await redis.keysBuffer('*')).map((key) => redis.pttl(key)))
        return left.map((ms) => coarse(ms === -1 ? Number.POSITIVE_INFINITY : ms)).sort()
      },
    }
  }

  /** The data that a store has, in one namespace. Its adapter must have opened it. */
  storeData(name: string, namespace = ''): Data {
    const store = (this.nodes[0] as TsunagiNode).store({ name })
    const values: Values = namespace === '' ? store : store.namespace(namespace)
    const entries = async () => {
      await store.ready({ nodes: 2 })
      await store.catchUp()
      const found: { key: string; value: Term; left: number }[] = []
      for await (const [key, { value, expiresAt = Number.POSITIVE_INFINITY }] of values.scan()) {
        found.push({ key, value, left: expiresAt - Date.now() })
      }
      return found
    }
    const ALL = { durability: 'all' } as const

    return {
      clear: async () =>
        void (await values.deleteMany(
          (await entries()).map(({ key }) => key),
          ALL,
        )),
      async elapse() {
        const all = await entries()
        const expired = all.filter(({ left }) => left <= TIME_STEP_MS).map(({ key }) => key)
        const put = all
          .filter(({ left }) => left > TIME_STEP_MS)
          .map(({ key, value, left }) => [key, value, lifetime(left - TIME_STEP_MS)] as const)
        await values.write({ put, delete: expired }, ALL)
      },
      lifetimes: async () => (await entries()).map(({ left }) => coarse(left)).sort(),
    }
  }

  async #start(): Promise<void> {
    const server = await RedisServer.start()
    this.defer(() => server[Symbol.asyncDispose]())
    this.url = server.url
    this.redis = this.connect()

    const cluster = await Cluster.create()
    const a = await cluster.start('a')
    // The extra hop makes writes reach `c` after they have been acknowledged.
    const proxy = await SlowPort.to(a.listening?.port as number, () => 0)
    this.defer(() => proxy[Symbol.asyncDispose]())
    this.defer(() => cluster[Symbol.asyncDispose]())
    const b = await cluster.start('b', { connectTo: a.name })
    const c = await cluster.start('c', { connectTo: [`${a.name}:${proxy.port}`, b.name] })
    await Promise.all([b.ready(), c.ready()])
    this.nodes = [a, b, c]
  }
}

/** Direct access to the stored keys of one side. */
export interface Data {
  clear(): Promise<void>
  /** Simulates the passing of time, by shortening the lifetime of every key. */
  elapse(): Promise<void>
  /** The remaining lifetimes of all keys. */
  lifetimes(): Promise<string[]>
}
