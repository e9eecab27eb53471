import { expect, it } from 'vitest'
import { VersionVector } from '../../../../../src/engines/embedded/replication/log/log.ts'
import { Table } from '../../../../../src/engines/embedded/replication/log/table.ts'
import { Version } from '../../../../../src/store/engine/version.ts'

const SESSIONS = 10_000

it('only the 10,000 most recently used client sessions are kept', () => {
  const table = new Table({ read: () => 1 }, { change: () => {}, replaced: () => {} })
  let sequence = 0
  const write = { key: 'k', bytes: new Uint8Array(), ttl: undefined, stale: 0, expected: undefined }
  const put = (client: string) => {
    const version = new Version(1, 'a', ++sequence)
    const operation = { kind: 'write', writes: [write] } as const
    return table.apply({ version, at: 1000, client, request: 1, floor: 0, operation })
  }
  const first = put('client 0')
  const second = put('client 1')
  for (let i = 2; i < SESSIONS; i++) put(`client ${i}`)
  // A repeated request has no effect …
  expect(put('client 0')).toBe(first)
  // … unless its session was dropped.
  put('one more')
  expect(put('client 0')).toBe(first)
  expect(put('client 1')).not.toBe(second)
})

it('a version vector keeps the latest 4,096 terms', () => {
  const vector = new VersionVector()
  for (let epoch = 1; epoch <= VersionVector.LIMIT + 10; epoch++) vector.add({ epoch, loader: 'a' }, 1)
  const epochs = vector.copy().map(({ epoch }) => epoch)
  expect(epochs).toHaveLength(VersionVector.LIMIT)
  expect(Math.min(...epochs)).toBe(11)
})

it('a full version vector drops its oldest term, whatever the order in which it learned them', () => {
  const vector = new VersionVector()
  for (let epoch = VersionVector.LIMIT + 1; epoch >= 1; epoch--) vector.add({ epoch, loader: 'a' }, 1)
  expect([1, 2, VersionVector.LIMIT + 1].map((epoch) => vector.covers(new Version(epoch, 'a', 1)))).toEqual([
    false,
    true,
    true,
  ])
})
