/** @module-tag long */
import { expect, it, vi } from 'vitest'
import { silentLogger } from '../../../src/base/logger.ts'
import { postgres } from '../../../src/engines/database/postgres/index.ts'
import { startCluster } from '../../../src/testing/cluster.ts'
import { connect, createOwnedDatabase, startStore } from './postgres-admin.ts'
import { describeServer, POSTGRES } from './servers.ts'
import { EVENTUALLY } from './workload.ts'

describeServer(POSTGRES, 'a server at its connection limit', (server) => {
  async function limitConnections(url: string, limit: number) {
    await using admin = connect(server().url)
    await admin.unsafe(`alter role ${new URL(url).username} connection limit ${limit}`)
  }

  it.for([
    ['no connection', 0],
    ['only the connection for notifications', 1],
  ] as const)('is named as the cause if a node gets %s, until there is room', async ([, limit]) => {
    await using database = await createOwnedDatabase(server())
    await limitConnections(database.url, limit)
    const warnings: string[] = []
    await using cluster = await startCluster(1, {
      logger: { ...silentLogger, warn: (_, text) => void warnings.push(text) },
    })
    const store = cluster.nodes[0].store({ engine: postgres(database.url) })

    const cause = expect.stringMatching(/too many connections for role .*: raise the connection limit/)
    await vi.waitUntil(() => warnings.length > 0, EVENTUALLY)
    expect(warnings).toEqual([cause])
    await expect(store.put('k', 1, { timeout: 50 })).rejects.toMatchObject({ code: 'ERR_TIMEOUT', message: cause })

    await limitConnections(database.url, 2)
    await store.put('k', 2, { timeout: 60_000 })
    expect(await store.get('k')).toBe(2)
  })

  it('keeps the connections of a blocked node that cannot ask why it is blocked', async () => {
    await using database = await createOwnedDatabase(server())
    await using node = await startStore(database.url, { poolSize: 1 })
    const logged = node.logs.length

    await database.sql.begin(async (transaction) => {
      await transaction`lock table tsunagi.tsunagi_entries`
      await limitConnections(database.url, 0)
      await vi.waitUntil(() => node.logs.length > logged, EVENTUALLY)
    })
    await node.store.put('k', 1, { timeout: 60_000 })
    expect(node.logs.slice(logged)).toEqual([
      expect.stringContaining('requests are slow, and it has no free connection'),
    ])
  })
})
