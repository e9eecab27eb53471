/** @module-tag slow */
import { createCache } from 'cache-manager'
import { Keyv } from 'keyv'
import { Keyv as Keyv5 } from 'keyv-5'
import { describe, expect, it } from 'vitest'
import { KeyvTsunagi } from '../../src/adapters/keyv.ts'
import { deferred } from '../../src/base/wait.ts'
import type { TsunagiNode } from '../../src/index.ts'
import { Cluster } from '../support/cluster.ts'

const versions = [
  { version: 5, create: (options: object) => new Keyv5(options) as unknown as Keyv },
  { version: 6, create: (options: object) => new Keyv(options) },
] as const

/** Resolves when a node no longer has a value. */
async function gone(node: TsunagiNode, namespace: string, key: string): Promise<void> {
  const values = node.store({ name: 'keyv' }).namespace(namespace)
  for await (const _change of values.watch()) if ((await values.getEntry(key)) === undefined) return
}

describe.each(versions)('Keyv $version', ({ version, create }) => {
  async function open(options = {}) {
    const cluster = await Cluster.create()
    const a = await cluster.start('a')
    const b = await cluster.start('b', { connectTo: [a.name] })
    await b.ready()
    const errors: unknown[] = []
    const on = (node: TsunagiNode) => {
      const keyv = create({ store: new KeyvTsunagi(node), namespace: 'users', ...options })
      keyv.on('error', (error: unknown) => errors.push(error))
      return keyv
    }
    return { a, b, on, errors, [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose]() }
  }

  it('reads a value on every node after one node writes it', async () => {
    await using scene = await open()
    const [here, there] = [scene.on(scene.a), scene.on(scene.b)]
    const user = { name: 'Ada', born: new Date(0), photo: Buffer.from('text') }
    expect(await here.set('ada', user)).toBe(true)
    expect(await there.get('ada')).toEqual({ ...user, born: '1970-01-01T00:00:00.000Z' })
    expect([await there.has('ada'), await there.has('bob')]).toEqual([true, false])
    expect(await there.getMany(['bob', 'ada'])).toEqual([undefined, expect.objectContaining({ name: 'Ada' })])
    expect(await there.delete('ada')).toBe(true)
    expect(await there.delete('ada')).toBe(false)
    expect(scene.errors).toEqual([])
  })

  it('removes an expired value from every node', async () => {
    await using scene = await open()
    const [here, there] = [scene.on(scene.a), scene.on(scene.b)]
    await here.setMany([
      { key: 'short', value: 1, ttl: 50 },
      { key: 'long', value: 2, ttl: 60_000 },
      { key: 'forever', value: 3 },
    ])
    await gone(scene.b, 'users', version === 5 ? 'users:short' : 'short')
    expect(await there.getMany(['short', 'long', 'forever'])).toEqual([undefined, 2, 3])
  })

  it('iterates over, deletes and clears only its own namespace', async () => {
    await using scene = await open()
    const users = scene.on(scene.a)
    const others = create({ store: new KeyvTsunagi(scene.b), namespace: 'others' })
    await Promise.all([...['1', '2', '3'].map((key) => users.set(key, `user ${key}`)), others.set('1', 'other')])
    const found: unknown[] = []
    for await (const entry of users.iterator()) found.push(entry)
    expect(found.sort()).toEqual([
      ['1', 'user 1'],
      ['2', 'user 2'],
      ['3', 'user 3'],
    ])
    expect(await users.delete(['1', 'none'])).toEqual(version === 5 ? true : [true, false])
    expect(await users.delete(['none'])).toEqual(version === 5 ? false : [false])
    await users.clear()
    expect(await users.getMany(['1', '2', '3'])).toEqual([undefined, undefined, undefined])
    expect(await others.get('1')).toBe('other')
  })

  it('gives each reader its own object when serialization is off', async () => {
    await using scene = await open({ serialization: false, serialize: undefined, deserialize: undefined })
    const [here, there] = [scene.on(scene.a), scene.on(scene.b)]
    await here.set('ada', { id: 1, born: new Date(0), 'a key': undefined })
    const read = await there.get('ada')
    expect(read).toEqual({ id: 1, born: '1970-01-01T00:00:00.000Z' })
    read.id = 2
    expect(await there.get('ada')).toMatchObject({ id: 1 })
  })

  it('accepts long keys and keys with lone surrogates, as Redis does', async () => {
    await using scene = await open()
    const [here, there] = [scene.on(scene.a), scene.on(scene.b)]
    const long = 'x'.repeat(5000)
    const keys = ['4711', 'See you 🎉'.slice(0, 9), `${long}1`, `${long}2`, 'a\0b']
    for (const [i, key] of keys.entries()) expect(await here.set(key, i)).toBe(true)
    expect(await there.getMany(keys)).toEqual(keys.map((_, i) => i))
    expect(await there.delete(keys[2] as string)).toBe(true)
    expect(await here.getMany(keys)).toEqual([0, 1, undefined, 3, 4])
    expect(scene.errors).toEqual([])
  })

  it('emits an error and finds nothing when the store is closed', async () => {
    await using scene = await open()
    const users = scene.on(scene.a)
    await users.set('ada', 1)
    await scene.a.store({ name: 'keyv' }).close()
    expect(await users.get('ada')).toBeUndefined()
    expect(await users.getMany(['ada'])).toEqual([undefined])
    expect(await users.set('ada', 2)).toBe(false)
    expect(await users.delete('ada')).toBe(false)
    await users.clear()
    expect(scene.errors).toMatchObject(new Array(5).fill({ code: 'ERR_CLOSED' }))
  })
})

describe.each(versions)('instances of Keyv $version that share an adapter', ({ create }) => {
  const REFUSED = 'Give each its own adapter'

  it.each(['users', undefined])('cannot add a namespace beside %s, which keeps its keys', async (namespace) => {
    await using cluster = await Cluster.create()
    const store = new KeyvTsunagi(await cluster.start('a'))
    const users = create({ store, namespace })
    await users.set('2001:db8::1', 'Ada')
    expect(() => create({ store, namespace: 'orders' })).toThrow(REFUSED)
    expect(await users.get('2001:db8::1')).toBe('Ada')
  })

  it('can have the same namespace, which then cannot change', async () => {
    await using cluster = await Cluster.create()
    const store = new KeyvTsunagi(await cluster.start('a'))
    const first = create({ store })
    first.namespace = 'users'
    await first.set('2001:db8::1', 'Ada')
    const second = create({ store, namespace: 'users', ttl: 60_000 })
    await second.set('2', 'Grace')
    expect([await second.get('2001:db8::1'), await first.get('2')]).toEqual(['Ada', 'Grace'])

    await second.clear()
    expect(await first.getMany(['2001:db8::1', '2'])).toEqual([undefined, undefined])
    expect(() => Object.assign(second, { namespace: 'orders' })).toThrow(REFUSED)
  })
})

it('lets Keyv 5 throw errors if throwOnErrors is set', async () => {
  await using cluster = await Cluster.create()
  const a = await cluster.start('a')
  const errors: unknown[] = []
  const on = (throwOnErrors: boolean) => {
    const keyv = new Keyv5({ store: new KeyvTsunagi(a), throwOnErrors })
    keyv.on('error', (error: unknown) => errors.push(error))
    return keyv
  }
  const [strict, lenient] = [on(true), on(false)]
  await strict.set('ada', 1)
  await a.store({ name: 'keyv' }).close()
  const closed = { code: 'ERR_CLOSED' }
  await expect(strict.get('ada')).rejects.toMatchObject(closed)
  await expect(strict.set('ada', 2)).rejects.toMatchObject(closed)
  await expect(strict.delete('ada')).rejects.toMatchObject(closed)
  expect([await lenient.get('ada'), await lenient.set('ada', 2), await lenient.delete('ada')]).toEqual([
    undefined,
    false,
    false,
  ])
  expect(errors).toMatchObject(new Array(6).fill(closed))
})

it('delays the first read until initial discovery has completed', async () => {
  await using cluster = await Cluster.create()
  const a = await cluster.start('a')
  await new Keyv({ store: new KeyvTsunagi(a) }).set('k', 1)
  const answer = deferred<string[]>()
  const b = await cluster.start('b', { topologies: { app: { strategy: () => answer.promise } } })
  const read = new Keyv({ store: new KeyvTsunagi(b) }).get('k')
  answer.resolve([a.name])
  expect(await read).toBe(1)
})

it('writes again as soon as there is a loader', async () => {
  await using cluster = await Cluster.create()
  const [a, b] = [await cluster.start('a'), await cluster.start('b')]
  await a.connect(b.name)
  const options = { loader: b.name, consistent: false }
  const errors: unknown[] = []
  const keyv = new Keyv({ store: new KeyvTsunagi(a, options) })
  keyv.on('error', (error: unknown) => errors.push(error))
  const other = new KeyvTsunagi(b, options)
  expect(await keyv.set('k', 1)).toBe(true)
  await b.close()
  expect(await keyv.set('k', 2)).toBe(false)
  expect(errors).toMatchObject([{ code: 'ERR_NO_LOADER' }])
  expect(await keyv.get('k')).toBe(1)
  new KeyvTsunagi(await cluster.start('b'), options)
  await a.store({ name: 'keyv' }).ready()
  expect(await keyv.set('k', 3)).toBe(true)
  expect(other.namespace).toBeUndefined()
})

it('works under cache-manager, which computes a missing value', async () => {
  await using cluster = await Cluster.create()
  const a = await cluster.start('a')
  const b = await cluster.start('b', { connectTo: [a.name] })
  const [here, there] = [a, b].map((node) => createCache({ stores: [new Keyv5({ store: new KeyvTsunagi(node) })] }))
  const rates = async () => ({ eur: 1 })
  expect(await here?.wrap('rates', rates, 60_000)).toEqual({ eur: 1 })
  expect(await there?.wrap('rates', () => expect.unreachable(), 60_000)).toEqual({ eur: 1 })
  expect(await there?.ttl('rates')).toBeGreaterThan(Date.now())
  await there?.mset([
    { key: 'x', value: 1 },
    { key: 'y', value: 2 },
  ])
  expect(await here?.mget(['x', 'y'])).toEqual([1, 2])
  await here?.clear()
  expect(await there?.get('x')).toBeUndefined()
})

it('works under cache-manager without a Keyv, and with a lifetime from the environment', async () => {
  await using cluster = await Cluster.create()
  const store = new KeyvTsunagi(await cluster.start('a'))
  const errors: unknown[] = []
  for (const it of [store as unknown as Keyv5, new Keyv5({ store })]) {
    it.on('error', (error: unknown) => errors.push(error))
    const cache = createCache({ stores: [it], ttl: '60000' as never })
    let computed = 0
    for (let read = 0; read < 3; read++) expect(await cache.wrap('rates', async () => ++computed)).toBe(1)
    await cache.set('short', 1, 60_000)
    expect(await cache.get('short')).toBe(1)
    expect(await cache.ttl('short')).toBeGreaterThan(Date.now())
    await cache.clear()
  }
  expect(errors).toEqual([])
  await expect(store.set('rates', 1, '1h' as never)).rejects.toThrow('ttl: expected milliseconds, got "1h"')
})

describe('under cache-manager without a Keyv', () => {
  const photo = Buffer.from('png')

  it.for([
    ['a Buffer', photo],
    ['nested Buffers', { photos: [photo, Buffer.alloc(0)] }],
    ['a date', { at: new Date(0) }],
    ['null', null],
    ['undefined', undefined],
    [
      'an object that only resembles a Buffer',
      [
        { type: 'Buffer', data: [256] },
        { ...photo.toJSON(), name: 'a' },
      ],
    ],
    ['a __proto__ key', JSON.parse('{ "__proto__": { "isAdmin": true } }')],
  ] as const)('returns %s as a serializing Keyv does', async ([, value]) => {
    await using cluster = await Cluster.create()
    const adapter = new KeyvTsunagi(await cluster.start('a')) as unknown as Keyv5
    const [ours, original] = await Promise.all(
      [adapter, new Keyv5()].map(async (store) => {
        const cache = createCache({ stores: [store] })
        await cache.set('set', 'outdated')
        await cache.set('set', value)
        await cache.mset([{ key: 'mset', value }])
        await cache.wrap('wrap', () => value)
        return [await cache.get('set'), await cache.mget(['mset']), await cache.wrap('wrap', () => 'missed')]
      }),
    )
    expect(ours).toStrictEqual(original)
  })

  it('gives each hit its own copy', async () => {
    await using cluster = await Cluster.create()
    const store = new KeyvTsunagi(await cluster.start('a'))
    const cache = createCache({ stores: [store as unknown as Keyv5] })
    await cache.set('cart', { prices: [3, 1, 2] })

    const hits = [await cache.get('cart'), await cache.wrap('cart', () => null), ...(await cache.mget(['cart']))]
    for await (const [, value] of store.iterator()) hits.push(value)
    expect(hits.map((hit) => (hit as { prices: number[] }).prices.pop())).toEqual([2, 2, 2, 2])
    expect(await cache.get('cart')).toEqual({ prices: [3, 1, 2] })
  })
})

it('answers has() through the getMany() of a subclass', async () => {
  class Prefixed extends KeyvTsunagi {
    override getMany(keys: readonly string[]) {
      return super.getMany(keys.map((key) => `app:${key}`))
    }
  }
  await using cluster = await Cluster.create()
  const adapter = new Prefixed(await cluster.start('a'))
  await adapter.set('app:k', 'value')
  expect(await adapter.hasMany(['k', 'app:k'])).toEqual([true, false])
})

it('caches a value for 40 years under cache-manager', async () => {
  await using cluster = await Cluster.create()
  const cache = createCache({ stores: [new KeyvTsunagi(await cluster.start('a'))] })
  const ttl = 40 * 365 * 86_400_000
  await cache.set('k', 'kept', ttl)
  expect(await cache.get('k')).toBe('kept')
  expect(Math.abs((await cache.ttl('k')) - Date.now() - ttl)).toBeLessThan(60_000)
})
