import { randomUUID } from 'node:crypto'
import { describe } from 'vitest'
import { silentLogger } from '../../src/base/logger.ts'
import type { Store, StoreOptions } from '../../src/store/index.ts'
import { startCluster } from '../../src/testing/cluster.ts'
import { describeServer, POSTGRES, REDIS, type StoreCluster } from '../engines/database/servers.ts'

export type OpenStores = (options?: StoreOptions) => Promise<Omit<StoreCluster, 'warnings'>>

/** Opens the default store on three nodes. */
export const openDefaultStores: OpenStores = opener(() => ({}))

/**
 * Describes tests for each engine that supports roles. `open` returns a new, ready store on three nodes. The tests on
 * servers are long, because each file starts its own servers.
 */
export function describeEveryEngine(title: string, body: (open: OpenStores) => void): void {
  const members = [1, 2, 3].map((number) => `node${number}@127.0.0.1`)
  describe(`the default store: ${title}`, () => body(openDefaultStores))
  describe(`members: ${title}`, () => body(opener(() => ({ members }))))
  for (const kind of [POSTGRES, REDIS]) {
    describe('on a server', { tags: ['long'] }, () => {
      describeServer(kind, title, (server) => {
        body(opener((index) => ({ engine: kind.engine(server().url), keep: index === 2 ? 'none' : 'all' })))
      })
    })
  }
}

function opener(optionsOf: (index: number) => StoreOptions): OpenStores {
  return async (options) => {
    const cluster = await startCluster(3, { logger: silentLogger })
    const name = randomUUID()
    const stores = cluster.nodes.map((node, index) => node.store({ name, ...optionsOf(index), ...options }))
    await Promise.all(stores.map((store) => store.ready({ nodes: 2, timeout: 60_000 })))
    return { cluster, stores: stores as [Store, Store, Store], [Symbol.asyncDispose]: () => cluster.close() }
  }
}
