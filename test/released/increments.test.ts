import { expect, it } from 'vitest'
import { Cluster } from '../support/cluster.ts'
import { describeReleased } from './build.ts'

describeReleased('increments in a store with a default TTL', (released) => {
  it.each(['old', 'new'])('give the TTL only to new keys when the loader is the %s node', async (loader) => {
    await using cluster = await Cluster.create()
    const options = { ttl: 600_000, loader: `${loader}@127.0.0.1` }
    const old = (await cluster.start('old', {}, released.startNode)).store(options)
    const store = (await cluster.start('new', { connectTo: 'old@127.0.0.1' })).store(options)
    await Promise.all([old, store].map((it) => it.ready({ nodes: 1 })))

    await old.put('permanent', 1, { ttl: Number.POSITIVE_INFINITY })
    expect(await store.increment('permanent', 1, { withExpiry: true })).toEqual({ value: 2, expiresAt: undefined })
    expect(await store.increment('n', 1, { withExpiry: true })).toEqual({ value: 1, expiresAt: expect.any(Number) })

    const sums = await Promise.all([old, store, old, store].map((it) => it.increment('n')))
    expect(sums.sort()).toEqual([2, 3, 4, 5])
    expect(cluster.log.filter(({ level }) => level === 'warn' || level === 'error')).toEqual([])
  })
})
