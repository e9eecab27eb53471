import { expect, it } from 'vitest'
import { RollCall } from '../../../../../src/engines/embedded/replication/log/side-size.ts'
import { at } from '../peer-messages.ts'

function followers(matchIndexes: Record<string, number>) {
  return new Map(Object.entries(matchIndexes).map(([peer, matchIndex]) => [peer, { matchIndex }]))
}

/** The roll call of a lone leader that the empty node `n` has joined at time 100, while these peers are absent. */
function withAbsent(...absent: string[]): RollCall {
  const rollCall = new RollCall()
  rollCall.takeAttendance(absent, () => false)
  rollCall.emptyNodeJoined('n', 100)
  return rollCall
}

it('after a change of followers, a side counts the copies of its last request, and then of only the next one', () => {
  const rollCall = new RollCall()
  rollCall.restart(at('1a:5'))
  expect(rollCall.count(followers({ b: 5 }), 5, false)).toEqual({ nodes: 2, stored: at('1a:5') })
  expect([rollCall.requestAppended(at('1a:6')), rollCall.requestAppended(at('1a:7'))]).toEqual([true, false])
  expect(rollCall.count(followers({ b: 7 }), 7, false)).toEqual({ nodes: 2, stored: at('1a:6') })
})

it('a slow follower delays the record only until the next heartbeat, and is added when it catches up', () => {
  const rollCall = new RollCall()
  rollCall.restart(at('1a:5'))
  const sizes = [false, true, true].map(
    (isHeartbeat) => rollCall.count(followers({ b: 5, c: 4 }), 5, isHeartbeat)?.nodes,
  )
  expect(sizes).toEqual([undefined, 2, undefined])
  expect(rollCall.count(followers({ b: 5, c: 5 }), 5, false)?.nodes).toBe(3)
})

it('an empty node counts at once, unless the side is outnumbered', () => {
  const sizes = [withAbsent('b'), withAbsent('b', 'c')].map((rollCall) => {
    rollCall.restart(at('1a:5'))
    return rollCall.count(followers({ n: 5 }), 5, true)?.nodes
  })
  expect(sizes).toEqual([2, undefined])
})

it('an outnumbered side admits a newcomer only after a period in which it has reached no absent peer', () => {
  const rollCall = withAbsent('b', 'c')
  expect(rollCall.admit('n', 99)).toBe(false)
  rollCall.peerListReceived('n', ['b'], 200)
  rollCall.peerListReceived('n', ['stranger'], 300)
  expect([rollCall.admit('n', 199), rollCall.admit('n', 200), rollCall.isNewcomer('n')]).toEqual([false, true, false])
})

it('a side stays outnumbered until no peer is absent, and is then counted again', () => {
  const rollCall = withAbsent('b', 'c')
  expect([rollCall.takeAttendance(['b'], () => false), rollCall.isNewcomer('n')]).toEqual([false, true])
  expect([rollCall.takeAttendance(['b'], () => true), rollCall.isNewcomer('n')]).toEqual([true, false])
})
