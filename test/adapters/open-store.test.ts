import { setImmediate } from 'node:timers/promises'
import { expect, it, vi } from 'vitest'
import { createRunCoordinator } from '../../src/adapters/node-cron.ts'
import { openStore } from '../../src/adapters/open-store.ts'
import { deferred } from '../../src/base/wait.ts'
import { startCluster } from '../../src/testing/cluster.ts'

it('rejects calls after a store has failed to sync in time, until it has synced', async () => {
  await using cluster = await startCluster(1)
  const [node] = cluster.nodes
  const store = node.store({ name: 'late' })
  const synced = deferred()
  vi.spyOn(store, 'ready').mockRejectedValueOnce(new Error('timeout')).mockReturnValueOnce(synced.promise)
  const open = openStore(node, { name: 'late' })
  for (let i = 0; i < 2; i++) await expect(open()).rejects.toThrow('timeout')
  synced.resolve()
  await setImmediate()
  expect((await open()).store).toBe(store)
})

it('grants each cron run once, and does not mistake a failing store for a lost race', async () => {
  await using cluster = await startCluster(1)
  const [node] = cluster.nodes
  const { shouldRun } = createRunCoordinator(node)
  expect(await Promise.all(['a', 'a', 'b'].map((run) => shouldRun(run, 60_000)))).toEqual([true, false, true])
  vi.spyOn(node.store({ name: 'node-cron' }), 'put').mockRejectedValueOnce(new Error('no loader'))
  await expect(shouldRun('c', 60_000)).rejects.toThrow('no loader')
})
