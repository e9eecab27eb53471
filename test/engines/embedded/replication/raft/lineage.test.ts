import { expect, it } from 'vitest'
import { Lineage } from '../../../../../src/engines/embedded/replication/raft/lineage.ts'

function announce(lineage: Lineage, leader: string, ...numbers: number[]): void {
  lineage.announced(
    leader,
    numbers.map((number, member) => [`${member}`, number]),
  )
}

it('a member whose incarnation was unknown may have lost its state', () => {
  const lineage = new Lineage()
  announce(lineage, 'a', 1, 0, 1)
  lineage.follow('a', false)
  announce(lineage, 'b', 2, 0, 1)
  lineage.follow('b', true)
  expect(lineage.isBroken).toBe(true)
})

it('an announcement counts once, and not after its sender has disconnected', () => {
  const lineage = new Lineage()
  for (const leader of ['a', 'c']) announce(lineage, leader, 1, 1, 1)
  lineage.follow('a', false)
  lineage.peerDown('c')
  announce(lineage, 'b', 2, 2, 2)
  lineage.follow('b', false)

  for (const leader of ['a', 'c']) lineage.follow(leader, true)
  expect(lineage.isBroken).toBe(false)
})
