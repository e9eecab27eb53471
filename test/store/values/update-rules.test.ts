/** @module-tag slow */
import { setTimeout as sleep } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { deleteKey } from '../../../src/store/index.ts'
import { Random } from '../../support/random.ts'
import { seed } from '../../support/seed.ts'
import { describeEveryEngine } from '../every-engine.ts'

const HOUR_MS = 3_600_000
const CONSISTENT = { consistent: true }
const plusOne = (n = 0) => n + 1

describeEveryEngine('update', (open) => {
  it('keeps the expiry unless it gets a ttl, also in a burst and for an ephemeral key', async () => {
    await using scene = await open()
    for (const store of [scene.stores[0], scene.stores[2].namespace('inner')]) {
      const lifetime = async (key) => {
        const { staleAt, expiresAt } = await store.getEntry(key)
        return [staleAt, expiresAt]
      }
      await store.put('code', 0, { ttl: HOUR_MS, stale: 5000 })
      await store.put('seat', 0, { ttl: HOUR_MS, ephemeral: true })
      const before = [await lifetime('code'), await lifetime('seat')]
      await Promise.all(['code', 'code', 'code', 'seat', 'new'].map((key) => store.update(key, plusOne)))
      expect([await lifetime('code'), await lifetime('seat')]).toEqual(before)
      expect(await lifetime('new')).toEqual([undefined, undefined])

      expect((await store.update('code', plusOne, { ttl: 2 * HOUR_MS })).expiresAt).toBeGreaterThan(before[0][1])
      expect(await store.update('code', plusOne, { ttl: Infinity })).toMatchObject({ value: 5, expiresAt: undefined })
    }
  })

  it("is renewed by the store's default ttl", async () => {
    await using scene = await open({ ttl: HOUR_MS })
    const [store] = scene.stores
    await store.put('k', 0, { ttl: 60_000 })
    expect((await store.update('k', plusOne)).expiresAt).toBeGreaterThan(Date.now() + HOUR_MS / 2)
  })

  it('refuses undefined, and writes nothing', async () => {
    await using scene = await open()
    const store = scene.stores[2]
    await store.put('cart', ['tea'])
    for (const key of ['cart', 'missing']) {
      for (const change of [() => {}, async () => {}]) {
        await expect(store.update(key, change)).rejects.toThrow(/returned undefined.*noChange or deleteKey/)
      }
    }
    expect([await store.get('cart'), await store.getEntry('missing')]).toEqual([['tea'], undefined])
  })

  it('times out without writing if its function hangs or keeps losing', async () => {
    await using scene = await open()
    const [store, rival] = scene.stores
    const gate = deferred()
    const hangs = store.update('k', () => gate.promise, { timeout: 100 })
    const next = store.update('k', plusOne)
    await expect(hangs).rejects.toMatchObject({
      code: 'ERR_UPDATE_TIMEOUT',
      message: expect.stringContaining('finish'),
    })
    gate.resolve('too late')
    expect(await next).toMatchObject({ value: 1 })

    // The deadline can also find an attempt in flight, whose outcome is unknown.
    const lose = () => rival.put('k', 'rival').then(() => sleep(10, 'lost'))
    await expect(store.update('k', lose, { timeout: 500 })).rejects.toMatchObject({
      code: expect.stringMatching(/TIMEOUT$/),
    })
    expect(await store.get('k', CONSISTENT)).toBe('rival')
  })

  it('refuses a write to its key from its own function, but not from other code', async () => {
    await using scene = await open()
    const [store] = scene.stores
    const writes = [() => store.put('k', 5), () => store.deleteMany(['other', 'k']), () => store.increment('k')]
    for (const write of writes) {
      const nested = store.update('k', async () => {
        await store.update('inner', async () => sleep(1).then(write))
        return 1
      })
      await expect(nested).rejects.toMatchObject({ code: 'ERR_UNSUPPORTED' })
    }

    const update = store.update('k', async () => sleep(5).then(() => store.put('other', 1).then(() => 1)))
    await Promise.all([update, store.put('k', 2)])
    expect(await store.getMany(['k', 'other'])).toEqual([2, 1])
  })

  it('holds back a write to its key, with its value and its time limit, and consistent reads wait for that', async () => {
    await using scene = await open()
    for (const store of [scene.stores[0], scene.stores[2]]) {
      const gate = deferred()
      const value = { n: 1 }
      const pending = [store.update('k', () => gate.promise), store.put('k', value)]
      value.n = 2
      const reads = [store.get('k', CONSISTENT), store.catchUp().then(() => store.get('k'))]

      await store.put('other', 1)
      await expect(store.put('k', 'late', { timeout: 1 })).rejects.toThrow('was not sent')
      await expect(store.delete('k', { signal: AbortSignal.timeout(1) })).rejects.toMatchObject({
        name: 'TimeoutError',
      })
      await expect(store.put('k', () => {})).rejects.toMatchObject({ code: 'ERR_ENCODE' })
      gate.resolve('updated')
      await Promise.all(pending)
      expect([...(await Promise.all(reads)), await store.get('k')]).toEqual([{ n: 1 }, { n: 1 }, { n: 1 }])
    }
  })

  it('precedes a later clear', async () => {
    await using scene = await open()
    const store = scene.stores[2].namespace('carts')
    await store.putMany(['a', 'b'].map((key) => [key, 1]))
    const results = await Promise.all([
      store.update('a', (n) => sleep(100, n + 1)),
      store.update('c', plusOne),
      store.clear(),
    ])
    expect([results[0].value, results[2], await store.count()]).toEqual([2, 3, 0])
  })

  it('and all other operations that are not awaited act like a Map', async () => {
    await using scene = await open()
    const random = new Random(seed)
    const set = (map, key, value) => map.set(key, value).get(key)
    const add = (map, key) => set(map, key, plusOne(map.get(key)))
    const none = () => {}
    /** Each runs on the store and on the model, and both must give the same result. */
    const operations = [
      (store, map, key, n) => [store.put(key, n).then(none), void map.set(key, n)],
      (store, map, key, n) => [store.put(key, n, { ttl: 'keep' }).then(none), void map.set(key, n)],
      ...[undefined, 'keep'].map((ttl) => (store, map, _key, n) => [
        store
          .putMany(
            [
              ['a', n],
              ['b', n],
            ],
            { ttl },
          )
          .then(none),
        void map.set('a', n).set('b', n),
      ]),
      (store, map, key) => [store.delete(key), map.delete(key)],
      (store, map, key) => [store.increment(key), add(map, key)],
      (store, map, key) => [store.update(key, plusOne).then((it) => it.value), add(map, key)],
      (store, map, key) => [store.update(key, (n) => sleep(30, plusOne(n))).then((it) => it.value), add(map, key)],
      (store, map, key) => [store.update(key, () => deleteKey).then(none), void map.delete(key)],
      (store, map, key) => [store.take(key), [map.get(key), map.delete(key)][0]],
      (store, map, key) => [store.expire(key, HOUR_MS), map.has(key)],
    ]

    for (const [i, node] of scene.stores.entries()) {
      const [store, map] = [node.namespace(`node ${i}`), new Map()]
      for (let round = 0; round < 10; round++) {
        const calls = Array.from({ length: 8 }, (_, n) =>
          random.pick(operations)(store, map, random.pick(['a', 'b']), n * 100),
        )
        expect(await Promise.all(calls.map(([actual]) => actual))).toEqual(calls.map(([, expected]) => expected))
        expect(await store.getMany(['a', 'b'])).toEqual([map.get('a'), map.get('b')])
      }
    }
  })
})
