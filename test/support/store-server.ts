import { Redis } from 'ioredis'
import postgres from 'postgres'
import { afterAll, beforeAll, describe } from 'vitest'
import { missingForPostgres, PostgresServer } from './postgres-server.ts'
import { RedisServer } from './redis-server.ts'
import { describeSkipped, hasTool } from './tools.ts'

export type ServerKind = 'postgres' | 'redis'

/**
 * The server on which this run keeps all stores, from `TSUNAGI_TEST_STORE`, or undefined for the mesh. See
 * `store-server-setup.ts`.
 */
export const testStore = (process.env.TSUNAGI_TEST_STORE || undefined) as ServerKind | undefined

/** Whether stores are on the mesh, which tests of loaders, members and local reads need. */
export const isOnMesh = testStore === undefined

const REDIS_DATABASES = 16

/** A PostgreSQL or Redis server that hands out empty databases. */
export class StoreServer implements AsyncDisposable {
  readonly #server: PostgresServer | RedisServer
  #databases = 0

  private constructor(server: PostgresServer | RedisServer) {
    this.#server = server
  }

  static async start(kind: ServerKind): Promise<StoreServer> {
    return new StoreServer(await { postgres: PostgresServer, redis: RedisServer }[kind].start())
  }

  /** Returns the URL of an empty database. Redis reuses its databases, except for the first one. */
  async createDatabase(): Promise<string> {
    const number = this.#databases++
    const url = new URL(this.#server.url)

    if (this.#server instanceof PostgresServer) {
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

  [Symbol.asyncDispose](): Promise<void> {
    return this.#server[Symbol.asyncDispose]()
  }
}

/** A `describe` with a running server. Skipped if the server is not installed. */
export function describeStoreServer(
  title: string,
  kind: ServerKind,
  body: (createDatabase: () => Promise<string>) => void,
): void {
  const missing = kind === 'postgres' ? missingForPostgres : ['redis-server'].filter((tool) => !hasTool(tool))
  const withServer = (): void => {
    let server: StoreServer
    beforeAll(async () => {
      server = await StoreServer.start(kind)
    })
    afterAll(() => server[Symbol.asyncDispose]())
    body(() => server.createDatabase())
  }

  if (missing.length === 0) describe(title, withServer)
  else describeSkipped(title, missing, withServer)
}
