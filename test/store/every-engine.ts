import { randomUUID } from 'node:crypto'
import { afterAll, beforeAll, describe } from 'vitest'
import { silentLogger } from '../../src/base/logger.ts'
import { nats } from '../../src/engines/nats/store/index.ts'
import type { Store, StoreOptions } from '../../src/store/index.ts'
import { startCluster } from '../../src/testing/cluster.ts'
import { describeServer, POSTGRES, REDIS, type StoreCluster } from '../engines/database/servers.ts'
import { NatsServer } from '../support/nats-server.ts'
import { describeTools } from '../support/tools.ts'

export type OpenStores = (options?: StoreOptions) => Promise<Omit<StoreCluster, 'warnings'>>

/** Opens the default store on three nodes. */
export const openDefaultStores: OpenStores = opener(() => ({}))

/** Describes tests for each engine that supports roles. `open` returns a new, ready store on three nodes. */
export function describeEveryEngine(title: string, body: (open: OpenStores) => void): void {
  const members = [1, 2, 3].map((number) => `node${number}@127.0.0.1`)
  describe(`the default store: ${title}`, () => body(openDefaultStores))
  describe(`members: ${title}`, () => body(opener(() => ({ members }))))
  for (const kind of [POSTGRES, REDIS]) {
    describeServer(kind, title, (server) => {
      body(opener((index) => ({ engine: kind.engine(server().url), keep: index === 2 ? 'none' : 'all' })))
    })
  }
}

/** Like {@link describeEveryEngine}, for NATS, which has no roles. */
export function describeNatsEngine(title: string, body: (open: OpenStores) => void): void {
  describeTools(`NATS: ${title}`, ['nats-server'], () => {
    let server: NatsServer
    beforeAll(async () => {
      server = await NatsServer.start('jetstream: { store_dir: "js" }')
    })
    afterAll(() => server?.[Symbol.asyncDispose]())
    body(opener(() => ({ engine: nats({ servers: server.address, storage: 'memory' }) }), 0))
  })
}

function opener(optionsOf: (index: number) => StoreOptions, nodes = 2): OpenStores {
  return async (options) => {
    const cluster = await startCluster(3, { logger: silentLogger })
    const name = randomUUID()
    const stores = cluster.nodes.map((node, index) => node.store({ name, ...optionsOf(index), ...options }))
    await Promise.all(stores.map((store) => store.ready({ nodes, timeout: 60_000 })))
    return { cluster, stores: stores as [Store, Store, Store], [Symbol.asyncDispose]: () => cluster.close() }
  }
}
