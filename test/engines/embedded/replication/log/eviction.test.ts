/** @module-tag slow */
import { describe, expect, it } from 'vitest'
import { Stage } from '../../stage.ts'
import { listKeys, Scene } from '../scene.ts'

const WAIT = { timeout: 10_000 }
const names = ['a', 'b', 'c']
const NO_LIMIT = { maxEntries: Number.POSITIVE_INFINITY, maxBytes: Number.POSITIVE_INFINITY, isExempt: () => false }

describe.each([
  ['with members', { members: names }],
  ['without members', { others: names }],
])('a store with limits, %s', (_name, nodes) => {
  it('evicts the least recently used keys across all nodes', () => {
    const scene = new Scene({ ...nodes, cache: { ...NO_LIMIT, maxEntries: 3 } })
    const keys = () => listKeys(scene.loader()).sort()
    for (const key of ['k1', 'k2', 'k3']) {
      scene.put('a', key)
      scene.run(1000)
    }
    const [reader] = scene.others(scene.loader())
    expect(reader?.replica.read('k1')).toBeDefined()
    scene.run(2000)
    scene.put('b', 'k4')
    scene.run(5000)
    expect(keys()).toEqual(['k1', 'k3', 'k4'])
    scene.put('b', 'k3', 'written again')
    scene.run(1000)
    scene.put('c', 'k5')
    scene.run(5000)
    expect(keys()).toEqual(['k3', 'k4', 'k5'])
    scene.expectEqual()
  })

  it('stays within its limits when another node becomes the loader', () => {
    const scene = new Scene({ ...nodes, cache: { ...NO_LIMIT, maxBytes: 1000 } })
    for (let i = 0; i < 30; i++) scene.put('a', `k${i}`, 'x'.repeat(98))
    scene.run(5000)
    const before = scene.loader()
    expect(before.replica.table.bytes).toBeLessThanOrEqual(1000)
    scene.simulation.kill(before)
    scene.run(20_000)
    const [writer] = scene.all
    for (let i = 0; i < 30; i++) scene.put(writer?.name as string, `l${i}`, 'x'.repeat(98))
    scene.run(5000)
    expect(scene.loader().replica.table.size).toBe(9)
    expect(scene.loader().replica.table.bytes).toBeLessThanOrEqual(1000)
  })
})

describe('a single-node store with limits', () => {
  it('counts evictions separately from expiries, and keeps locks and namespaces within the same limit', async () => {
    await using stage = new Stage()
    const store = (await stage.node('a')).store({ maxEntries: 2 })
    await store.ready()
    const gone: unknown[] = []
    store.on('change', ({ key, cause, evicted }) => {
      if (cause === 'expire') gone.push([key, evicted])
    })
    await store.put('a', 1)
    await store.put('b', 1)
    expect(store.peek('a')).toBe(1)
    await store.lock('invoice', () => store.put('c', 1))
    expect([...store.keys()]).toEqual(['a', 'c'])
    await store.namespace('other').put('d', 1)
    // An eviction is a separate entry, which follows the write.
    await expect.poll(() => [...store.keys()], WAIT).toEqual(['c'])
    expect(gone).toEqual([
      ['b', true],
      ['a', true],
    ])
    expect(store.stats.evicted).toBe(2)
  })

  it('keeps the last values of a batch that exceeds the limit', async () => {
    await using stage = new Stage()
    const store = (await stage.node('a')).store({ maxEntries: 100 })
    await store.putMany(Array.from({ length: 2500 }, (_, i) => [`k${i}`, i]))
    await store.put('last', 1)
    await expect.poll(() => [...store.keys()].slice(0, 2), WAIT).toEqual(['k2401', 'k2402'])
    expect(store.status).toMatchObject({ size: 100 })
  })

  it('refuses a value that is larger than the cache, and computes the next one', async () => {
    await using stage = new Stage()
    const store = (await stage.node('a')).store({ maxBytes: 1000 })
    const large = 'x'.repeat(1000)
    const refused = { code: 'ERR_LIMIT', message: expect.stringContaining('more than maxBytes (1000)') }
    await expect(store.put('k', large)).rejects.toMatchObject(refused)
    await expect(store.get('k', () => large)).rejects.toMatchObject(refused)
    expect(await store.get('k', () => 'small')).toBe('small')
    expect(store.status.bytes).toBeLessThan(20)
  })
})
