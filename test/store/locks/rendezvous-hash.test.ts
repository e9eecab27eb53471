import { expect, it } from 'vitest'
import { pickOwner } from '../../../src/store/locks/rendezvous-hash.ts'

const NODES = ['a@127.0.0.1', 'b@127.0.0.1', 'c@127.0.0.1']
const KEYS = Array.from({ length: 3000 }, (_, i) => `session.${i}`)
const ownersAmong = (nodes: string[]) => KEYS.map((key) => pickOwner(nodes, key))

it('spreads keys evenly, whatever the order of the nodes', () => {
  const owners = ownersAmong(NODES)
  expect(ownersAmong(NODES.toReversed())).toEqual(owners)
  for (const node of NODES) {
    const share = owners.filter((owner) => owner === node).length
    expect(share).toBeGreaterThan(850)
    expect(share).toBeLessThan(1150)
  }
})

it('moves only the keys of a node that leaves', () => {
  const [before, after] = [ownersAmong(NODES), ownersAmong(NODES.slice(1))]
  expect(new Set(before.filter((owner, i) => owner !== after[i]))).toEqual(new Set([NODES[0]]))
})
