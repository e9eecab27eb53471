// An ordinary year: what each event may cost on each setup. docs/start/where-data-lives.md states the same for users.
import { DATABASE_URL, LIMITED_URL, POOLER_URL, REDIS_URL } from '../recipes/network.mjs'
import { EVERYTHING, NO_DATABASE, NOTHING, ONE_NODE, OVERLAP, SINCE_BACKUP } from './outcomes.mjs'

const onPostgres = { nodes: 3, backup: 'dump', server: 'postgres', url: DATABASE_URL }

/** Each node has its own host. `backup` names a procedure in backups.mjs. */
const setups = {
  'default-2': { nodes: 2, backup: 'export' },
  'default-3': { nodes: 3, backup: 'archive' },
  memory: { nodes: 3, backup: 'export', url: 'memory:' },
  members: { nodes: 3, backup: 'archive', hasMembers: true },
  postgres: onPostgres,
  redis: { nodes: 3, backup: 'snapshot', server: 'redis', url: REDIS_URL },
  containers: { ...onPostgres, hasContainers: true },
  // Containers with no route between them, as on Heroku. They all have one name, and only a deploy runs two at once.
  isolated: { ...onPostgres, hasContainers: true, isIsolated: true, nodes: 1 },
}

/** Further ways to use PostgreSQL, which only go through a deploy. It must cost nothing. */
const deploySetups = {
  pooler: { ...onPostgres, server: 'pooler', url: POOLER_URL },
  'limited-role': { ...onPostgres, url: LIMITED_URL, hasLimitedRole: true },
}

// biome-ignore format: one column per setup
const losses = {
  //                   default-2     default-3     memory        members       postgres      redis         containers    isolated
  'cold-start':       [NOTHING,      NOTHING,      EVERYTHING,   NOTHING,      NOTHING,      NOTHING,      NOTHING,      NOTHING],
  'deploy':           [NOTHING,      NOTHING,      NOTHING,      NOTHING,      NOTHING,      NOTHING,      NOTHING,      OVERLAP],
  'scale':            [NOTHING,      NOTHING,      NOTHING,      NOTHING,      NOTHING,      NOTHING,      NOTHING,      ONE_NODE],
  'kill-loader':      [NOTHING,      NOTHING,      NOTHING,      NOTHING,      NOTHING,      NOTHING,      NOTHING,      NOTHING],
  'kill-other':       [NOTHING,      NOTHING,      NOTHING,      NOTHING,      NOTHING,      NOTHING,      NOTHING,      ONE_NODE],
  'block-loader':     [NOTHING,      NOTHING,      NOTHING,      NOTHING,      NOTHING,      NOTHING,      NOTHING,      NOTHING],
  'block-other':      [NOTHING,      NOTHING,      NOTHING,      NOTHING,      NOTHING,      NOTHING,      NOTHING,      ONE_NODE],
  'cut-loader':       [NOTHING,      NOTHING,      NOTHING,      NOTHING,      NOTHING,      NOTHING,      NOTHING,      NOTHING],
  'cut-other':        [NOTHING,      NOTHING,      NOTHING,      NOTHING,      NOTHING,      NOTHING,      NOTHING,      ONE_NODE],
  'database-restart': [NO_DATABASE,  NO_DATABASE,  NO_DATABASE,  NO_DATABASE,  NOTHING,      NOTHING,      NOTHING,      NOTHING],
  'backup-restore':   [SINCE_BACKUP, SINCE_BACKUP, SINCE_BACKUP, SINCE_BACKUP, SINCE_BACKUP, SINCE_BACKUP, SINCE_BACKUP, SINCE_BACKUP],
}

/** The cells, by names such as `year/postgres/kill-loader`. */
export const cells = Object.fromEntries([
  ...Object.entries(setups).flatMap(([name, setup], column) =>
    Object.entries(losses).map(([event, row]) => [`year/${name}/${event}`, { setup, event, outcome: row[column] }]),
  ),
  ...Object.entries(deploySetups).map(([name, setup]) => [
    `year/${name}/deploy`,
    { setup, event: 'deploy', outcome: NOTHING },
  ]),
])
