import { createCache } from 'cache-manager'
import type { Keyv } from 'keyv-5'
import { expect, it } from 'vitest'
import { KeyvTsunagi } from '../../src/adapters/keyv.ts'
import { Cluster } from '../support/cluster.ts'
import { describeRelease, requireReleased } from './build.ts'

const PHOTO = Buffer.from('png')

describeRelease('0.9.0', 'cache-manager without a Keyv', (released) => {
  /** Returns a cache on a released node and one on a current node, which share their store. */
  async function openCaches(cluster: Cluster) {
    const Released: typeof KeyvTsunagi = requireReleased('tsunagi/keyv', '0.9.0').KeyvTsunagi
    const cacheOn = (store: KeyvTsunagi) => createCache({ stores: [store as unknown as Keyv] })
    const old = cacheOn(new Released(await cluster.start('old', {}, released.startNode)))
    await old.set('started', true)
    return { old, current: cacheOn(new KeyvTsunagi(await cluster.join('current'))) }
  }

  it('now returns Buffers and editable hits, and accepts undefined', async () => {
    await using cluster = await Cluster.create()
    const { old, current } = await openCaches(cluster)
    await old.set('photo', PHOTO)
    await old.set('prices', [3, 1, 2])
    const run = (cache: typeof old) =>
      Promise.allSettled([
        cache.get('photo'),
        cache.get<number[]>('prices').then((prices) => prices?.sort()),
        cache.wrap('missing', () => undefined),
      ])

    const failed = { status: 'rejected', reason: expect.any(Error) }
    expect(await run(old)).toEqual([{ status: 'fulfilled', value: PHOTO.toJSON() }, failed, failed])
    expect(await run(current)).toEqual([PHOTO, [1, 2, 3], undefined].map((value) => ({ status: 'fulfilled', value })))
  })

  it('runs a program that converts its hits on both versions, whichever wrote them', async () => {
    await using cluster = await Cluster.create()
    const caches = Object.values(await openCaches(cluster))

    for (const [key, writer] of caches.entries()) {
      await writer.set(`user ${key}`, { photo: PHOTO, born: new Date(0), scores: [3, 1] })
      for (const reader of caches) {
        const user = (await reader.get(`user ${key}`)) as { photo: Buffer; born: string; scores: number[] }
        expect(Buffer.from(user.photo)).toEqual(PHOTO)
        expect(user.born).toBe('1970-01-01T00:00:00.000Z')
        expect([...user.scores].sort()).toEqual([1, 3])
      }
    }
  })
})
