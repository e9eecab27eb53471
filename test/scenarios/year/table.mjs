// An ordinary year: what each event may cost on each setup. The table in docs/where-data-lives.md states the same for users.
import { DATABASE_URL, REDIS_URL } from '../recipes/network.mjs'
import {
  EVERYTHING,
  NO_DATABASE,
  NOTHING,
  ONE_SIDE,
  SINCE_BACKUP,
  SMALLER_SIDE,
  STALE_CACHE,
  UNACKED,
} from './outcomes.mjs'

/** Each node has its own host. `backup` names a procedure in backups.mjs. */
const setups = {
  'memory-2': { nodes: 2, backup: 'export' },
  'memory-3': { nodes: 3, backup: 'export' },
  directory: { nodes: 3, backup: 'archive', hasDirectory: true },
  members: { nodes: 3, backup: 'archive', hasDirectory: true, hasMembers: true },
  postgres: { nodes: 3, backup: 'dump', server: 'postgres', url: DATABASE_URL },
  redis: { nodes: 3, backup: 'snapshot', server: 'redis', url: REDIS_URL },
}

// biome-ignore format: one column per setup
const losses = {
  //                   memory-2      memory-3      directory     members       postgres      redis
  'cold-start':       [EVERYTHING,   EVERYTHING,   NOTHING,      NOTHING,      NOTHING,      NOTHING],
  'deploy':           [NOTHING,      NOTHING,      NOTHING,      NOTHING,      NOTHING,      NOTHING],
  'upgrade-rollback': [STALE_CACHE,  STALE_CACHE,  STALE_CACHE,  STALE_CACHE,  NOTHING,      NOTHING],
  'scale':            [NOTHING,      NOTHING,      NOTHING,      NOTHING,      NOTHING,      NOTHING],
  'kill-loader':      [NOTHING,      NOTHING,      NOTHING,      NOTHING,      NOTHING,      NOTHING],
  'kill-other':       [NOTHING,      NOTHING,      NOTHING,      NOTHING,      NOTHING,      NOTHING],
  'block-loader':     [UNACKED,      UNACKED,      UNACKED,      NOTHING,      NOTHING,      NOTHING],
  'block-other':      [NOTHING,      NOTHING,      NOTHING,      NOTHING,      NOTHING,      NOTHING],
  'cut-loader':       [ONE_SIDE,     SMALLER_SIDE, SMALLER_SIDE, NOTHING,      NOTHING,      NOTHING],
  'cut-other':        [ONE_SIDE,     SMALLER_SIDE, SMALLER_SIDE, NOTHING,      NOTHING,      NOTHING],
  'database-restart': [NO_DATABASE,  NO_DATABASE,  NO_DATABASE,  NO_DATABASE,  NOTHING,      NOTHING],
  'backup-restore':   [SINCE_BACKUP, SINCE_BACKUP, SINCE_BACKUP, SINCE_BACKUP, SINCE_BACKUP, SINCE_BACKUP],
}

/** The cells, by names such as `year/postgres/kill-loader`. */
export const cells = Object.fromEntries(
  Object.entries(setups).flatMap(([name, setup], column) =>
    Object.entries(losses).map(([event, row]) => [`year/${name}/${event}`, { setup, event, outcome: row[column] }]),
  ),
)
