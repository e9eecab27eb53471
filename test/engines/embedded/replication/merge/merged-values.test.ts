import { expect, it } from 'vitest'
import type { MergedWrite } from '../../../../../src/engines/embedded/replication/log/log.ts'
import { MergedValues } from '../../../../../src/engines/embedded/replication/merge/merged-values.ts'
import { ownerId } from '../../../../../src/store/engine/stored-entry.ts'
import { Version } from '../../../../../src/store/engine/version.ts'

function writes(count: number, size = 1): MergedWrite[] {
  const bytes = new Uint8Array(size)
  return Array.from({ length: count }, (_, key) => ({ key: `${key}`, bytes }) as MergedWrite)
}

function sizes(values: MergedValues): number[] {
  return Array.from(values.operations(), (operation) => ('writes' in operation ? operation.writes.length : 0))
}

it('an operation ends after 1,000 writes, but not before the writes that are attached to its last one', () => {
  const values = new MergedValues()
  values.write(writes(2000))
  values.attach(writes(2))
  values.write(writes(1))
  expect(sizes(values)).toEqual([1000, 1002, 1])
})

it('an operation ends after 1 MiB, which includes the discarded values', () => {
  const values = new MergedValues()
  values.delete('lost', { key: 'lost', version: new Version(1, 'a', 1), bytes: new Uint8Array(3 * 2 ** 18) })
  values.write(writes(6, 2 ** 18))
  expect(sizes(values)).toEqual([2, 4, 1])
})

it('each ephemeral value ends its operation, so that no two locks share a fencing token', () => {
  const values = new MergedValues()
  const locks = writes(2).map((write) => ({ ...write, staleAt: 0, expiresAt: ownerId('a#1') }))
  values.write([...writes(1), ...locks, ...writes(2)])
  expect(sizes(values)).toEqual([2, 1, 2])
})
