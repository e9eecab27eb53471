/** @module-tag long */
import { expect, it } from 'vitest'
import { startPgBouncer } from '../engines/database/pgbouncer.ts'
import { describeServer, POSTGRES, REDIS } from '../engines/database/servers.ts'
import { Workload } from '../engines/database/workload.ts'
import { Cluster } from '../support/cluster.ts'
import { hasTool } from '../support/tools.ts'
import { type Libraries, loadReleased, today, WAIT } from './application.ts'
import { describeReleased } from './build.ts'

describeReleased('a rolling upgrade and a rollback', () => {
  const missing = [...POSTGRES.missing, ...(hasTool('pgbouncer') ? [] : ['pgbouncer'])]
  const pooled = { ...POSTGRES, name: 'PostgreSQL behind PgBouncer', missing }

  for (const kind of [POSTGRES, pooled, REDIS]) {
    describeServer(kind, 'under load', (server) => {
      it('lose no write, even if the server restarts while both builds run', async () => {
        const released = loadReleased()
        await using pooler = kind === pooled ? await startPgBouncer(server().port) : undefined
        await using cluster = await Cluster.create()
        const start = async (name: string, build: Libraries) => {
          const node = await cluster.start(name, { stores: (pooler ?? server()).url }, build.startNode)
          await node.store().ready(WAIT)
          return node
        }

        let older = await start('first', released)
        const workload = new Workload([older.store()])
        for (const [i, build] of [today, today, released, released].entries()) {
          const newer = await start(`next${i}`, build)
          workload.add(newer.store())
          await workload.progress([i, i + 1])
          if (i % 2 === 0) {
            await server().stop()
            await server().resume()
            await workload.progress([i, i + 1])
          }

          for (const node of [older, newer]) expect(node.conditions.has('store-rewound')).toBe(false)
          await workload.remove(older.store())
          await older.leave()
          older = newer
        }
        await workload.verify()
      })
    })
  }
})
