import { expect, it } from 'vitest'
import { TsunagiSessionStore } from '../../../src/adapters/express-session.ts'
import { KeyvTsunagi } from '../../../src/adapters/keyv.ts'
import type { TsunagiNode } from '../../../src/index.ts'
import { startCluster } from '../../../src/testing/index.ts'

const rejection = { code: 'ERR_INVALID_OPTION', message: expect.stringContaining('{ ttl') }

it.each([200, 0, 200n, '200', 'EX', new Date(0)] as never[])(
  'rejects %o in place of options that can hold a TTL, and writes nothing',
  async (ttl) => {
    await using cluster = await startCluster(1)
    const node = cluster.nodes[0] as TsunagiNode
    const store = node.store()
    const calls = [
      () => store.get('key', () => 1, ttl),
      () => store.get('cached', () => 1, ttl),
      () => store.getMany(['key'], () => 1, ttl),
      () => store.put('key', 1, ttl),
      () => store.putMany([['key', 1]], ttl),
      () => store.putMany([['key', 1, ttl]]),
      () => store.write({ put: [['key', 1]] }, ttl),
      () => store.update('key', () => 1, ttl),
      () => store.increment('key', 1, ttl),
      () => new KeyvTsunagi(node, ttl),
      () => new TsunagiSessionStore(node, ttl),
    ]

    await store.put('cached', 0)
    for (const call of calls) await expect(async () => call(), String(call)).rejects.toMatchObject(rejection)
    expect([...store.keys()]).toEqual(['cached'])
  },
)

it("rejects a TTL for a service's state, which cannot expire", async () => {
  await using cluster = await startCluster(1)
  const node = cluster.nodes[0] as TsunagiNode
  node.store().service('cache', (state) => ({
    handleCall: (ttl) => void Reflect.apply(state.set, state, ['key', 1, ttl]),
  }))
  for (const ttl of [200, { ttl: 200 }]) await expect(node.service('cache').call(ttl)).rejects.toThrow(/cannot expire/)
})

it('rejects a number that cannot be a TTL, and deletes nothing', async () => {
  await using cluster = await startCluster(1)
  const store = (cluster.nodes[0] as TsunagiNode).store()
  const keys = ['a', 'b']
  await store.putMany(keys.map((key) => [key, 1]))

  for (const [index, key] of keys.entries())
    await expect(async () => store.delete(key, index as never)).rejects.toThrow('got a number')
  expect([await store.get('a'), await store.get('b')]).toEqual([1, 1])
})
