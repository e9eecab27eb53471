import { afterAll, beforeAll, describe } from 'vitest'
import { postgres } from '../../src/servers/postgres/index.ts'
import { redis } from '../../src/servers/redis/index.ts'
import type { EngineFactory } from '../../src/store/engine.ts'
import { missingForPostgres, PostgresServer } from '../support/postgres-server.ts'
import { RedisServer } from '../support/redis-server.ts'
import { describeSkipped, hasTool } from '../support/tools.ts'

export type TestServer = PostgresServer | RedisServer

/** A kind of server, and how to use it as an engine. */
export interface ServerKind {
  readonly name: string
  readonly missing: readonly string[]
  start(): Promise<TestServer>
  engine(url: string): EngineFactory
}

export const POSTGRES: ServerKind = {
  name: 'PostgreSQL',
  missing: missingForPostgres,
  start: () => PostgresServer.start(),
  engine: postgres,
}

function redisKind(name: string, program: 'redis-server' | 'valkey-server'): ServerKind {
  return {
    name,
    missing: hasTool(program) ? [] : [program],
    start: () => RedisServer.start({ program, settings: { appendonly: 'yes', appendfsync: 'always' } }),
    engine: redis,
  }
}

export const REDIS = redisKind('Redis', 'redis-server')
export const VALKEY = redisKind('Valkey', 'valkey-server')

/** Describes a group of tests that share one server. The group is skipped if the server is not installed. */
export function describeServer(kind: ServerKind, title: string, body: (server: () => TestServer) => void): void {
  const group = (): void => {
    let server: TestServer
    beforeAll(async () => {
      server = await kind.start()
    }, 120_000)
    afterAll(() => server?.[Symbol.asyncDispose](), 60_000)
    body(() => server)
  }

  if (kind.missing.length === 0) describe(`${kind.name}: ${title}`, { timeout: 120_000 }, group)
  else describeSkipped(`${kind.name}: ${title}`, kind.missing, group)
}
