import { expect, it } from 'vitest'
import { setLatest } from '../../src/base/maps.ts'

it('setLatest evicts the key that was set longest ago, and only when the map is over its size', () => {
  const map = new Map<string, number>()
  const keys = [...'abcadd'].map((key, i) => {
    setLatest(map, key, i, 3)
    return [...map.keys()].join('')
  })
  expect(keys).toEqual(['a', 'ab', 'abc', 'bca', 'cad', 'cad'])
  expect([...map.values()]).toEqual([2, 3, 5])
})
