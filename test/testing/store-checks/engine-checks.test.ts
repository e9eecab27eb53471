/** @module-tag long */
import { describe, expect, it } from 'vitest'
import { mesh } from '../../../src/engines/embedded/embedded-engine.ts'
import { nats } from '../../../src/engines/nats/store/index.ts'
import type { TsunagiNode } from '../../../src/start/tsunagi.ts'
import type { EngineFactory } from '../../../src/store/engine/engine.ts'
import { storeEngineChecks } from '../../../src/testing/store-engine-checks.ts'
import { MemoryCluster } from '../../store/memory-engine.ts'
import { Cluster } from '../../support/cluster.ts'
import { NatsServer } from '../../support/nats-server.ts'
import { describeTools } from '../../support/tools.ts'

/** Three connected nodes and an engine. */
async function world(engine: EngineFactory, server?: NatsServer) {
  const cluster = await Cluster.create()
  const nodes: TsunagiNode[] = []
  for (const alive of ['a', 'b', 'c']) nodes.push(await cluster.join(alive))
  return {
    engine,
    nodes,
    async close() {
      await cluster[Symbol.asyncDispose]()
      await server?.[Symbol.asyncDispose]()
    },
  }
}

describe('engine conformance: the in-memory test engine', () => {
  for (const { name, run } of storeEngineChecks(() => world(new MemoryCluster().factory()))) {
    it(name, async () => {
      await expect(run()).resolves.toBeUndefined()
    })
  }
})

describe('engine conformance: the embedded engine', () => {
  for (const { name, run } of storeEngineChecks(() => world(mesh()))) {
    it(name, { timeout: 120_000 }, async () => {
      await expect(run()).resolves.toBeUndefined()
    })
  }
})

describeTools('the NATS engine, as an engine', ['nats-server'], () => {
  const checks = storeEngineChecks(async () => {
    const server = await NatsServer.start('jetstream: { store_dir: "js" }')
    return world(nats({ servers: server.address, storage: 'memory' }), server)
  })
  for (const { name, run } of checks) {
    it(name, { timeout: 120_000 }, async () => {
      await expect(run()).resolves.toBeUndefined()
    })
  }
})
