import { expect, it } from 'vitest'
import { IdMap } from '../../../src/calls/protocol/id-map.ts'

it('IdMap finds what was added and not deleted, as it grows and beyond 32-bit ids', () => {
  const map = new IdMap<string>()
  const ids = Array.from({ length: 1000 }, (_, i) => (i < 900 ? i : i * 2 ** 32))
  for (const id of ids) map.add(id, String(id))
  for (const id of [...ids.filter((_, i) => i % 3 === 0), -1]) map.delete(id)

  const kept = ids.filter((_, i) => i % 3 !== 0)
  expect(map.size).toBe(kept.length)
  expect(map.entries().map(({ id }) => id)).toEqual(kept)
  expect(ids.flatMap((id) => map.get(id) ?? [])).toEqual(kept.map(String))
})
