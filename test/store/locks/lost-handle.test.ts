import { expect, it } from 'vitest'
import { silentLogger } from '../../../src/base/logger.ts'
import { startCluster } from '../../../src/testing/index.ts'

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
