/** @module-tag long */
import { expect, it } from 'vitest'
import { Visits } from '../engines/embedded/visits.ts'
import { Cluster } from '../support/cluster.ts'
import { StoreNodes } from './store-nodes.ts'

const members = ['a@127.0.0.1', 'b@127.0.0.1', 'c@127.0.0.1']
const times = { heartbeat: 200, lease: 2000 }

it.each([
  ['killed', 'SIGKILL'],
  ['frozen', 'SIGSTOP'],
] as const)('a node fetches values from the other members when the loader is %s', async (_title, signal) => {
  await using cluster = await Cluster.create()
  const epmd = { port: cluster.epmdPort }
  await using nodes = await StoreNodes.start(
    members.map((name) => ({ name })),
    { members, ...times },
    { epmd, cookie: 'c' },
  )
  const visits = new Visits()
  const node = await cluster.start('reader', { connectTo: members })
  const store = node.store({ members, ...times, keep: 'used', engine: visits.engine })
  await store.ready({ nodes: 3, timeout: 60_000 })

  const keys = Array.from({ length: 3000 }, (_, i) => `k${i}`)
  const written = (key: string): string => key.padEnd(2000, '.')
  await store.putMany(
    keys.map((key) => [key, written(key)]),
    { timeout: 60_000 },
  )
  visits.pass()
  expect(store.peek('k0')).toBeUndefined()
  const loader = nodes.all.find(({ name }) => name === store.status.loader)
  const read = (key: string) => store.get(key, () => 'computed', { timeout: 60_000 })
  const reads = keys.slice(0, 1500).map(read)
  await reads[0]
  loader?.process.kill(signal)
  reads.push(...keys.slice(1500).map(read))
  expect((await Promise.all(reads)).every((value, i) => value === written(keys[i] as string))).toBe(true)
  await expect.poll(() => store.status.loader, { timeout: 30_000 }).not.toBe(loader?.name)
  await store.put('after', 1, { timeout: 60_000 })
})
