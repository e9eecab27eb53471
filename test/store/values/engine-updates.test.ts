/** @module-tag slow */
// Increments that the engine applies.
import { expect, it, vi } from 'vitest'
import { storeInternals } from '../../../src/store/store-impl.ts'
import { describeEveryEngine } from '../every-engine.ts'

describeEveryEngine('updates', (open) => {
  it('an increment with a default TTL applies in order with the writes around it', async () => {
    await using nodes = await open({ ttl: 600_000 })
    for (const store of nodes.stores) {
      await store.put('n', 2)
      expect(await Promise.all([store.increment('n'), store.delete('n')])).toEqual([3, true])
      expect(await store.get('n')).toBeUndefined()

      const burst = [store.increment('n'), store.increment('n', 5), store.increment('n', -2)]
      expect(await Promise.all([...burst, store.deleteMany(['n']), store.increment('n')])).toEqual([1, 6, 4, 1, 1])

      const put = store.put('n', 7, { ttl: Number.POSITIVE_INFINITY })
      expect(await store.increment('n', 1, { withExpiry: true })).toEqual({ value: 8, expiresAt: undefined })
      await put
    }
  })

  it('increments that fall back to compare-and-set still precede a later write', async () => {
    await using nodes = await open()
    const store = nodes.stores[2]
    await store.put('n', 0, { ephemeral: true })
    const sums = [store.increment('n'), store.increment('n'), store.increment('n')]
    await expect(store.put('n', 9, { expected: 'absent' })).rejects.toMatchObject({ code: 'ERR_VERSION' })
    expect((await Promise.all(sums)).sort()).toEqual([1, 2, 3])
  })

  it('contended increments with a default TTL make one change each, without compare-and-set', async () => {
    await using nodes = await open({ ttl: 600_000 })
    const submits = nodes.stores.map((store) => vi.spyOn(storeInternals(store).core.engine, 'submit'))
    const changes: unknown[] = []
    nodes.stores[1].on('change', ({ key, entry }) => changes.push(`${key}=${entry?.value}`))

    expect((await Promise.all(nodes.stores.map((store) => store.increment('n')))).sort()).toEqual([1, 2, 3])
    await expect.poll(() => changes).toEqual(['n=1', 'n=2', 'n=3'])
    for (const submit of submits) expect(submit).not.toHaveBeenCalled()
  })
})
