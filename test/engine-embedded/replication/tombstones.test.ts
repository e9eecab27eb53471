import { expect, it } from 'vitest'
import { Version } from '../../../src/engine/version.ts'
import { MergeHistory, Tombstones } from '../../../src/engine-embedded/replication/merge-history.ts'

it('keeps up to 100,000 tombstones, and drops the oldest together', () => {
  const tombstones = new Tombstones()
  for (let i = 0; i < 100_000; i++) tombstones.add(`key ${i}`, new Version(1, 'a', i))
  tombstones.add('key 0', new Version(2, 'a', 1))
  expect(tombstones.get('key 1')?.version.sequence).toBe(1)
  tombstones.add('one more', new Version(2, 'a', 2))
  expect(tombstones.get('key 0')?.version.epoch).toBe(2)
  expect(tombstones.get('key 1')).toBeUndefined()
  expect(tombstones.get('key 10000')).toBeUndefined()
  expect(tombstones.get('key 10001')?.version.sequence).toBe(10_001)
})

it('a merge history keeps the latest 16 sides of partitions', () => {
  const history = new MergeHistory()
  const write = (loader: number): Version => new Version(1, `loader ${loader}`, 1)
  for (let loader = 0; loader < 17; loader++) history.add([{ epoch: 1, loader: `loader ${loader}`, sequence: 1 }])
  expect(history.isConflict(write(0), new Version(2, 'x', 1))).toBe(false)
  expect(history.isConflict(write(1), new Version(2, 'x', 1))).toBe(true)
})
