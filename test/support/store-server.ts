import { Redis } from 'ioredis'
import postgres from 'postgres'
import { POSTGRES, REDIS, type ServerKind, type TestServer } from '../engines/database/servers.ts'
import { PostgresServer } from './postgres-server.ts'

/** The servers that can hold a node's stores, by the names of their engines. */
export const STORE_SERVERS: Readonly<Record<string, ServerKind>> = { postgres: POSTGRES, redis: REDIS }

/** False if `TSUNAGI_TEST_STORE` moves this run's stores to a server. See `store-server-setup.ts`. */
export const isEmbedded = !process.env.TSUNAGI_TEST_STORE

const REDIS_DATABASES = 16

let databases = 0

/** Returns the URL of an empty database. Redis reuses its databases, except for the first one. */
export async function createDatabase(server: TestServer): Promise<string> {
  const number = databases++
  const url = new URL(server.url)

  if (server instanceof PostgresServer) {
    const sql = postgres(url.href, { max: 1 })
    url.pathname = `test_${number}`
    await sql`create database ${sql(`test_${number}`)}`.finally(() => sql.end())
  } else {
    url.pathname = `${number === 0 ? 0 : 1 + (number % (REDIS_DATABASES - 1))}`
    const redis = new Redis(url.href)
    await redis.flushdb().finally(() => redis.disconnect())
  }
  return url.href
}
