import { expect, it } from 'vitest'
import { MemoryCache } from '../../../src/adapters/next/memory-cache.ts'

const TWENTY_MIB = new Uint8Array(20 * 2 ** 20)
const page = () => ({ segments: new Map([['/', TWENTY_MIB]]) })
const keysIn = (cache) => ['a', 'b', 'c'].filter((key) => cache.get(key) !== undefined)

it('evicts the least recently used entry above 50 MiB', () => {
  const cache = new MemoryCache()
  cache.set('a', page())
  cache.set('b', page())
  cache.get('a')
  cache.set('c', page())
  expect(keysIn(cache)).toEqual(['a', 'c'])
})

it('counts a replaced entry only once', () => {
  const cache = new MemoryCache()
  for (const key of 'abbb') cache.set(key, page())
  expect(keysIn(cache)).toEqual(['a', 'b'])
})
