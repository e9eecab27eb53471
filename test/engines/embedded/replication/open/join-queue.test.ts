import { expect, it } from 'vitest'
import { OpenReplica } from '../../../../../src/engines/embedded/replication/open/open-replica.ts'
import { HEAD, statePrefix } from '../../../../../src/store/engine/service-keys.ts'
import { Driver, OPTIONS } from '../driver.ts'
import { saved } from '../merge/commits.ts'
import type { DrivenNode } from './driven-node.ts'

it('a merge after a comparison keeps the keys of a service that the upload leaves out because both sides have them', () => {
  const prefix = statePrefix('orders')
  const filler = Object.fromEntries(Array.from({ length: 20 }, (_, key) => [key, 1]))
  const shared = [{ ...filler, [`${prefix}shared`]: 1, [prefix + HEAD]: [1, 1, 1] }]
  const start = (self: string, openedAt: number, commit: Record<string, unknown>): DrivenNode => {
    const node = new Driver(new OpenReplica({ ...OPTIONS, self, client: `${self}#1`, openedAt, minComparedBytes: 0 }))
    node.replica.restore(saved(shared, [commit], self))
    node.tick(0)
    return node
  }
  const [a, b] = [
    start('a', 1000, { other: 1 }),
    start('b', 2000, { [`${prefix}added`]: 1, [prefix + HEAD]: [1, 2, 1] }),
  ]

  a.replica.peerUp('b')
  let toA: ReturnType<DrivenNode['flush']> = []
  for (let turn = 0; turn < 30; turn++) {
    const toB = [...toA.flatMap((message) => a.receive('b', message)), ...a.flush()]
    toA = [...toB.flatMap((message) => b.receive('a', message)), ...b.flush()]
  }

  expect(a.actions.filter(({ kind }) => kind === 'full-transfer')).toEqual([])
  expect(b.replica.leader).toBe('a')
  for (const { replica } of [a, b]) {
    expect([`${prefix}shared`, `${prefix}added`, 'other'].filter((key) => !replica.read(key))).toEqual([])
  }
})
