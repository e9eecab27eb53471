/** @module-tag long */
import { randomUUID } from 'node:crypto'
import { expect, it } from 'vitest'
import type { TsunagiNode } from '../../../src/start/tsunagi.ts'
import type { EngineFactory } from '../../../src/store/engine/engine.ts'
import { storeEngineChecks } from '../../../src/testing/store-engine-checks.ts'
import { Cluster } from '../../support/cluster.ts'
import { describeServer, POSTGRES, REDIS, REDIS_CLUSTER, VALKEY, VALKEY_CLUSTER } from './servers.ts'

/** The checks all use the same store names, so each fixture renames them on the shared server. */
function isolated(engine: EngineFactory): EngineFactory {
  const prefix = randomUUID()
  return { ...engine, open: (context) => engine.open({ ...context, name: prefix + context.name }) }
}

for (const kind of [POSTGRES, REDIS, VALKEY, REDIS_CLUSTER, VALKEY_CLUSTER]) {
  describeServer<{ readonly url: string } & AsyncDisposable>(kind, 'engine conformance', (server) => {
    const checks = storeEngineChecks(async () => {
      const cluster = await Cluster.create()
      const nodes: TsunagiNode[] = []
      for (const alive of ['a', 'b', 'c']) nodes.push(await cluster.join(alive))
      return { engine: isolated(kind.engine(server().url)), nodes, close: () => cluster[Symbol.asyncDispose]() }
    })

    for (const { name, run } of checks) {
      it(name, async () => {
        await expect(run()).resolves.toBeUndefined()
      })
    }
  })
}
