import { expect, it } from 'vitest'
import { highestTermIn, type ReplicaMessage } from '../../../../../src/engines/embedded/replication/log/messages.ts'
import { append, appended, at, snapshot, term } from '../peer-messages.ts'
import { vote, voteRequest } from '../raft/driven-voter.ts'

const last = { vector: [at('9b:1'), at('1a:1')], sessions: [] }

it.each<[string, ReplicaMessage]>([
  ["an append's term", append('9b', '1a:1')],
  ["a handover's term", { kind: 'timeout-now', term: term('9b') }],
  ["a comparison's term", { kind: 'compare', term: term('9b'), id: 1, step: { kind: 'alive' } }],
  ["an acknowledgment's current term", appended(1, 0, { currentTerm: term('9b') })],
  ["a vote's term", vote('9b')],
  ["a candidate's term", voteRequest('9b')],
  ["a candidate's last entry", voteRequest('2b', { last: at('9b:1') })],
  ["a snapshot's term", snapshot('9b', '1a:1')],
  ["a snapshot's last entry", snapshot('1a', '9b:1')],
  ["a snapshot's vector", snapshot('1a', '1a:1', { last })],
  ['the vector of differences', { ...snapshot('1a', '1a:1', { last }), kind: 'differences' }],
])('the check for impossible terms covers %s', (_name, message) => {
  expect(highestTermIn(message)).toBe(9)
})
