// Node `a` of a store without members, and the messages that its peers can send it.
import type { Hello, Join } from '../../../../../src/engines/embedded/replication/log/messages.ts'
import { encodeRank, type Rank } from '../../../../../src/engines/embedded/replication/log/rank.ts'
import type { OpenOptions } from '../../../../../src/engines/embedded/replication/open/open-follower.ts'
import { OpenReplica } from '../../../../../src/engines/embedded/replication/open/open-replica.ts'
import { Driver, OPTIONS } from '../driver.ts'
import { append, appended, at, entries, term } from '../peer-messages.ts'

export type DrivenNode = Driver<OpenReplica>

/** Starts `a`, which is older than its peers, before its first tick. Its disk has the entries `1b:1` to `1b:3`. */
export function startNode(options: Partial<OpenOptions> = {}, savedTerm = '1a'): DrivenNode {
  const driver = new Driver(new OpenReplica({ ...OPTIONS, openedAt: 1000, ...options }))
  const meta = { currentTerm: term(savedTerm), incarnation: 0, incarnations: [], recovered: true }
  driver.replica.restore({ meta, state: undefined, entries: entries('1b:1', '1b:2', '1b:3') })
  return driver
}

/** Starts `a`, which has asked the leader `b` to accept it. `c` is connected too. */
export function startJoining(options: Partial<OpenOptions> = {}): DrivenNode {
  const a = startNode(options)
  greet(a, 'b', { isLeader: true })
  greet(a, 'c')
  a.tick(0)
  return a
}

export function startFollower(options: Partial<OpenOptions> = {}): DrivenNode {
  const a = startJoining(options)
  a.receive('b', append('1b', '1b:3', { commitIndex: 3 }))
  return a
}

/** Starts `a` as a new leader, which waits for `b` and `c` to join. */
export function startNewLeader(options: Partial<OpenOptions> = {}): DrivenNode {
  const a = startNode(options)
  for (const peer of ['b', 'c']) greet(a, peer)
  a.tick(0)
  return a
}

/** Starts `a` as the leader of `b` and `c`, which have stored its whole log. */
export function startLeader(options: Partial<OpenOptions> = {}): DrivenNode {
  const a = startNewLeader(options)
  for (const peer of ['b', 'c']) a.receive(peer, join('1b:3'))
  // The first round makes the leader append a size record.
  for (const peer of ['b', 'c', 'b', 'c']) acknowledge(a, peer)
  return a
}

/** Starts `a` as the leader of a new store, whose followers have stored its whole log. */
export function startEmptyLeader(followers: readonly string[], options: Partial<OpenOptions> = {}): DrivenNode {
  const a = new Driver(new OpenReplica({ ...OPTIONS, openedAt: 1000, ...options }))
  a.wait(1250)
  for (const peer of followers) {
    greet(a, peer, { hasData: false })
    a.receive(peer, join('0:0'))
  }
  for (const peer of followers) acknowledge(a, peer)
  return a
}

export function greet(a: DrivenNode, peer: string, { rank, ...more }: Partial<Hello> & { rank?: Rank } = {}) {
  const { setup } = a.replica.hello(false)
  const state = { openedAt: rank ? encodeRank(rank) : 2000, hasData: true, isLeader: false, highestTerm: 1 }
  return a.receive(peer, { kind: 'hello', setup, client: `${peer}#1`, wantsReply: false, ...state, ...more })
}

/** A join by a node that has these versions, and has applied the first one last. */
export function join(...versions: [string, ...string[]]): Join {
  return { kind: 'join', joinId: 1, lastApplied: at(versions[0]), vector: versions.map(at) }
}

/** A follower acknowledges the leader's whole log. */
export function acknowledge(a: DrivenNode, peer: string, more: Parameters<typeof appended>[2] = {}) {
  const { leaderTerm, log } = a.replica
  return a.receive(peer, appended(log.last.sequence, a.now, { term: leaderTerm, currentTerm: leaderTerm, ...more }))
}
