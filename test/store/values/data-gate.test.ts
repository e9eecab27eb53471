/** @module-tag long */
import { describe, expect, it } from 'vitest'
import { silentLogger } from '../../../src/base/logger.ts'
import { atom, tuple } from '../../../src/index.ts'
import { IMPORT_MARKER_KEY } from '../../../src/store/engine/service-keys.ts'
import { storeInternals } from '../../../src/store/store-impl.ts'
import { startCluster } from '../../../src/testing/cluster.ts'
import { describeEveryEngine } from '../every-engine.ts'

const SYNCHRONOUS_READS = [
  (store) => store.peek('k'),
  (store) => store.has('k'),
  (store) => store.entry('k'),
  (store) => store.keys().next().value,
  (store) => store.entries().next().value,
]

describe('a store that does not have its data yet', () => {
  it('reports no miss, and finds the key once it has', async () => {
    const options = { members: ['node1@127.0.0.1'], heartbeat: 100, lease: 1000 }
    await using cluster = await startCluster(1, { logger: silentLogger })
    const [member] = cluster.nodes
    await member.store(options).put('k', 1)
    cluster.partition([member])
    const node = await cluster.add()
    const store = node.store(options)

    for (const values of [store, store.namespace('inner')]) {
      for (const read of SYNCHRONOUS_READS) {
        expect(() => read(values)).toThrow(expect.objectContaining({ code: 'ERR_NOT_READY' }))
      }
    }
    const watched = store.watch('k').next()
    const request = node.call(store.name, tuple(atom('has'), 'k'), { timeout: 30_000 })
    const reads = [store.get('k'), store.getEntry('k'), store.count(), store.scan().next(), store.findKeys()]
    await Promise.all(reads.map((read) => expect(read).rejects.toMatchObject({ code: 'ERR_TIMEOUT' })))
    expect(await request).toEqual(tuple(atom('error'), tuple(atom('ERR_TIMEOUT'), expect.any(String))))

    await cluster.heal()
    expect((await watched).value).toMatchObject({ type: 'put', key: 'k' })
    for (const read of SYNCHRONOUS_READS) expect(read(store)).toBeTruthy()
  })

  it('allows synchronous reads after a write, without a call of ready(), but not after close()', async () => {
    await using cluster = await startCluster(2)
    const stores = cluster.nodes.map((node) => node.store())
    await Promise.all(stores.map(async (store) => expect([await store.put('k', 1), store.has('other')][1]).toBe(false)))
    await stores[0].close()
    expect(() => stores[0].has('k')).toThrow(expect.objectContaining({ code: 'ERR_CLOSED' }))
  })
})

describeEveryEngine('an incomplete import', (open) => {
  it('keeps nodes unready, and refuses writes and misses, until it is finished', async () => {
    await using scene = await open()
    const { engine, options } = storeInternals(scene.stores[0]).core
    await engine.submit({ kind: 'put', key: IMPORT_MARKER_KEY, value: ['', 0] })

    // One node is running already, and another opens the store afterward.
    const [, running, restarted] = scene.cluster.nodes
    const { keep, members } = scene.stores[2]
    await scene.stores[2].close()
    const same = options.isDefaultEngine ? { ...(members.length > 0 && { members }) } : { engine: options.engine, keep }
    const stores = [scene.stores[1], restarted.store({ name: options.name, ...same })]

    const refused = { code: 'ERR_BACKUP', message: expect.stringContaining('run it again') }
    const [, loading] = stores
    const early = [
      loading.put('k', 1),
      loading.putMany([['kept', 1]], { ttl: 'keep' }),
      loading.update('updated', () => 1),
      loading.increment('counted'),
      loading.get('computed', () => 1),
      loading.delete('deleted'),
      loading.namespace('cleared').clear(),
    ]
    await Promise.all(early.map((write) => expect(write).rejects.toMatchObject(refused)))

    for (const node of [running, restarted]) {
      await expect.poll(() => node.conditions.has('incomplete-import'), { timeout: 20_000 }).toBe(true)
      expect(node.isReady()).toBe(false)
    }
    for (const store of stores) {
      await storeInternals(store).core.engine.ready()
      await expect(store.ready({ timeout: 300 })).rejects.toMatchObject(refused)
      for (const call of [
        () => store.get('k'),
        () => store.get('k', () => 1),
        () => store.count(),
        () => store.put('k', 1),
        () => store.increment('k'),
      ]) {
        await expect(call(), String(call)).rejects.toMatchObject(refused)
      }
    }
    expect(() => stores[0].has('k')).toThrow(expect.objectContaining(refused))

    const ready = Promise.all(stores.map((store) => store.ready()))
    await engine.submit({ kind: 'delete', key: IMPORT_MARKER_KEY })
    await ready
    for (const store of stores) expect([await store.get('k'), await store.delete('k')]).toEqual([undefined, false])
    await expect.poll(() => [running.isReady(), restarted.isReady()], { timeout: 20_000 }).toEqual([true, true])
  })
})

describeEveryEngine('writes that are called before the store has loaded', (open) => {
  it('apply in the order of their calls, with the values at that time, and a consistent read sees them', async () => {
    await using scene = await open()
    const { options } = storeInternals(scene.stores[0]).core
    const { keep, members } = scene.stores[2]
    await scene.stores[2].close()
    const same = options.isDefaultEngine ? { ...(members.length > 0 && { members }) } : { engine: options.engine, keep }
    const store = scene.cluster.nodes[2].store({ name: options.name, ...same })

    const list = ['first']
    const writes = [store.put('list', list), store.put('n', 1), store.increment('n'), store.put('last', 1)]
    list.push('edited')
    const read = store.get('last', { consistent: true })
    const [first, , sum, last] = await Promise.all(writes)
    expect([sum, await read, await store.get('list')]).toEqual([2, 1, ['first']])
    expect(first.compare(last)).toBeLessThanOrEqual(0)
  })
})
