/** @module-tag long */
import { describe, expect, it } from 'vitest'
import { mesh } from '../../../src/engines/embedded/embedded-engine.ts'
import type { TsunagiNode } from '../../../src/start/tsunagi-node.ts'
import type { EngineFactory } from '../../../src/store/engine/engine.ts'
import { Cluster } from '../../support/cluster.ts'
import { storeEngineChecks } from '../../support/conformance/store-engine-checks.ts'

/** Three connected nodes and an engine. */
async function world(engine: EngineFactory) {
  const cluster = await Cluster.create()
  const nodes: TsunagiNode[] = []
  for (const alive of ['a', 'b', 'c']) nodes.push(await cluster.join(alive))
  return {
    engine,
    nodes,
    async close() {
      await cluster[Symbol.asyncDispose]()
    },
  }
}

describe('engine conformance: the embedded engine', () => {
  for (const { name, run } of storeEngineChecks(() => world(mesh()))) {
    it(name, { timeout: 120_000 }, async () => {
      await expect(run()).resolves.toBeUndefined()
    })
  }
})
