/** @module-tag long */
import { randomUUID } from 'node:crypto'
import { beforeAll, expect, it } from 'vitest'
import { redis } from '../../../src/engines/database/redis/index.ts'
import type { TsunagiNode } from '../../../src/start/tsunagi-node.ts'
import type { EngineFactory } from '../../../src/store/engine/engine.ts'
import { Cluster } from '../../support/cluster.ts'
import { storeEngineChecks } from '../../support/conformance/store-engine-checks.ts'
import { useTestClient } from '../../support/test-clients.ts'
import { describeServer, POSTGRES, REDIS, REDIS_CLUSTER, VALKEY, VALKEY_CLUSTER } from './servers.ts'

useTestClient('postgres')
useTestClient('ioredis')

/** The checks all use the same store names, so each fixture renames them on the shared server. */
function isolated(engine: EngineFactory): EngineFactory {
  const prefix = randomUUID()
  return { ...engine, open: (context) => engine.open({ ...context, name: prefix + context.name }) }
}

function checksOn(engine: () => EngineFactory) {
  return storeEngineChecks(async () => {
    const cluster = await Cluster.create()
    const nodes: TsunagiNode[] = []
    for (const alive of ['a', 'b', 'c']) nodes.push(await cluster.join(alive))
    return { engine: isolated(engine()), nodes, close: () => cluster[Symbol.asyncDispose]() }
  })
}

for (const kind of [POSTGRES, REDIS, VALKEY, REDIS_CLUSTER, VALKEY_CLUSTER]) {
  describeServer<{ readonly url: string } & AsyncDisposable>(kind, 'engine conformance', (server) => {
    for (const { name, run } of checksOn(() => kind.engine(server().url))) {
      it(name, async () => {
        await expect(run()).resolves.toBeUndefined()
      })
    }
  })
}

for (const kind of [REDIS_CLUSTER, VALKEY_CLUSTER]) {
  describeServer(kind, 'engine conformance during reshardings, after a killed primary', (server) => {
    beforeAll(async () => {
      const primary = await server().primaryOf('a')
      const replica = await server().replicaOf(primary)
      await server().fail(primary)
      await replica.waitFor(/^master/, 'role')
      await server().recover()
    }, 120_000)

    // A check's stores share a hash tag, so that they all move.
    let tag = ''
    for (const { name, run } of checksOn(() => redis(server().url, { prefix: `{${tag}}` }))) {
      it(name, async () => {
        tag = name
        let isRunning = true
        const reshard = async (): Promise<void> => {
          while (isRunning) await (await server().beginMigration(tag)).finish()
        }
        const resharding = reshard()
        try {
          await expect(run()).resolves.toBeUndefined()
        } finally {
          isRunning = false
          await resharding
        }
      })
    }
  })
}
