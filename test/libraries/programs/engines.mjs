// The engine for the server at STORE_URL passes the conformance suite.
import { randomUUID } from 'node:crypto'
import { silentLogger } from 'tsunagi'
import { postgres } from 'tsunagi/store/postgres'
import { redis } from 'tsunagi/store/redis'
import { startCluster, storeEngineChecks } from 'tsunagi/testing'

const url = process.env.STORE_URL

const checks = storeEngineChecks(async () => {
  const cluster = await startCluster(3, { logger: silentLogger })
  const engine = url.startsWith('redis:') ? redis(url) : postgres(url)
  // The checks all use the same store names, so each fixture renames them on the shared server.
  const prefix = randomUUID()
  const open = (context) => engine.open({ ...context, name: prefix + context.name })
  return { engine: { ...engine, open }, nodes: cluster.nodes, close: () => cluster.close() }
})

for (const { name, run } of checks) {
  await run().catch((cause) => {
    throw new Error(name, { cause })
  })
}
