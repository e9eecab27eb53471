/** @module-tag long */
import { describe, expect, it } from 'vitest'
import { atom, tuple } from '../../../src/index.ts'
import { noChange } from '../../../src/store/index.ts'
import { describeEveryEngine, openDefaultStores } from '../every-engine.ts'

const nested = (depth: number) => Array.from({ length: depth }).reduce((inner) => [inner], ['core'])

/** Each value comes with an edit of its innermost part. */
const VALUES = [
  ['an object', () => ({ address: { city: 'London' }, role: atom('admin') }), (it) => delete it.address.city],
  ['a list of rows', () => [{ tags: ['a'] }], (it) => it[0].tags.push('b')],
  ['a tuple', () => tuple(atom('ok'), { n: 1 }), (it) => it[1].n++],
  ['a date', () => ({ at: new Date(0) }), (it) => it.at.setTime(1)],
  ['a set', () => ({ ids: new Set(['a']) }), (it) => it.ids.add('b')],
  ['bytes', () => ({ bytes: new Uint8Array(5000) }), (it) => it.bytes.fill(1)],
  ['a key named __proto__', () => JSON.parse('{"__proto__":{"n":1}}'), (it) => Object.values(it)[0].n++],
  ['a deep list', () => nested(100), (it) => it.flat(99)[0].push('more')],
] as const

async function first(iterable) {
  for await (const item of iterable) return item
}

const READS = {
  get: (store) => store.get('k'),
  getMany: async (store) => (await store.getMany(['k', 'k']))[0],
  getEntry: async (store) => (await store.getEntry('k')).value,
  scan: async (store) => (await first(store.scan()))[1].value,
  watch: async (store) => (await first(store.watch('k'))).value,
  update: async (store) => (await store.update('k', (it) => it)).value,
  noChange: async (store) => (await store.update('k', () => noChange)).value,
}

describeEveryEngine('a value that was read', (open) => {
  it('can be edited without changing the store, and then written back', async () => {
    await using scene = await open()
    for (const [title, make, edit] of VALUES) {
      const edited = make()
      edit(edited)
      for (const store of [scene.stores[0], scene.stores[2].namespace('inner')]) {
        await store.put('k', make())
        for (const [method, read] of Object.entries(READS)) {
          const value = await read(store)
          expect(value, `${method} of ${title}`).toStrictEqual(make())
          edit(value)
          expect([value, await store.get('k')], `${method} of ${title}`).toStrictEqual([edited, make()])
        }

        await store.update('k', (value) => {
          edit(value)
          return value
        })
        expect(await store.get('k'), title).toStrictEqual(edited)
      }
    }
  })
})

describe('each reader gets its own copy', () => {
  it('from synchronous reads, and from a shared computation', async () => {
    await using scene = await openDefaultStores()
    const [store] = scene.stores
    const computed = await Promise.all([1, 2].map(() => store.get('k', () => ({ list: [] }))))
    const all = [...computed, store.peek('k'), store.entry('k').value, [...store.entries()][0][1].value]
    for (const [i, value] of all.entries()) value.list.push(i)
    expect([...all, store.peek('k')].map(({ list }) => list)).toEqual([[0], [1], [2], [3], [4], []])
  })

  it('in a listener, for as long as it keeps the event', async () => {
    await using scene = await openDefaultStores()
    const [store] = scene.stores
    const seen: unknown[] = []
    for (const name of ['a', 'b']) {
      store.on('change', ({ entry }) => {
        entry.value.push(name)
        seen.push(entry.value)
      })
    }
    await store.put('k', [])
    expect([...seen, store.peek('k')]).toEqual([['a'], ['b'], []])
  })

  it('in a burst of updates, where an edit counts only if it is returned', async () => {
    await using scene = await openDefaultStores()
    const [store] = scene.stores
    const update = (item, finish) =>
      store.update('k', (list = []) => {
        list.push(item)
        return finish(list)
      })
    const keep = (list) => list
    const editLater = (list) => {
      queueMicrotask(() => list.push('too late'))
      return list
    }
    const results = await Promise.allSettled([
      update('a', keep),
      update('skipped', () => noChange),
      update('b', editLater),
      update('failed', () => Promise.reject(new Error('no'))),
      update('c', editLater),
    ])
    const values = results.map((it) => it.value?.value.join())
    expect([...values, store.peek('k').join()]).toEqual(['a', 'a', 'a,b', undefined, 'a,b,c', 'a,b,c'])
  })
})
