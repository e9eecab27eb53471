import { expect, it, vi } from 'vitest'
import { Random } from '../../../../support/random.ts'
import { seed } from '../../../../support/seed.ts'
import { Scene } from '../scene.ts'

it.each([
  ['without members', { others: ['a', 'b', 'c'] }],
  ['with members', { members: ['a', 'b', 'c'] }],
])('an idle store ticks once per heartbeat, and at the right time if something is due: %s', (_title, options) => {
  const scene = new Scene({ ...options, latency: 0 })
  const ticks = scene.all.map(({ replica }) => vi.spyOn(replica, 'tick'))
  scene.run(20_000)
  for (const tick of ticks) {
    expect(tick.mock.calls.length).toBeGreaterThanOrEqual(10)
    expect(tick.mock.calls.length).toBeLessThanOrEqual(24)
  }
  const loader = scene.loader()
  const value = { key: 'k', bytes: Buffer.from('k'), ttl: 400, stale: 0, expected: undefined }
  scene.simulation.submit(loader, { kind: 'write', writes: [value] }, 'majority')
  scene.run(300)
  expect(loader.replica.table.size).toBe(1)
  scene.run(500)
  expect(loader.replica.table.size).toBe(0)
})

it('a loader sends a heartbeat at least every 1.25 s, however idle the store is: the holders of locks rely on it', () => {
  const scene = new Scene({ others: ['a', 'b', 'c'], latency: 0 })
  const [writer] = scene.others(scene.loader())
  scene.sentMessages.length = 0
  const random = new Random(seed)
  for (let i = 0; i < 300; i++) {
    scene.put(writer?.name as string, `k${i}`)
    scene.run(random.next() ** 3 * 4000)
  }
  const times = scene.sentMessages.flatMap((it) => (it.kind === 'append' && it.canWait === false ? it.sentAt : []))
  const gaps = times.map((time, i) => time - (times[i - 1] ?? time))
  expect(times.length).toBeGreaterThan(300)
  expect(Math.max(...gaps)).toBeLessThan(1250)
})
