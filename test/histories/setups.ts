import type { ClusterOptions } from './cluster.ts'
import type { FaultName } from './faults.ts'
import { startPooledPostgres, startPostgres, startRedis, startRedisCluster } from './servers.ts'

export interface Setup extends ClusterOptions {
  readonly faults: readonly FaultName[]
  /** A program that only this setup needs. */
  readonly tool?: string
}

const KEY_WORKLOADS = ['register', 'quiet', 'counter', 'account', 'insert', 'list'] as const
const ROLE_WORKLOADS = ['lock', 'semaphore', 'service', 'actor', 'actor-storage'] as const

const PROCESS_FAULTS = ['shortPause', 'pause', 'pauseMany', 'stutter', 'clockJump', 'kill', 'leave'] as const
const PARTITIONS = ['partition', 'reset', 'oneSidedReset', 'oneWay', 'bridge', 'longPause'] as const
const SERVER_FAULTS = ['cutServer', 'oneSidedServerReset', 'loseServerReplies', 'killServer'] as const
const DATABASE_FAULTS = ['restartServer', 'restoreServer', 'failOverServer'] as const
const POSTGRES_FAULTS = ['lockTable', 'lockRows', 'statementTimeouts', 'poolerErrors'] as const
const SHARD_FAULTS = [
  'reshard',
  'reshardSlowly',
  'switchOver',
  'killPrimary',
  'failOverServer',
  'isolateWithPrimary',
  'crashInMigration',
] as const
const DISK_FAULTS = ['wipe', 'diskError', 'diskStall', 'allDisks'] as const
const DURABLE_FAULTS = [...PROCESS_FAULTS, ...PARTITIONS, 'killAll'] as const
const EMBEDDED_FAULTS = [...DURABLE_FAULTS, ...DISK_FAULTS] as const
const PAIR_FAULTS = EMBEDDED_FAULTS.filter((fault) => fault !== 'bridge')

const base = { workloads: [...KEY_WORKLOADS, ...ROLE_WORKLOADS] } as const
const apart = { ...base, areApart: true } as const
const onServer = { ...base, size: 3, faults: [...DURABLE_FAULTS, ...SERVER_FAULTS, ...DATABASE_FAULTS] }
const onPostgres = { ...onServer, startServer: startPostgres, faults: [...onServer.faults, ...POSTGRES_FAULTS] }
const onCluster = (tool: 'redis-server' | 'valkey-server'): Setup => ({
  ...onServer,
  tool,
  startServer: startRedisCluster(tool),
  faults: ['longPause', 'kill', ...SERVER_FAULTS, 'restartServer', ...SHARD_FAULTS],
})
const namesakes = {
  ...base,
  size: 2,
  hasNamesakes: true,
  faults: [...PROCESS_FAULTS, 'longPause', 'killAll', ...SERVER_FAULTS, ...DATABASE_FAULTS],
} as const

export const SETUPS: Readonly<Record<string, Setup>> = {
  'embedded-default': { ...apart, size: 3, faults: EMBEDDED_FAULTS },
  // One node is a learner, so votes move.
  'embedded-four': { ...apart, size: 4, faults: EMBEDDED_FAULTS },
  'embedded-pair': { ...base, size: 2, faults: PAIR_FAULTS },
  // Without the proof of its exit, a wiped voter of two needs a recovery.
  'embedded-pair-apart': { ...apart, size: 2, faults: PAIR_FAULTS.filter((fault) => fault !== 'wipe') },
  'embedded-shared-directory': { ...base, size: 3, storage: 'shared', faults: DURABLE_FAULTS },
  'embedded-memory': { ...apart, size: 3, storage: 'memory', faults: [...PROCESS_FAULTS, ...PARTITIONS] },
  'embedded-members': { ...apart, size: 4, members: [1, 2, 3], faults: [...EMBEDDED_FAULTS, 'changeMembers'] },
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
