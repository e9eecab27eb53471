import client from 'postgres'
import { silentLogger } from '../../../src/base/logger.ts'
import { type PostgresStoreOptions, postgres } from '../../../src/engines/database/postgres/index.ts'
import { startCluster } from '../../../src/testing/cluster.ts'
import { createDatabase } from '../../support/store-server.ts'
import type { TestServer } from './servers.ts'

export function connect(url: string) {
  const sql = client(url, { max: 2, fetch_types: false, onnotice() {} })
  return Object.assign(sql, { [Symbol.asyncDispose]: () => sql.end({ timeout: 0 }) })
}

/**
 * Creates a database with two roles: `owner`, and `app`, which has no privileges. The server's own role is no use for
 * testing schemas, because its name puts the schema `tsunagi` on its search path.
 */
export async function createOwnedDatabase(server: TestServer) {
  const adminUrl = await createDatabase(server)
  const name = new URL(adminUrl).pathname.slice(1)
  const [owner, app] = [`${name}_owner`, `${name}_app`]
  await using admin = connect(adminUrl)
  await admin.unsafe(`create role ${owner} login; create role ${app} login; alter database ${name} owner to ${owner};
    alter schema public owner to ${owner}; revoke create on schema public from public`)

  const [url, appUrl] = [adminUrl.replace('tsunagi@', `${owner}@`), adminUrl.replace('tsunagi@', `${app}@`)]
  const sql = connect(url)
  const schemas = async () =>
    (await sql`select schemaname from pg_tables where tablename = 'tsunagi_entries' order by 1`.values()).flat()
  return { url, adminUrl, app, appUrl, sql, schemas, [Symbol.asyncDispose]: sql[Symbol.asyncDispose] }
}

/** Starts a node with a ready store, and collects what it logs. Its lease outlasts any test. */
export async function startStore(url: string, options?: PostgresStoreOptions) {
  const logs: string[] = []
  const log = (level: string) => (_: object, text: string) => void logs.push(`${level}: ${text}`)
  const cluster = await startCluster(1, { logger: { ...silentLogger, warn: log('warn'), error: log('error') } })
  const store = cluster.nodes[0].store({ engine: postgres(url, options), heartbeat: 200, lease: 120_000 })
  await store.ready({ timeout: 60_000 }).catch((error) => cluster.close().then(() => Promise.reject(error)))
  return { store, logs, [Symbol.asyncDispose]: () => cluster.close() }
}

/** Counts the starts of nodes that share a store. */
export async function countStart(url: string, options?: PostgresStoreOptions) {
  await using node = await startStore(url, options)
  return { count: await node.store.lock('job', () => node.store.increment('starts')), logs: node.logs.join('\n') }
}
