import { createRedisBackend, Queue } from 'bullmq'
import { Redis } from 'ioredis'
import { createTsunagiBackend } from '../../../src/adapters/bullmq/index.ts'
import type { TsunagiNode } from '../../../src/index.ts'
import { Cluster } from '../../support/cluster.ts'
import { RedisServer } from '../../support/redis-server.ts'
import { Application, HOUR_MS } from './application.ts'

/** Rounds each TTL up to whole hours, which cancels the real time that has passed, and then shortens it. */
const AGE_KEYS = `
  for _, key in ipairs(redis.call('KEYS', '*')) do
    local ttl = redis.call('PTTL', key)
    if ttl >= 0 then
      redis.call('PEXPIRE', key, string.format('%d', (math.ceil(ttl / ${HOUR_MS}) - ARGV[1]) * ${HOUR_MS}))
    end
  end`

/** A real Redis, and a real cluster of two replicas and one client node. */
export class Servers implements AsyncDisposable {
  readonly redis: Redis
  readonly cluster: Cluster
  failovers = 0
  readonly #server: RedisServer
  readonly #client: TsunagiNode
  readonly #replicas = new Map<string, TsunagiNode>()

  private constructor(server: RedisServer, cluster: Cluster, client: TsunagiNode) {
    this.#server = server
    this.#client = client
    this.cluster = cluster
    this.redis = new Redis(server.port, server.host, { maxRetriesPerRequest: null })
  }

  static async start(): Promise<Servers> {
    const cluster = await Cluster.create()
    const servers = new Servers(await RedisServer.start(), cluster, await cluster.start('client'))
    await servers.#addReplica('first')
    await servers.#addReplica('second')
    return servers
  }

  async #addReplica(name: string): Promise<void> {
    const node = await this.cluster.start(name, { connectTo: [this.#client.name, ...this.#replicas.keys()] })
    await node.ready()
    const queue = new Queue('replica', { connection: node }, createTsunagiBackend)
    await queue.count()
    await node.store({ name: 'bullmq' }).ready()
    await queue.close()
    this.#replicas.set(node.name, node)
  }

  /** Opens the same application on both backends. */
  open(prefix: string): Promise<[redis: Application, tsunagi: Application]> {
    const connection = { node: this.#client, serve: false }
    return Promise.all([
      Application.open(prefix, this.redis, createRedisBackend),
      Application.open(prefix, connection, createTsunagiBackend),
    ])
  }

  /** Stops the node that serves the queues, with or without a handover, and starts a replacement. */
  async failOver(how: 'leave' | 'close'): Promise<void> {
    const name = this.#client.service('bullmq_queues').node ?? ''
    const node = this.#replicas.get(name)
    if (node === undefined) throw new Error('no replica serves the queues')

    this.#replicas.delete(name)
    await node[how]()
    await this.#addReplica(`replica${++this.failovers}`)
  }

  /** Redis's clock cannot be set, so its keys are aged instead. */
  async ageRedis(hours: number): Promise<void> {
    await this.redis.eval(AGE_KEYS, 0, hours)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.redis.disconnect()
    await this.cluster[Symbol.asyncDispose]()
    await this.#server[Symbol.asyncDispose]()
  }
}
