/** @module-tag long */
import { execFileSync } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { expect, it, vi } from 'vitest'
import { silentLogger } from '../../../src/base/logger.ts'
import { postgres } from '../../../src/engines/database/postgres/index.ts'
import { redis } from '../../../src/engines/database/redis/index.ts'
import type { Session } from '../../../src/engines/database/session.ts'
import type { Store } from '../../../src/store/store.ts'
import { storeInternals } from '../../../src/store/store-impl.ts'
import { FakeClock, startCluster } from '../../../src/testing/index.ts'
import type { RedisServer } from '../../support/redis-server.ts'
import { createDatabase } from '../../support/store-server.ts'
import { FaultyProxy } from './faulty-proxy.ts'
import { describeServer, POSTGRES, REDIS, type TestServer } from './servers.ts'
import { EVENTUALLY } from './workload.ts'

/** Each returns the engines of two places, and a function that copies the first one's data to the second. */
const PLACES = {
  async PostgreSQL(server: TestServer) {
    const [from, to] = [await createDatabase(server), await createDatabase(server)]
    const copy = async () =>
      void execFileSync('pg_restore', ['-d', to], { input: execFileSync('pg_dump', ['-Fc', from]) })
    return { original: postgres(from), restored: postgres(to), copy }
  },
  async Redis(server: TestServer) {
    const script =
      "for _, key in ipairs(redis.call('keys', '*')) do redis.call('copy', key, key, 'db', 1, 'replace') end"
    const copy = async () => void (await (server as RedisServer).command('eval', script, '0'))
    return { original: redis(server.url), restored: redis(`${server.url}/1`), copy }
  },
}

/** Two connected nodes. Their clock moves only in `pass`, while the server's leases run in real time. */
async function startPair() {
  const [clock, error] = [new FakeClock(), vi.fn()]
  const cluster = await startCluster(2, { clock, logger: { ...silentLogger, error } })
  const pass = async (seconds: number, renewing: readonly Store[]): Promise<void> => {
    for (let i = 0; i < seconds; i++) {
      clock.advance(1000)
      await Promise.all(renewing.map((store) => (storeInternals(store).core.engine.session as Session).renew()))
      await cluster.nodes[0].ping(cluster.nodes[1].name)
    }
  }
  const reports = () => error.mock.calls.filter(([, text]) => text.includes('separate copies'))
  return { nodes: cluster.nodes, pass, reports, [Symbol.asyncDispose]: () => cluster.close() }
}

for (const kind of [POSTGRES, REDIS]) {
  describeServer(kind, 'a restored copy', (server) => {
    const lease = 3000

    it('is reported once by both nodes, until one of them closes its store', async () => {
      const { original, restored, copy } = await PLACES[kind.name as keyof typeof PLACES](server())
      await using pair = await startPair()
      const [worker, web] = pair.nodes
      const name = randomUUID()
      const old = worker.store({ name, lease, engine: original })
      await old.ready()
      await copy()
      const next = web.store({ name, lease, engine: restored })
      await next.ready()
      expect(next.status.server?.id).toBe(old.status.server?.id)

      const excluded = async () => {
        await pair.pass(1, [old, next])
        return [old, next].map(({ status }) => status.excluded?.map(({ node }) => node))
      }
      await expect.poll(excluded, { timeout: 20_000 }).toEqual([[web.name], [worker.name]])
      await pair.pass(20, [old, next])
      expect(pair.reports()).toHaveLength(2)

      await old.close()
      await expect.poll(() => next.status.excluded, EVENTUALLY).toEqual([])
    })

    it('is not suspected of a peer whose session has expired', async () => {
      await using proxy = await FaultyProxy.to(server().url)
      await using pair = await startPair()
      const options = { name: randomUUID(), lease }
      const healthy = pair.nodes[0].store({ ...options, engine: kind.engine(server().url) })
      const cutOff = pair.nodes[1].store({ ...options, engine: kind.engine(proxy.url) })
      await Promise.all([healthy, cutOff].map((store) => store.ready({ nodes: 1 })))
      await pair.pass(30, [healthy, cutOff])

      proxy.isolate()
      await expect.poll(() => pair.pass(1, [healthy]).then(() => healthy.status.nodes), EVENTUALLY).toHaveLength(1)
      await pair.pass(60, [healthy])
      expect(pair.reports()).toEqual([])

      proxy.heal()
      await expect.poll(() => pair.pass(1, [healthy]).then(() => healthy.status.nodes), EVENTUALLY).toHaveLength(2)
      expect(pair.reports()).toEqual([])
    })
  })
}
