import { appendFileSync } from 'node:fs'
import { join } from 'node:path'
import { NatsServer } from '../support/nats-server.ts'
import { PostgresServer } from '../support/postgres-server.ts'
import { RedisServer } from '../support/redis-server.ts'

/** A server that holds the stores, and keeps its data when it is killed. */
export interface Server {
  readonly url: string
  kill(): Promise<void>
  resume(): Promise<void>
  remove(): Promise<void>
}

export type StartServer = (address: string, within: readonly string[]) => Promise<Server>

export const startPostgres: StartServer = async (address, within) => {
  const server = await PostgresServer.start({ listen_addresses: address, fsync: 'on' }, within)
  await server.stop()
  appendFileSync(join(server.directory, 'pg_hba.conf'), 'host all all samenet trust\n')
  await server.resume()
  return serverAt(address, server)
}

export const startRedis: StartServer = async (address, within) => {
  const settings = { bind: address, 'protected-mode': 'no', appendonly: 'yes', appendfsync: 'always' }
  return serverAt(address, await RedisServer.start({ settings, within }))
}

export const startNats: StartServer = async (address, within) => {
  const server = await NatsServer.prepare(within)
  const listen = `${address}:${server.port}`
  const resume = () => server.resume(`listen: "${listen}"\njetstream { store_dir: "." }`)
  await resume()
  return { url: `nats://${listen}`, kill: () => server.stop(), resume, remove: () => server[Symbol.asyncDispose]() }
}

function serverAt(address: string, server: PostgresServer | RedisServer): Server {
  return {
    url: server.url.replace('127.0.0.1', address),
    kill: () => server.kill(),
    resume: () => server.resume(),
    remove: () => server[Symbol.asyncDispose](),
  }
}
