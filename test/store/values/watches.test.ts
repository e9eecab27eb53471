/** @module-tag slow */
import { expect, it } from 'vitest'
import { silentLogger } from '../../../src/base/logger.ts'
import { mesh } from '../../../src/engines/mesh/embedded-engine.ts'
import { atom, isTuple, tuple } from '../../../src/erlang/term/index.ts'
import { startNode } from '../../../src/start/tsunagi.ts'
import { clusterOf } from '../../calls/support.ts'

const MAX_WATCHES = 10_000

it('other processes can have 10,000 watches of a store, and the next one gets an error', {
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
