/** @module-tag slow */
import { expect, it, vi } from 'vitest'
import { silentLogger } from '../../../src/base/logger.ts'
import { warnIfClockStands } from '../../../src/engines/embedded/standing-clock.ts'
import type { EngineContext } from '../../../src/store/engine/engine.ts'
import { FakeClock, startCluster } from '../../../src/testing/index.ts'

it('every store that waits for a FakeClock says so, and is ready once the clock moves', async () => {
  const [clock, warn] = [new FakeClock(), vi.fn()]
  await using cluster = await startCluster(1, { clock, logger: { ...silentLogger, warn } })
  const [node] = cluster.nodes
  const stores = [node.store({ name: 'plain' }), node.store({ name: 'voting', members: [node.name] })]

  // Each store has its own timer, so either can warn first.
  const warned = () => warn.mock.calls.map(([{ store }]) => store).sort()
  await expect.poll(warned, { timeout: 30_000 }).toEqual(['plain', 'voting'])
  expect(warn.mock.lastCall?.[1]).toContain('clock.advance()')

  const loaders = () => {
    clock.advance(250)
    return stores.map(({ status }) => status.loader)
  }
  await expect.poll(loaders, { timeout: 30_000, interval: 5 }).toEqual([node.name, node.name])
})

it.for([
  ['a clock that stands still', false, 0, 1],
  ['a clock that is being advanced', false, 1, 0],
  ['a store that is ready', true, 0, 0],
] as const)('%s causes the right number of warnings', ([, isReady, stepMs, expected]) => {
  const [heartbeats, warn] = [new FakeClock(), vi.fn()]
  let now = 0
  const context = { name: 'shop', clock: { now: () => now, fake: { heartbeats } }, logger: { warn } }
  warnIfClockStands(context as unknown as EngineContext, () => isReady)

  for (let second = 0; second < 20; second++) {
    if (second % 2 === 0) now += stepMs
    heartbeats.advance(1000)
  }
  expect(warn).toHaveBeenCalledTimes(expected)
})
