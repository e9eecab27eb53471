/** @module-tag long */
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { revocationDelayMs } from '../../../src/store/engine/role-rules.ts'
import { Cluster } from '../../support/cluster.ts'

const TIMING = { heartbeat: 250, lease: 3000 }
const WAIT = { timeout: 30_000 }

it('100 idle holders keep their locks beyond the revocation delay, and append nothing', async () => {
  await using cluster = await Cluster.create()
  const nodes = [await cluster.join('a'), await cluster.join('b'), await cluster.join('c')]
  const stores = nodes.map((node) => node.store(TIMING))
  await Promise.all(stores.map((store) => store.ready({ ...WAIT, nodes: 2 })))
  const release = deferred()
  const signals: AbortSignal[] = []
  const holders = Array.from({ length: 100 }, (_, i) =>
    stores[i % 3]?.lock(
      `lock ${i}`,
      async ({ signal }) => {
        signals.push(signal)
        await release.promise
      },
      WAIT,
    ),
  )
  await expect.poll(() => signals.length, WAIT).toBe(100)
  await stores[0]?.put('last', 1, { ...WAIT, durability: 'all' })
  const lastIndex = () => Math.max(...stores.map(({ status }) => status.sequence))
  const before = lastIndex()

  await sleep(1.5 * revocationDelayMs(TIMING))

  expect([lastIndex(), signals.filter(({ aborted }) => aborted).length]).toEqual([before, 0])
  release.resolve()
  await Promise.all(holders)
})
