/**
 * @module-tag isolated
 * @module-tag slow
 */
import { expect, it, vi } from 'vitest'
import { FakeClock } from '../../src/testing/fake-clock.ts'
import { Cluster } from '../support/cluster.ts'

const wall = vi.hoisted(() => ({ behindMs: 0 }))
vi.mock('../../src/base/timers.ts', async (original) => ({
  ...(await original<object>()),
  wallClock: () => Date.now() - wall.behindMs,
}))

it('correcting the clock fetches missing values, but does not undo one that was published meanwhile', async () => {
  await using cluster = await Cluster.create()
  const sensor = await cluster.start('sensor')
  sensor.pubsub('Home').broadcast('setpoint', 21, { retain: true })
  sensor.pubsub('Home').broadcast('mode', 'heat', { retain: true })

  wall.behindMs = 3 * 86_400_000
  const clock = new FakeClock()
  const hub = await cluster.start('hub', { clock })
  const pubsub = hub.pubsub('Home')
  const seen: unknown[] = []
  for (const topic of ['setpoint', 'mode']) pubsub.subscribe(topic, { replay: true, onMessage: (it) => seen.push(it) })
  await hub.connect(sensor.name)
  await expect.poll(() => cluster.lines('warn', 'ignoring retained values'), { timeout: 10_000 }).toHaveLength(1)
  pubsub.broadcast('setpoint', 25, { retain: true })

  wall.behindMs = 0
  clock.advance(5000)
  await expect.poll(() => seen, { timeout: 10_000 }).toContain('heat')
  expect(seen).toEqual([25, 'heat'])
})
