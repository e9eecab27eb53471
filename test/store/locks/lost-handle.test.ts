import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { expect, it } from 'vitest'
import { silentLogger } from '../../../src/base/logger.ts'
import { isRoleKey } from '../../../src/store/engine/role-rules.ts'
import { storeInternals } from '../../../src/store/store.ts'
import { startCluster } from '../../../src/testing/index.ts'
import { describeServer, REDIS } from '../../engines/database/servers.ts'

const WAIT = { timeout: 30_000 }

it('explains that a lock was lost in a merge, and that its handle must still be released', async () => {
  await using cluster = await startCluster(2, { logger: silentLogger })
  const stores = cluster.nodes.map((node) => node.store())
  await Promise.all(stores.map((store) => store.ready({ nodes: 1, ...WAIT })))

  cluster.partition(cluster.nodes.slice(1))
  const locks = await Promise.all(stores.map((store) => store.lock('job', WAIT)))
  await cluster.heal()
  await expect.poll(() => locks.some(({ signal }) => signal.aborted), WAIT).toBe(true)
  const loser = locks.findIndex(({ signal }) => signal.aborted)
  expect(locks[loser]?.signal.reason.message).toContain('the store was merged')

  await locks[1 - loser]?.release()
  await expect(stores[loser]?.lock('job', { timeout: 0 })).rejects.toThrow('must release that handle first')
  await locks[loser]?.release()
  expect(await stores[loser]?.lock('job', () => 'acquired', WAIT)).toBe('acquired')
})

describeServer(REDIS, 'a lost lock', (server) => {
  it.for(['removed', 'disconnected'])('is blamed on the server, not on a loader or a merge (%s)', async (cause) => {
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
    expect(lock.signal.reason.message).not.toMatch(/loader|merge/)
  })
})
