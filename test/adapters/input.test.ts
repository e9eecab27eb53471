import { expect, it } from 'vitest'
import { milliseconds, numeric, storeKey } from '../../src/adapters/input.ts'
import { Cluster } from '../support/cluster.ts'

it('derives a distinct, valid key from any input', async () => {
  await using cluster = await Cluster.create()
  const store = (await cluster.start('a')).store()
  const long = 'x'.repeat(5000)
  const given = ['a key', 4711, undefined, null, '', '\0', `${long}1`, `${long}2`, { id: 1 }, 'x'.repeat(4096)]
  const keys = given.map((it) => storeKey(it))
  expect(keys.slice(0, 4)).toEqual(['a key', '4711', 'undefined', 'null'])
  expect(keys.at(-1)).toBe(given.at(-1))
  expect(new Set(keys).size).toBe(given.length)
  for (const [i, key] of keys.entries()) await store.put(key, i)
  expect(await store.getMany(given.map((it) => storeKey(it)))).toEqual(given.map((_, i) => i))
})

it('hashes exactly the keys that are too long for their namespace', async () => {
  await using cluster = await Cluster.create()
  const store = (await cluster.start('a')).store()
  await store.ready()
  const values = store.namespace('é')
  const longest = 'x'.repeat(4093)
  expect(storeKey(longest, 'é')).toBe(longest)
  expect(values.has(longest)).toBe(false)
  expect(storeKey(`${longest}x`, 'é')).toMatch(/^sha256:/)
  expect(() => values.has(`${longest}x`)).toThrow('at most 4096 bytes')
})

it('parses durations from strings, and rejects invalid ones', () => {
  expect([60_000, '60000', '', 0, undefined].map((it) => milliseconds(it, 'ttl'))).toEqual([
    ...[60_000, 60_000],
    ...[undefined, undefined, undefined],
  ])
  expect(() => milliseconds('1h', 'ttl')).toThrow('ttl: expected milliseconds, got "1h"')
})

it('accepts numeric strings, and nothing that JavaScript would silently convert to 0', () => {
  expect([2, '2', '-1.5', 0].map((it) => numeric(it, 'limit'))).toEqual([2, 2, -1.5, 0])
  for (const given of ['', ' ', null, undefined, Number.NaN, 'many', false, []]) {
    expect(() => numeric(given, 'limit')).toThrow('limit: expected a number')
  }
})
