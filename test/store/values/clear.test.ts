/** @module-tag slow */
import { expect, it } from 'vitest'
import { describeEveryEngine } from '../every-engine.ts'

describeEveryEngine('clear', (open) => {
  it('never lets a counter that is incremented meanwhile keep its old count', async () => {
    await using scene = await open()
    for (const store of scene.stores) {
      for (const other of scene.stores) {
        await store.put('n', 41)
        await Promise.all([store.clear(), other.increment('n')])
        expect([undefined, 1]).toContain(await store.get('n', { consistent: true }))
      }
    }
  })

  it("applies this node's later writes after the deletion of their keys", async () => {
    await using scene = await open()
    const writes = {
      update: (values) => values.update('k', (n = 0) => n + 1),
      increment: (values) => values.increment('k'),
      keep: (values) => values.put('k', 1, { ttl: 'keep' }),
      keepMany: (values) => values.putMany([['k', 1]], { ttl: 'keep' }),
      absent: (values) => values.put('k', 1, { expected: 'absent' }),
    }
    for (const store of scene.stores) {
      for (const [name, write] of Object.entries(writes)) {
        const values = store.namespace(name)
        await values.put('k', 41, { ttl: 60_000 })
        const [count] = await Promise.all([values.clear(), write(values)])
        expect([count, await values.getEntry('k')], name).toMatchObject([1, { value: 1, expiresAt: undefined }])
      }
    }
  })

  it('keeps the values that this node puts after the call, in any batch, unless the put fails', async () => {
    await using scene = await open()
    for (const store of scene.stores) {
      await store.putMany(Array.from({ length: 2001 }, (_, i) => [`k${i}`, 'old']))
      await Promise.all([
        store.clear(),
        store.put('k0', 'new'),
        store.putMany([['k2000', 'new']]),
        expect(store.put('k1', 'new', { expected: 'absent', signal: AbortSignal.abort() })).rejects.toThrow(),
      ])
      expect(await store.getMany(['k0', 'k1', 'k2000'])).toEqual(['new', undefined, 'new'])
      expect(await store.clear()).toBe(2)
    }
  })
})
