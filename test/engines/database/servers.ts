import { randomUUID } from 'node:crypto'
import { afterAll, beforeAll, describe } from 'vitest'
import { silentLogger } from '../../../src/base/logger.ts'
import type { ServerConnection } from '../../../src/engines/database/driver.ts'
import { postgres } from '../../../src/engines/database/postgres/index.ts'
import { redis } from '../../../src/engines/database/redis/index.ts'
import type { Session } from '../../../src/engines/database/session.ts'
import type { EngineFactory } from '../../../src/store/engine/engine.ts'
import type { LockHandle, Store, StoreOptions } from '../../../src/store/index.ts'
import { aborted } from '../../../src/store/locks/roles.ts'
import { storeInternals } from '../../../src/store/store-impl.ts'
import { startCluster, type TestCluster } from '../../../src/testing/cluster.ts'
import { missingForPostgres, PostgresServer } from '../../support/postgres-server.ts'
import { RedisCluster } from '../../support/redis-cluster.ts'
import { RedisServer } from '../../support/redis-server.ts'
import { describeSkipped, hasTool } from '../../support/tools.ts'

export type TestServer = PostgresServer | RedisServer

/** A kind of server, and how to use it as an engine. */
export interface ServerKind<Server = TestServer> {
  readonly name: string
  readonly missing: readonly string[]
  start(): Promise<Server>
  engine(url: string): EngineFactory
}

export const POSTGRES: ServerKind = {
  name: 'PostgreSQL',
  missing: missingForPostgres,
  start: () => PostgresServer.start(),
  engine: postgres,
}

const DURABLE_REDIS = { appendonly: 'yes', appendfsync: 'always' }

function redisKind(name: string, program: 'redis-server' | 'valkey-server'): ServerKind {
  return {
    name,
    missing: hasTool(program) ? [] : [program],
    start: () => RedisServer.start({ program, settings: DURABLE_REDIS }),
    engine: redis,
  }
}

export const REDIS = redisKind('Redis', 'redis-server')
export const VALKEY = redisKind('Valkey', 'valkey-server')

function clusterKind(name: string, program: 'redis-server' | 'valkey-server'): ServerKind<RedisCluster> {
  return { ...redisKind(name, program), start: () => RedisCluster.start({ program, settings: DURABLE_REDIS }) }
}

export const REDIS_CLUSTER = clusterKind('Redis Cluster', 'redis-server')
export const VALKEY_CLUSTER = clusterKind('Valkey Cluster', 'valkey-server')

/** Describes a group of tests that share one server. The group is skipped if the server is not installed. */
export function describeServer<Server extends AsyncDisposable>(
  kind: ServerKind<Server>,
  title: string,
  body: (server: () => Server) => void,
): void {
  const group = (): void => {
    let server: Server
    beforeAll(async () => {
      server = await kind.start()
    }, 120_000)
    afterAll(() => server?.[Symbol.asyncDispose](), 60_000)
    body(() => server)
  }

  if (kind.missing.length === 0) describe(`${kind.name}: ${title}`, { timeout: 120_000 }, group)
  else describeSkipped(`${kind.name}: ${title}`, kind.missing, group)
}

/** Short enough for tests to wait for a lease to expire. */
export const FAST_LEASE = { heartbeat: 200, lease: 1200 }

/** No heartbeat runs automatically, so all traffic belongs to the test's writes. */
export const QUIET = { keep: 'all', heartbeat: 200_000, lease: 600_000 } as const

export const sessionOf = (store: Store) => storeInternals(store).core.engine.session as Session
export const connectionOf = (store: Store) => sessionOf(store).pool.connection as ServerConnection

/** Nodes that have opened the same new store, and what they have logged. */
export interface StoreCluster extends AsyncDisposable {
  readonly cluster: TestCluster<3>
  readonly stores: readonly [Store, Store, Store]
  readonly warnings: readonly string[]
}

/**
 * Opens a store on one node per engine, without waiting until it is ready. The second node keeps all values, and the
 * others keep none.
 */
export async function openStores(engines: readonly EngineFactory[], options: StoreOptions = {}): Promise<StoreCluster> {
  const warnings: string[] = []
  const logger = { ...silentLogger, warn: (_: object, text: string) => void warnings.push(text) }
  const cluster = await startCluster(engines.length as 3, { logger })
  const shared = { name: randomUUID(), ...FAST_LEASE, ...options }
  const stores = engines.map((engine, i) =>
    cluster.nodes[i]?.store({ engine, keep: i === 1 ? 'all' : 'none', ...shared }),
  )
  return { cluster, stores: stores as [Store, Store, Store], warnings, [Symbol.asyncDispose]: () => cluster.close() }
}

/** Like {@link openStores}, but resolves once the stores are ready. */
export async function readyStores(engines: readonly EngineFactory[], options?: StoreOptions): Promise<StoreCluster> {
  const opened = await openStores(engines, options)
  await Promise.all(opened.stores.map((store) => store.ready({ nodes: engines.length - 1, timeout: 60_000 })))
  return opened
}

/** Acquires a lock, and keeps it until it is lost. */
export function holdLock(store: Store, name: string): Promise<LockHandle> {
  return new Promise((resolve, reject) => {
    const hold = (lock: LockHandle): Promise<unknown> => {
      resolve(lock)
      return aborted(lock.signal)
    }
    store.lock(name, hold).catch(reject)
  })
}
