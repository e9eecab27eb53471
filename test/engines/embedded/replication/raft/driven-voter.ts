// Node `a` of a store, and the messages that its peers can send it.
import type { ReplicaMeta, ReplicaOptions } from '../../../../../src/engines/embedded/replication/log/actions.ts'
import type { Operation } from '../../../../../src/engines/embedded/replication/log/log.ts'
import type { Vote, VoteRequest } from '../../../../../src/engines/embedded/replication/log/messages.ts'
import { Replica } from '../../../../../src/engines/embedded/replication/raft/replica.ts'
import { Driver, OPTIONS } from '../driver.ts'
import { appended, at, entries, hello, STORE_ID, term, voter } from '../peer-messages.ts'

export type DrivenVoter = Driver

export const FIVE = ['a', 'b', 'c', 'd', 'e']

/** The voters default to the members, and those to `a`, `b` and `c`. With `voters` alone, the store has no members. */
type Options = Partial<ReplicaOptions> & { readonly voters?: readonly string[] }

/**
 * Starts `a`, connected to all voters. Its disk has the entries `1b:1` to `1b:3`, and the first two are committed. The first
 * is the configuration, which lists this very process.
 */
export function startVoter({ voters, ...options }: Options = {}, meta: Partial<ReplicaMeta> = {}): DrivenVoter {
  const { members = voters === undefined ? ['a', 'b', 'c'] : undefined, loader } = options
  const names = voters ?? members ?? []
  const configuration = { sets: [names.map((name) => voter(name))], isFixed: members !== undefined }
  const operation: Operation = { kind: 'configure', configuration }
  const driver = new Driver(new Replica({ ...OPTIONS, members, ...options }))
  driver.replica.lineage.restore({
    meta: { currentTerm: term('1b'), copy: { storeId: STORE_ID, replaces: [], ids: ['a'], client: '' }, ...meta },
    state: undefined,
    entries: entries('1b:1', '1b:2', '1b:3').map((entry, i) => (i === 0 ? { ...entry, operation } : entry)),
    commitIndex: 2,
  })
  for (const peer of names) if (peer !== 'a') driver.receive(peer, hello(peer, { loader }))
  driver.tick(0)
  return driver
}

/** Starts `a` as a candidate for the term `2a`, which has won the pre-vote. */
export function startCandidate(options: Options = {}): DrivenVoter {
  const driver = startVoter(options)
  driver.tick(3000)
  for (const peer of driver.replica.nodes) driver.receive(peer, vote('2a', { preVote: true }))
  return driver
}

/** Starts `a` as the leader of the term `2a`. All members have stored its no-op, which is entry 4. */
export function startLeader(options: Options = {}): DrivenVoter {
  const driver = startCandidate(options)
  for (const peer of driver.replica.nodes) driver.receive(peer, vote('2a'))
  for (const index of [3, 4]) for (const peer of driver.replica.nodes) driver.receive(peer, appended(index, driver.now))
  return driver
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
  return { kind: 'vote', term: term(inTerm), preVote: false, granted: true, currentTerm: term('1b'), ...more }
}
