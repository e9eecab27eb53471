import { execFile } from 'node:child_process'
import { appendFileSync, renameSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import { startPgBouncer } from '../engines/database/pgbouncer.ts'
import { PostgresServer } from '../support/postgres-server.ts'
import { RedisCluster } from '../support/redis-cluster.ts'
import { RedisServer } from '../support/redis-server.ts'

const run = promisify(execFile)

/** Long enough for every node to try a primary that has only a part of a store. */
const CLOSED_SLOT_MS = 2000

/** Captures a server's state, and returns a function that takes the server back to it. */
type Capture = () => Promise<() => Promise<unknown>>

/** A server that holds the stores, and keeps its data when it is killed. */
export interface Server {
  readonly url: string
  /** Takes a backup, to be restored under the running nodes. */
  readonly backUp?: Capture
  /** Creates a replica that then falls behind, to be promoted at the primary's address. */
  readonly replicate?: Capture
  /** Runs SQL commands in one session of an operator. */
  readonly sql?: (...commands: string[]) => Promise<unknown>
  readonly shards?: Shards
  stop(): Promise<void>
  kill(): Promise<void>
  resume(): Promise<void>
  remove(): Promise<void>
}

/** What can happen to the shard that has a store. None of it loses a write. */
export interface Shards {
  /** Moves the store to another shard key by key, and calls `pause` before each key. */
  reshard(store: string, pause: () => Promise<unknown>): Promise<void>
  /** Makes the primary and its replica swap roles. */
  switchOver(store: string): Promise<void>
  /** Kills the primary at a moment when its replica has every write, and lets the replica take over. */
  killPrimary(store: string): Promise<void>
  /**
   * Lets a replica take over from a primary that keeps running.
   *
   * @param isolate cuts the primary's address off, and returns a function that waits for a while and then reconnects it
   */
  isolatePrimary(store: string, isolate: (address: string) => () => Promise<void>): Promise<void>
  /** Kills the primary once `keys` of the store's keys have left it. After `pause`, one repair stops halfway, and another succeeds. */
  crashInMigration(store: string, keys: number, pause: () => Promise<unknown>): Promise<void>
}

export type StartServer = (address: string, within: readonly string[]) => Promise<Server>

export const startPostgres: StartServer = async (address, within) => {
  const server = await PostgresServer.start({ listen_addresses: address, fsync: 'on' }, within)
  await server.stop()
  appendFileSync(join(server.directory, 'pg_hba.conf'), 'host all all samenet trust\n')
  await server.resume()

  // Unix sockets are reachable from outside the server's network namespace.
  const { directory, port } = server
  const login = ['-h', directory, '-p', `${port}`, '-U', 'tsunagi']
  return {
    ...serverAt(address, () => server),
    sql: (...commands) =>
      run('psql', [...login, '-X', '-v', 'ON_ERROR_STOP=1', ...commands.flatMap((it) => ['-c', it]), 'postgres']),
    async backUp() {
      const dump = join(directory, 'backup.dump')
      await run('pg_dump', [...login, '-Fc', '-f', dump, 'postgres'])
      const restore = (): Promise<unknown> =>
        run('pg_restore', [...login, '--clean', '--single-transaction', '-d', 'postgres', dump]).catch((error) =>
          /deadlock detected/.test(error) ? restore() : Promise.reject(error),
        )
      return restore
    },
    async replicate() {
      const standby = `${directory}-standby`
      await run('pg_basebackup', [...login, '-D', standby, '-c', 'fast', '--no-sync'])
      appendFileSync(join(standby, 'standby.signal'), '')
      await run('chown', ['-R', `--reference=${directory}`, standby])
      return async () => {
        await server.kill()
        rmSync(directory, { recursive: true })
        renameSync(standby, directory)
        await server.resume()
        await run('psql', [...login, '-Xc', 'select pg_promote()', 'postgres'])
      }
    },
  }
}

/** PostgreSQL behind PgBouncer in transaction mode, which keeps running while the server fails. */
export const startPooledPostgres: StartServer = async (address, within) => {
  const server = await startPostgres(address, within)
  const pooler = await startPgBouncer(Number(new URL(server.url).port), address, within)
  return {
    ...server,
    url: pooler.url,
    remove: () => Promise.resolve(pooler[Symbol.asyncDispose]()).then(server.remove),
  }
}

export const startRedis: StartServer = async (address, within) => {
  let server = await RedisServer.start({ settings: redisSettings(address), within })
  return {
    ...serverAt(address, () => server),
    backUp: () => server.backUp(),
    async replicate() {
      const replica = await server.replica()
      await replica.command('replicaof', 'no', 'one')
      return async () => {
        await replica.replace(server)
        server = replica
      }
    },
  }
}

/** Three primaries with a replica each. A replica takes over only when a fault lets it, so that every loss is recorded. */
export function startRedisCluster(program: 'redis-server' | 'valkey-server'): StartServer {
  return async (address, within) => {
    const settings = { ...redisSettings(address), 'cluster-replica-no-failover': 'yes' }
    // Each server has its own address, even for its outgoing connections, so that a partition can single it out.
    const settingsOf = async (index: number) => {
      const own = address.replace(/\d+$/, (host) => `${Number(host) + 1 + index}`)
      return { bind: own, 'bind-source-addr': own }
    }
    const cluster = await RedisCluster.start({ program, settings, settingsOf, within })
    const failAll = async (servers: readonly RedisServer[], how: 'kill' | 'stop'): Promise<void> => {
      await Promise.all(servers.map((server) => cluster.fail(server, how)))
    }
    const replace = async (primary: RedisServer): Promise<void> => {
      const replica = await cluster.replicaOf(primary)
      await cluster.fail(primary)
      await promote(replica)
    }
    const promote = async (replica: RedisServer): Promise<void> => {
      await replica.command('config', 'set', 'cluster-replica-no-failover', 'no')
      await replica.waitFor(/^master/, 'role')
      await replica.command('config', 'set', 'cluster-replica-no-failover', 'yes')
    }

    return {
      url: cluster.url,
      stop: () => failAll(cluster.servers, 'stop'),
      kill: async () => failAll(await cluster.primaries(), 'kill'),
      resume: () => cluster.recover(),
      remove: () => cluster[Symbol.asyncDispose](),
      // A history's rewind covers all its keys, so every shard loses writes. An election needs two live primaries.
      async replicate() {
        const primaries = await cluster.primaries()
        await Promise.all(primaries.map((primary) => cluster.detachReplica(primary)))
        return async () => {
          for (const primary of primaries) await replace(primary)
          await cluster.recover()
        }
      },
      shards: {
        async reshard(store, pause) {
          const migration = await cluster.beginMigration(store)
          do await pause()
          while (await migration.moveKey())
          await migration.finish()
        },
        switchOver: async (store) => cluster.failOver(await cluster.primaryOf(store)),
        async killPrimary(store) {
          const primary = await cluster.primaryOf(store)
          await primary.command('client', 'pause', '600000', 'write')
          await cluster.replicate(primary)
          await replace(primary)
          await cluster.recover()
        },
        async isolatePrimary(store, isolate) {
          const primary = await cluster.primaryOf(store)
          const replica = await cluster.replicaOf(primary)
          const heal = isolate(primary.address)
          await promote(replica)
          await heal()
          await cluster.settle()
        },
        async crashInMigration(store, keys, pause) {
          const migration = await cluster.beginMigration(store)
          for (let moved = 0; moved < keys; moved++) await migration.moveKey()
          const successor = await cluster.replicaOf(migration.source)
          await replace(migration.source)
          await pause()
          await cluster.closeSlot(store, successor)
          await sleep(CLOSED_SLOT_MS)
          await cluster.rejoin(migration.source, successor)
          await cluster.repair(store, successor, migration.target)
          await cluster.settle()
        },
      },
    }
  }
}

function redisSettings(address: string): Record<string, string> {
  return { bind: address, 'protected-mode': 'no', appendonly: 'yes', appendfsync: 'always' }
}

function serverAt(address: string, server: () => PostgresServer | RedisServer): Server {
  return {
    url: server().url.replace('127.0.0.1', address),
    stop: () => server().stop(),
    kill: () => server().kill(),
    resume: () => server().resume(),
    remove: () => server()[Symbol.asyncDispose](),
  }
}
