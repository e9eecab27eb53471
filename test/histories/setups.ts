import type { ClusterOptions } from './cluster.ts'
import type { FaultName } from './faults.ts'
import type { Guarantee } from './guarantees.ts'
import { startPooledPostgres, startPostgres, startRedis, startRedisCluster } from './servers.ts'

export interface Setup extends ClusterOptions {
  readonly faults: readonly FaultName[]
  readonly guarantee: Guarantee
  /** A program that only this setup needs. */
  readonly tool?: string
}

const KEY_WORKLOADS = ['register', 'quiet', 'counter', 'account', 'insert', 'list'] as const
const ROLE_WORKLOADS = ['lock', 'semaphore', 'service', 'actor', 'actor-storage'] as const

const PROCESS_FAULTS = ['pause', 'pauseMany', 'stutter', 'clockJump', 'kill', 'leave'] as const
const PARTITIONS = ['partition', 'reset', 'oneSidedReset', 'oneWay', 'bridge', 'longPause'] as const
const SERVER_FAULTS = ['cutServer', 'oneSidedServerReset', 'loseServerReplies', 'killServer'] as const
const DATABASE_FAULTS = ['restartServer', 'restoreServer', 'failOverServer'] as const
const POSTGRES_FAULTS = ['lockTable', 'lockRows', 'statementTimeouts', 'poolerErrors'] as const
const SHARD_FAULTS = ['reshard', 'reshardSlowly', 'switchOver', 'killPrimary', 'failOverServer'] as const
const DISK_FAULTS = ['wipe', 'diskError', 'diskStall', 'allDisks'] as const
const DURABLE_FAULTS = [...PROCESS_FAULTS, ...PARTITIONS, 'killAll'] as const

const inMemory = { size: 3, workloads: ['register', 'counter', 'insert', 'list', ...ROLE_WORKLOADS] } as const
const onDisk = { ...inMemory, hasDirectory: true }
const linearizable = { workloads: [...KEY_WORKLOADS, ...ROLE_WORKLOADS], guarantee: 'linearizable' } as const
const onServer = { ...linearizable, size: 3, faults: [...DURABLE_FAULTS, ...SERVER_FAULTS, ...DATABASE_FAULTS] }
const onPostgres = { ...onServer, startServer: startPostgres, faults: [...onServer.faults, ...POSTGRES_FAULTS] }
const onCluster = (tool: 'redis-server' | 'valkey-server'): Setup => ({
  ...onServer,
  tool,
  startServer: startRedisCluster(tool),
  faults: ['longPause', 'kill', ...SERVER_FAULTS, 'restartServer', ...SHARD_FAULTS],
})
const namesakes = {
  ...linearizable,
  size: 2,
  hasNamesakes: true,
  faults: [...PROCESS_FAULTS, 'longPause', 'killAll', ...SERVER_FAULTS, ...DATABASE_FAULTS],
} as const

export const SETUPS: Readonly<Record<string, Setup>> = {
  'embedded-one-loader': { ...linearizable, size: 3, faults: ['shortPause', 'clockJump'] },
  'embedded-memory': { ...inMemory, faults: PROCESS_FAULTS, guarantee: 'lossless' },
  'embedded-memory-partitioned': { ...inMemory, faults: [...PROCESS_FAULTS, ...PARTITIONS], guarantee: 'convergent' },
  'embedded-directory': { ...onDisk, faults: [...PROCESS_FAULTS, 'killAll', ...DISK_FAULTS], guarantee: 'lossless' },
  'embedded-directory-partitioned': { ...onDisk, faults: [...DURABLE_FAULTS, ...DISK_FAULTS], guarantee: 'convergent' },
  'embedded-members': {
    ...linearizable,
    size: 4,
    members: [1, 2, 3],
    hasDirectory: true,
    faults: [...DURABLE_FAULTS, ...DISK_FAULTS, 'changeMembers'],
  },
  'server-postgres': onPostgres,
  'server-postgres-keep-none': { ...onPostgres, keep: 'none' },
  'server-redis': { ...onServer, startServer: startRedis },
  'server-redis-keep-none': { ...onServer, startServer: startRedis, keep: 'none' },
  'namesakes-postgres': { ...namesakes, startServer: startPostgres },
  'namesakes-redis': { ...namesakes, startServer: startRedis },
  'pooled-postgres': { ...onPostgres, tool: 'pgbouncer', startServer: startPooledPostgres },
  'pooled-postgres-keep-none': { ...onPostgres, tool: 'pgbouncer', startServer: startPooledPostgres, keep: 'none' },
  'sharded-redis': onCluster('redis-server'),
  'sharded-redis-keep-none': { ...onCluster('redis-server'), keep: 'none' },
  'sharded-valkey': onCluster('valkey-server'),
  'sharded-valkey-keep-none': { ...onCluster('valkey-server'), keep: 'none' },
}
