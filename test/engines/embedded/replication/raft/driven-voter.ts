// Node `a` of a store with members, and the messages that its peers can send it.
import type { ReplicaMeta } from '../../../../../src/engines/embedded/replication/log/actions.ts'
import type {
  Hello,
  RecoverReply,
  Vote,
  VoteRequest,
} from '../../../../../src/engines/embedded/replication/log/messages.ts'
import type { VoterOptions } from '../../../../../src/engines/embedded/replication/raft/voter.ts'
import { VoterReplica } from '../../../../../src/engines/embedded/replication/raft/voter-replica.ts'
import { Driver, OPTIONS } from '../driver.ts'
import { appended, at, entries, term } from '../peer-messages.ts'

export type DrivenVoter = Driver<VoterReplica>

export const FIVE = ['a', 'b', 'c', 'd', 'e']

/** Starts `a`, connected to all members. Its disk has the entries `1b:1` to `1b:3`, and the first two are committed. */
export function startVoter(options: Partial<VoterOptions> = {}, meta: Partial<ReplicaMeta> = {}): DrivenVoter {
  const { members = ['a', 'b', 'c'], loader } = options
  const driver = new Driver(new VoterReplica({ ...OPTIONS, members, ...options }))
  driver.replica.restore({
    meta: { currentTerm: term('1b'), incarnation: 1, incarnations: [], recovered: true, ...meta },
    state: undefined,
    entries: entries('1b:1', '1b:2', '1b:3'),
    commitIndex: 2,
  })
  for (const peer of members) if (peer !== 'a') driver.receive(peer, hello(peer, members, loader))
  driver.tick(0)
  return driver
}

/** Starts `a` as a candidate for the term `2a`, which has won the pre-vote. */
export function startCandidate(options: Partial<VoterOptions> = {}): DrivenVoter {
  const driver = startVoter(options)
  driver.tick(3000)
  for (const peer of driver.replica.nodes) driver.receive(peer, vote('2a', { preVote: true }))
  return driver
}

/** Starts `a` as the leader of the term `2a`. All members have stored its no-op, which is entry 4. */
export function startLeader(options: Partial<VoterOptions> = {}): DrivenVoter {
  const driver = startCandidate(options)
  for (const peer of driver.replica.nodes) driver.receive(peer, vote('2a'))
  for (const index of [3, 4]) for (const peer of driver.replica.nodes) driver.receive(peer, appended(index, driver.now))
  return driver
}

export function hello(peer: string, members: readonly string[], loader?: readonly string[]): Hello {
  const setup = JSON.stringify([members, loader])
  const state = { openedAt: 0, hasData: true, isLeader: false, highestTerm: 1 }
  return { kind: 'hello', setup, client: `${peer}#1`, wantsReply: false, ...state }
}

export function voteRequest(inTerm: string, more: Partial<VoteRequest> = {}): VoteRequest {
  return {
    kind: 'vote-request',
    term: term(inTerm),
    last: at('1b:3'),
    preVote: false,
    transferredFrom: undefined,
    ...more,
  }
}

export function vote(inTerm: string, more: Partial<Vote> = {}): Vote {
  const ballot = { recovered: true, incarnation: 1, incarnations: [] }
  return {
    kind: 'vote',
    term: term(inTerm),
    preVote: false,
    granted: true,
    currentTerm: term('1b'),
    ...ballot,
    ...more,
  }
}

export function recoverReply(currentTerm: string, more: Partial<RecoverReply> = {}): RecoverReply {
  const sender = { currentTerm: term(currentTerm), recovered: true, incarnations: [], leaderLast: undefined }
  return { kind: 'recover-reply', incarnation: 1, known: 1, ...sender, ...more }
}
