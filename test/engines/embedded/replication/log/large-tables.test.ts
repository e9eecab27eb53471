/** @module-tag long */
import fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { LruIndex } from '../../../../../src/engines/embedded/replication/log/eviction.ts'
import { IncomingSnapshot } from '../../../../../src/engines/embedded/replication/log/snapshot.ts'
import { Expiries } from '../../../../../src/store/engine/expiries.ts'
import { StoredEntry, type ValueReader } from '../../../../../src/store/engine/stored-entry.ts'
import { Version } from '../../../../../src/store/engine/version.ts'
import '../../../../support/seed.ts'
import { Scene } from '../scene.ts'

/** More than a leader indexes, or removes, in one turn. */
const KEYS = 25_000
const reader: ValueReader = { read: () => 1 }
const version = new Version(1, 'a', 1)

function stored(key: string, expiresAt?: number, value = 'v'): StoredEntry {
  return new StoredEntry(reader, key, version, Buffer.from(value), expiresAt, expiresAt)
}

function fill(scene: Scene, ttl: number): void {
  for (let first = 0; first < KEYS; first += 1000) {
    const write = { bytes: Buffer.from('v'), ttl, stale: 0, expected: undefined }
    const writes = Array.from({ length: 1000 }, (_, i) => ({ key: `k${first + i}`, ...write }))
    scene.simulation.submit(scene.loader(), { kind: 'write', writes }, 'all')
  }
}

describe.each([
  ['without members', { others: ['a', 'b', 'c'] }],
  ['with members', { members: ['a', 'b', 'c'] }],
])('expired keys %s', (_, nodes) => {
  it('are removed without waiting for further ticks', () => {
    const scene = new Scene({ ...nodes, latency: 2 })
    fill(scene, 2000)
    scene.run(1500)
    expect(scene.loader().replica.table.size).toBe(KEYS)

    scene.run(1200)

    expect(scene.all.map(({ replica }) => replica.table.size)).toEqual([0, 0, 0])
  })

  it('are all found by a new loader', () => {
    const scene = new Scene({ ...nodes, latency: 2 })
    fill(scene, 20_000)
    scene.run(1500)

    scene.simulation.kill(scene.loader())
    scene.run(40_000)

    expect(scene.all.map(({ replica }) => replica.table.size)).toEqual([0, 0])
  })
})

it('the expiry heap stays ordered and keeps all current values while it is pruned', () => {
  const steps = fc.array(fc.record({ at: fc.nat(100), isCurrent: fc.boolean(), pruned: fc.nat(4) }), { size: 'medium' })
  const property = fc.property(steps, (added) => {
    const expiries = new Expiries()
    const isCurrent = ({ key }: { key: string }): boolean => added[Number(key)]?.isCurrent === true
    for (const [i, { at, pruned }] of added.entries()) {
      expiries.add(stored(`${i}`, at))
      expiries.prune(pruned, isCurrent)
    }

    const taken = expiries.takeExpired(100, added.length)
    const times = taken.map(({ at }) => at)
    expect(times).toEqual(times.toSorted((a, b) => a - b))
    expect(taken.filter(isCurrent)).toHaveLength(added.filter((each) => each.isCurrent).length)
  })
  fc.assert(property)
})

it('keys that are used while a new loader indexes its table are evicted last', () => {
  const evictions = new LruIndex({ maxEntries: 2, maxBytes: Number.POSITIVE_INFINITY, isExempt: () => false })
  evictions.add(stored('read'))
  evictions.changed('written', stored('written'))
  evictions.used('read')
  for (const key of ['old1', 'old2']) evictions.add(stored(key))
  expect(evictions.isDue).toBe(false)

  evictions.indexed()

  expect(evictions.take(10)).toEqual(['old1', 'old2'])
})

it('an incoming snapshot shares its unchanged entries with the table that it replaces', () => {
  const table = new Map(['same', 'changed'].map((key) => [key, stored(key)]))
  const incoming = new IncomingSnapshot('a', 1, (key) => table.get(key))
  const entries = [stored('same'), stored('changed', undefined, 'w')]

  const state = incoming.add({ id: 1, index: 0, lastIncluded: version, entries, last: { vector: [], sessions: [] } })

  expect(state?.entries.get('same')).toBe(table.get('same'))
  expect(state?.entries.get('changed')).toBe(entries[1])
})
