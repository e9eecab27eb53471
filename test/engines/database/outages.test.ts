/** @module-tag long */
import { expect, it, vi } from 'vitest'
import { silentLogger } from '../../../src/base/logger.ts'
import { Actor } from '../../../src/index.ts'
import { openObservatory } from '../../../src/observe/index.ts'
import { startCluster } from '../../../src/testing/index.ts'
import { describeServer, holdLock, POSTGRES, REDIS } from './servers.ts'
import { EVENTUALLY } from './workload.ts'

const LEASE = { heartbeat: 200, lease: 3000 }

class Room extends Actor {
  greet(): string {
    return 'hello'
  }
}

for (const kind of [POSTGRES, REDIS]) {
  describeServer(kind, 'a restart', (server) => {
    it.for([
      ['outlasts the lease', LEASE.lease, /available again after \d+ s\. This node has lost its locks/],
      ['is shorter than the lease', 600_000, /available again after \d+ s$/],
    ] as const)('that %s is logged when it begins and when it ends', async ([, lease, ending]) => {
      const lines: string[] = []
      const log = (_: object, text: string) => void lines.push(text)
      const logger = { ...silentLogger, warn: log, error: log }
      await using cluster = await startCluster(1, { logger, stores: { engine: kind.engine(server().url) } })
      const [node] = cluster.nodes
      await node.hostActors({ Room }, { store: { ...LEASE, lease } })
      for (const name of ['a', 'b', 'c']) await holdLock(node.store({ name, ...LEASE, lease }), 'job')
      lines.length = 0

      await server().stop()
      const hasFailed = () => node.stores().every(({ status }) => status.failure !== undefined)
      await vi.waitUntil(() => (lease === LEASE.lease ? hasFailed() : lines.length > 0), EVENTUALLY)
      await server().resume()
      await node.actor<Room>('Room', 'a', { timeout: 60_000 }).greet()
      await vi.waitUntil(() => lines.join().includes('available again'), EVENTUALLY)

      expect(lines).toEqual([
        expect.stringMatching(`:${server().port}.* is unreachable`),
        expect.stringMatching(ending),
      ])
      expect(node.stores().filter(({ status }) => status.failure !== undefined)).toEqual([])
    })

    it('makes a search of the dashboard say that it is incomplete', async () => {
      await using cluster = await startCluster(1, {
        logger: silentLogger,
        stores: { engine: kind.engine(server().url) },
      })
      const [node] = cluster.nodes
      await node.store({ ...LEASE, keep: 'none' }).put('invoice', 1)
      await using observatory = openObservatory(node)
      const search = () => observatory.page({ list: 'search', filter: 'invoice' })
      expect(await search()).toMatchObject({ items: [{ name: 'invoice' }], gaps: [] })

      await server().stop()
      await using _restart = { [Symbol.asyncDispose]: () => server().resume() }
      expect(await search()).toMatchObject({ items: [], gaps: [expect.stringContaining('was not searched')] })
    })

    it('is named by an actor call that times out', async () => {
      const stores = { engine: kind.engine(server().url) }
      await using cluster = await startCluster(3, { logger: silentLogger, stores })
      const [host, withStore, withoutStore] = cluster.nodes
      await Promise.all([host.hostActors({ Room }, { store: LEASE }), withStore.store(LEASE).ready()])
      for (const node of cluster.nodes) await node.actor<Room>('Room', 'a').greet()

      await server().stop()
      await using _restart = { [Symbol.asyncDispose]: () => server().resume() }
      const failure = (node: typeof host) => () => node.actor<Room>('Room', 'b', { timeout: 50 }).greet().catch(String)
      const named = new RegExp(`no host is available, and .*:${server().port}.* is unreachable`)
      for (const node of [host, withStore]) await expect.poll(failure(node), { timeout: 20_000 }).toMatch(named)
      await expect.poll(failure(withoutStore), EVENTUALLY).toMatch(/ms: its hosts have stopped, or .* database$/)
    })
  })
}
