/** @module-tag long */
import { Keyv } from 'keyv'
import { describe, expect, it, vi } from 'vitest'
import { TsunagiSessionStore } from '../../src/adapters/express-session.ts'
import { type ConsistentStoreOptions, KeyvTsunagi } from '../../src/adapters/keyv.ts'
import type { TsunagiNode } from '../../src/index.ts'
import { twoNodes } from './two-nodes.ts'

describe('the Keyv adapter', () => {
  it('applies calls that were not awaited in the order in which they were made', async () => {
    await using scene = await twoNodes()
    for (const node of [scene.a, scene.b]) {
      const cache = new KeyvTsunagi(node)
      const calls = [cache.set('k', 1), cache.get('k'), cache.set('k', 2), cache.get('k'), cache.get('k')]
      calls.push(cache.delete('k'), cache.get('k'))
      expect(await Promise.all(calls)).toEqual([true, 1, true, 2, 2, true, undefined])
    }
  })

  it('clears a value whose write was still waiting for a read', async () => {
    await using scene = await twoNodes()
    const cache = new KeyvTsunagi(scene.b)
    await Promise.all([cache.get('k'), cache.set('k', 1), cache.clear()])
    expect(await cache.get('k')).toBeUndefined()
  })

  it.each([true, false])('keeps a value that is set after a clear (consistent: %s)', async (consistent) => {
    await using scene = await twoNodes()
    const cache = new KeyvTsunagi(scene.b, { consistent })
    await Promise.all([cache.set('a', 1), cache.clear(), cache.set('b', 2), cache.clear(), cache.set('c', 3)])
    expect(await cache.getMany(['a', 'b', 'c'])).toEqual([undefined, undefined, 3])
  })

  it('stores a value as it was at the call', async () => {
    await using scene = await twoNodes()
    const cache = new KeyvTsunagi(scene.b)
    const value = { price: 100 }
    const saved = Promise.all([cache.set('a', value), cache.setMany([{ key: 'b', value }])])
    value.price = 80
    await saved
    expect(await cache.getMany(['a', 'b'])).toEqual([{ price: 100 }, { price: 100 }])
  })

  it('lets a one-time token be read and deleted together, through Keyv', async () => {
    await using scene = await twoNodes()
    const keyv = new Keyv({ store: new KeyvTsunagi(scene.b) })
    await keyv.set('token', 'secret')
    expect(await Promise.all([keyv.get('token'), keyv.delete('token')])).toEqual(['secret', true])
  })
})

describe.each([
  ['keyv', (node: TsunagiNode, options: ConsistentStoreOptions) => new KeyvTsunagi(node, options)],
  ['express-session', (node: TsunagiNode, options: ConsistentStoreOptions) => new TsunagiSessionStore(node, options)],
])('the adapter for %s', (name, create) => {
  it.each([
    [{}, 1],
    [{ lag: 0 }, 1],
    [{ lag: 10 }, 0],
    [{ consistent: false }, 0],
    [{ lag: 10, consistent: true }, 1],
  ])('with the options %o asks the loader %i times for a read', async (options, requests) => {
    await using scene = await twoNodes()
    const adapter = create(scene.a, options)
    const catchUp = vi.spyOn(scene.a.store({ name }), 'catchUp')
    await adapter.get('key')
    expect(catchUp).toHaveBeenCalledTimes(requests)
  })
})
