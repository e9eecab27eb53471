/** @module-tag long */
import { expect, it, vi } from 'vitest'
import { silentLogger } from '../../../../src/base/logger.ts'
import { postgres } from '../../../../src/engines/database/postgres/index.ts'
import { startCluster } from '../../../../src/testing/cluster.ts'
import { connect, createOwnedDatabase } from '../postgres-admin.ts'
import { connectionOf, describeServer, POSTGRES, QUIET, readyStores } from '../servers.ts'
import { EVENTUALLY } from '../workload.ts'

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

  it('lets a node keep the connections that it has, and open the others once there is room', async () => {
    await using database = await createOwnedDatabase(server())
    await using admin = connect(server().url)
    const role = new URL(database.url).username
    const countBackends = async () => (await admin`select from pg_stat_activity where usename = ${role}`).length
    await limitConnections(database.url, 2)
    const engine = postgres(database.url)
    await using nodes = await readyStores([engine], QUIET)
    const connection = connectionOf(nodes.stores[0])
    const stores = [...'abcd'].map((name) => nodes.cluster.nodes[0].store({ name, engine, ...QUIET }))
    const incrementAll = () => Promise.all(stores.map((store) => store.increment('n')))

    for (let i = 1; i <= 10; i++) expect(await incrementAll()).toEqual([i, i, i, i])
    expect(nodes.warnings.filter((text) => !text.includes('fsync') && !text.includes('synchronous_commit'))).toEqual([])

    await limitConnections(database.url, 4)
    await vi.waitUntil(async () => (await incrementAll().then(countBackends)) === 4, EVENTUALLY)
    expect(connectionOf(nodes.stores[0])).toBe(connection)
  })

  it('lets a node keep its first connection while it waits for the second', async () => {
    await using database = await createOwnedDatabase(server())
    await using admin = connect(server().url)
    const role = new URL(database.url).username
    const backends = () =>
      admin`select pid from pg_stat_activity where usename = ${role} and query ilike 'listen%'`.values()
    await limitConnections(database.url, 1)
    await using cluster = await startCluster(1, { logger: silentLogger })
    const store = cluster.nodes[0].store({ engine: postgres(database.url) })

    await vi.waitFor(() => expect(store.put('k', 1, { timeout: 50 })).rejects.toThrow('too many'), EVENTUALLY)
    const [listener] = await backends()
    await limitConnections(database.url, 2)
    await store.put('k', 2, { timeout: 60_000 })
    expect(await backends()).toContainEqual(listener)
  })
})
