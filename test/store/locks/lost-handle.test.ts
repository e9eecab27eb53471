/** @module-tag slow */
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { expect, it } from 'vitest'
import { silentLogger } from '../../../src/base/logger.ts'
import { isRoleKey } from '../../../src/store/engine/role-rules.ts'
import { storeInternals } from '../../../src/store/store-impl.ts'
import { startCluster } from '../../../src/testing/index.ts'
import { describeServer, REDIS } from '../../engines/database/servers.ts'

const WAIT = { timeout: 30_000 }

it('explains that a lock was lost in a partition, and that its handle must still be released', async () => {
  await using cluster = await startCluster(3, { logger: silentLogger })
  const [a, b, c] = cluster.nodes.map((node) => node.store({ heartbeat: 200, lease: 1000 }))
  await Promise.all([a, b, c].map((store) => store.ready({ nodes: 2, ...WAIT })))
  const lock = await c.lock('job', WAIT)

  cluster.partition(cluster.nodes.slice(2))
  expect(await a.lock('job', () => lock.signal.reason, WAIT)).toMatchObject({ code: 'ERR_LOCK_LOST' })
  await cluster.heal()
  await c.ready(WAIT)

  await using other = await b.lock('job', WAIT)
  await expect(c.lock('job', { timeout: 0 })).rejects.toThrow('must release that handle first')
  await Promise.all([lock.release(), other.release()])
  expect(await c.lock('job', () => 'acquired', WAIT)).toBe('acquired')
})

describeServer(REDIS, 'a lost lock', (server) => {
  it.for(['removed', 'disconnected'])('is blamed on the server, not on a loader (%s)', async (cause) => {
    await using cluster = await startCluster(1, { logger: silentLogger })
    const store = cluster.nodes[0].store({ name: randomUUID(), engine: REDIS.engine(server().url), heartbeat: 100 })
    await using lock = await store.lock('job', WAIT)
    const lost = once(lock.signal, 'abort')

    const { core, roles } = storeInternals(store)
    const [key = ''] = Array.from(core.table.entries(), ([key]) => key).filter(isRoleKey)
    if (cause === 'removed') await core.engine.submit({ kind: 'delete', key }, {})
    else roles.loaderChanged(undefined)
    await lost

    expect(lock.signal.reason.message).toContain('server')
    expect(lock.signal.reason.message).not.toMatch('loader')
  })
})
