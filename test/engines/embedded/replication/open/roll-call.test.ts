import { describe, expect, it } from 'vitest'
import { VersionVector } from '../../../../../src/engines/embedded/replication/log/log.ts'
import { peerListMessages } from '../../../../../src/engines/embedded/replication/log/messages.ts'
import { sideSize } from '../../../../../src/engines/embedded/replication/log/side-size.ts'
import { only } from '../driver.ts'
import { put, term } from '../peer-messages.ts'
import { acknowledge, type DrivenNode, greet, join, startFollower, startLeader, startNewLeader } from './driven-node.ts'

/** The size that the leader's side can prove to a side that has this vector. */
function sizeOf({ replica }: DrivenNode, other = new VersionVector()): number {
  return sideSize((key) => replica.table.read(key)?.origin, other)?.nodes ?? 1
}

function addEmptyNode(a: DrivenNode): void {
  greet(a, 'd', { hasData: false })
  a.receive('d', join('0:0'))
  a.submit(put('x'))
  acknowledge(a, 'd')
}

describe('a leader whose followers are silent', () => {
  /** The followers are dropped after 5 s, and a write can commit from then on. */
  function startOutnumbered(silenceMs = 5000): DrivenNode {
    const a = startLeader()
    a.wait(silenceMs)
    addEmptyNode(a)
    return a
  }

  const wait = (a: DrivenNode, durationMs: number, reached: string[] = []) =>
    a.wait(durationMs, () => {
      acknowledge(a, 'd')
      a.receive('d', peerListMessages.reply(term('2a'), reached))
    })

  it.each([2500, 5000])('counts an empty node that joins after %i ms only a lease later', (silenceMs) => {
    const a = startOutnumbered(silenceMs)
    expect(only('recover', wait(a, 4500))[0]).toMatchObject({ to: 'd' })
    expect([a.outcomes, sizeOf(a)]).toEqual([['1 settled'], 1])
    wait(a, 2000)
    expect(sizeOf(a)).toBe(2)
  })

  it('does not count that node while it reaches an absent peer', () => {
    const a = startOutnumbered()
    wait(a, 8000, ['a', 'b'])
    expect(sizeOf(a)).toBe(1)
  })

  it('counts that node as soon as the absent peers have disconnected', () => {
    const a = startOutnumbered()
    for (const peer of ['b', 'c']) a.disconnect(peer)
    wait(a, 1500)
    expect(sizeOf(a)).toBe(2)
  })

  it('counts a returning node with data at once', () => {
    const a = startLeader()
    a.wait(5000)
    a.receive('b', join('1b:3'))
    a.submit(put('x'))
    acknowledge(a, 'b')
    expect(sizeOf(a)).toBe(2)
  })
})

it('a new leader does not take the nodes that have yet to join for absent', () => {
  const a = startNewLeader()
  addEmptyNode(a)
  for (const peer of ['b', 'c']) a.receive(peer, join('1b:3'))
  for (const peer of ['b', 'c']) acknowledge(a, peer)
  expect(sizeOf(a)).toBe(4)
})

it('a leader that loses a follower proves the size of the remaining side with its next write', () => {
  const a = startLeader()
  const write = (...peers: string[]) => {
    a.submit(put('x'))
    for (const peer of [...peers, ...peers]) acknowledge(a, peer)
  }
  write('b', 'c')
  const lost = VersionVector.of(a.replica.table.vector.copy())
  a.disconnect('c')
  write('b')
  expect(sizeOf(a, lost)).toBe(2)
})

it('a follower tells its leader which peers it reaches', () => {
  const replies = only('recover-reply', startFollower().receive('b', peerListMessages.request))
  expect(replies.map(peerListMessages.read)).toEqual([['b', 'c']])
})
