import { expect, it } from 'vitest'
import { startCluster } from '../../../src/testing/cluster.ts'

it('a store refuses any other object in place of options, but accepts an instance that has options', async () => {
  await using cluster = await startCluster(1)
  const store = cluster.nodes[0].store()
  await store.put('order', 1)

  const matcher = new (class Matcher {})()
  for (const given of [/^cache:/, new Set(['a']), new Map([['ttl', 5]]), [], Promise.resolve({}), matcher]) {
    await expect(async () => store.clear(given)).rejects.toThrow('expected an object such as')
    await expect(async () => store.put('order', 2, given)).rejects.toThrow('expected an object such as')
  }
  expect(await store.get('order')).toBe(1)

  await store.put('order', 3, Object.assign(matcher, { ttl: 60_000 }))
  expect(await store.getEntry('order')).toMatchObject({ value: 3, expiresAt: expect.any(Number) })
})
