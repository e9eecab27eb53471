import { expect, it } from 'vitest'
import { ScanResistantMap } from '../../src/base/scan-resistant-map.ts'
import { randomRuns } from '../support/random-runs.ts'

it('stays within its size, holds each key once with its last value, and is empty once all are stale', () => {
  for (const random of randomRuns(15)) {
    let now = 0
    const maxSize = 1 + random.below(9)
    const map = new ScanResistantMap<number, number>(maxSize, (setAt) => now - setAt > 10)
    const latest = new Map<number, number>()

    for (; now < 60; now++) {
      const key = random.below(12)
      if (random.chance(0.2)) {
        map.delete(key)
        latest.delete(key)
      } else {
        map.set(key, now)
        latest.set(key, now)
      }
      if (random.chance(0.1)) map.prune()

      const keys = new Set(Array.from(map, ([key]) => key))
      expect([map.get(key), map.size, [...map]]).toEqual([
        latest.get(key),
        Math.min(keys.size, maxSize),
        Array.from(keys, (key) => [key, latest.get(key)]),
      ])
    }

    now += 100
    map.prune()
    expect(map.size).toBe(0)
  }
})

it('keeps early and frequent keys during a flood, and gives the places of stale keys to new ones', () => {
  const stale = new Set<string>()
  const map = new ScanResistantMap<string, string>(4, (key) => stale.has(key))
  const set = (...keys: string[]): void => {
    for (const key of keys) map.set(key, key)
  }

  set('early', 'outdated')
  for (let i = 0; i < 10; i++) set('frequent', `flood ${i}`)
  map.prune()
  expect(Array.from(map, ([key]) => key).sort()).toEqual(['early', 'flood 9', 'frequent', 'outdated'])

  stale.add('outdated')
  set('new', 'new', 'flood 10', 'flood 11')
  expect(Array.from(map, ([key]) => key).sort()).toEqual(['early', 'flood 10', 'flood 11', 'new'])
})
