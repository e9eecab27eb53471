import { expect, it } from 'vitest'
import { atom, tuple } from '../../src/index.ts'
import { EVENTUALLY } from '../actors/hosts.ts'
import { clusterOf, roundTrip } from '../calls/support.ts'
import { MemoryCluster } from './memory-engine.ts'

it('keeps excluding a peer with another engine, whatever else the peer sends', async () => {
  const [a, b] = (await clusterOf(2)).nodes
  const engine = new MemoryCluster().factory()
  const store = a.store({ engine })
  b.store({ engine: { ...engine, name: 'other' } })
  await expect.poll(() => store.status.excluded, EVENTUALLY).toMatchObject([{ node: b.name }])

  const likeDown = tuple(atom('other'), 0, atom('process'), tuple(atom('name'), atom(b.name)), atom('normal'))
  b.send({ name: `${store.name}.mesh`, node: a.name }, likeDown)
  await roundTrip(b)
  expect(store.status.excluded).toMatchObject([{ node: b.name }])
})
