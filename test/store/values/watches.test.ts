/** @module-tag slow */
import { expect, it, vi } from 'vitest'
import { silentLogger } from '../../../src/base/logger.ts'
import { mesh } from '../../../src/engines/embedded/embedded-engine.ts'
import { ReadKeys } from '../../../src/engines/embedded/replication/log/eviction.ts'
import { atom, isTuple, tuple } from '../../../src/erlang/term/index.ts'
import { startNode } from '../../../src/start/tsunagi.ts'
import { storeInternals } from '../../../src/store/store-impl.ts'
import { clusterOf } from '../../calls/support.ts'

const MAX_WATCHES = 10_000

it('other processes can have 10,000 watches of a store, and the next one gets an error', {
  tags: ['long'],
  timeout: 120_000,
}, async () => {
  const shared = { cookie: 'c', epmd: false, mesh: false, logger: silentLogger } as const
  await using node = await startNode({ name: 'watched@127.0.0.1', ...shared })
  await using guest = await startNode({ name: 'watcher@127.0.0.1', listen: false, ...shared })
  node.store({ name: 'kv', engine: mesh() })
  await guest.connect(`${node.name}:${node.listening?.port}`)
  const watch = () => guest.call({ name: 'kv', node: node.name }, atom('watch'), { timeout: 60_000 })
  const answers = await Promise.all(Array.from({ length: MAX_WATCHES }, watch))
  expect(answers.filter((it) => isTuple(it) && it[0] === atom('ok'))).toHaveLength(MAX_WATCHES)
  expect(await watch()).toEqual(
    tuple(atom('error'), tuple(atom('ERR_LIMIT'), `the limit of ${MAX_WATCHES} watches has been reached`)),
  )
})

it('leaves a key out of the snapshot if it is deleted before the snapshot is read', async () => {
  const store = (await clusterOf(1)).nodes[0].store()
  for (const key of ['deleted', 'kept']) await store.put(key, 1)
  await using watch = store.watch()
  await store.delete('deleted')

  const events = [await watch.next(), await watch.next()].map(({ value }) => value)
  expect(events).toMatchObject([{ type: 'put', key: 'kept' }, { type: 'synced' }])
})

it('notifies watches in the order in which they were opened, whatever they watch', async () => {
  const store = (await clusterOf(1)).nodes[0].store()
  const options = { snapshot: false }
  const watches = [
    store.watch('user:1', options),
    store.watch({ prefix: 'user:', ...options }),
    store.watch(options),
    store.watch('user:1', options),
    store.watch({ prefix: 'u', ...options }),
    store.watch({ prefix: 'user:', ...options }),
  ]
  const order: number[] = []
  const reads = watches.map((watch, i) => watch.next().then(() => order.push(i)))
  await store.put('user:1', 1)
  await Promise.all(reads)

  expect(order).toEqual([0, 1, 2, 3, 4, 5])
})

it('does not show a change to the watches of other keys', async () => {
  const store = (await clusterOf(1)).nodes[0].store()
  await store.ready()
  const options = { snapshot: false }
  for (let i = 0; i < 100; i++) {
    store.watch('page', options)
    store.watch({ prefix: `session:${i}:`, ...options })
    store.namespace('other').watch(options)
  }

  // A watch cannot ignore a change without reading its key.
  const key = vi.fn(() => 'page:1')
  storeInternals(store).core.changed(Object.defineProperty({}, 'key', { get: key }) as never)
  expect(key.mock.calls.length).toBeLessThan(10)
})

it('reads the snapshot of one key without scanning the store', async () => {
  const store = (await clusterOf(1)).nodes[0].store()
  await store.ready()
  const users = store.namespace('users')
  await Promise.all([users.put('1', 'ada'), users.put('10', 'bob'), store.put('1', 'other')])
  const entries = vi.spyOn(storeInternals(store).core.engine, 'entries')

  await using present = users.watch('1')
  await using missing = users.watch('2')
  expect((await present.next()).value).toMatchObject({ type: 'put', key: '1', value: 'ada', cause: 'snapshot' })
  for (const watch of [present, missing]) expect((await watch.next()).value).toEqual({ type: 'synced' })
  expect(entries).not.toHaveBeenCalled()
})

it('does not count opening a watch as a use of its key, which would change what is evicted', async () => {
  const store = (await clusterOf(1)).nodes[0].store({ maxEntries: 10 })
  await store.ready()
  await store.put('k', 1)
  using used = vi.spyOn(ReadKeys.prototype, 'add')

  await using watch = store.watch('k')
  expect((await watch.next()).value).toMatchObject({ value: 1 })
  expect(used).not.toHaveBeenCalled()
  store.peek('k')
  expect(used).toHaveBeenCalled()
})
