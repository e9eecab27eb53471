import { describe, expect, it } from 'vitest'
import type { LeaderComparison } from '../../../../../src/engines/embedded/replication/log/comparison.ts'
import { Log, type LogEntry } from '../../../../../src/engines/embedded/replication/log/log.ts'
import { Snapshot } from '../../../../../src/engines/embedded/replication/log/snapshot.ts'
import {
  type AppendHead,
  type Copy,
  FollowerProgress,
  Followers,
} from '../../../../../src/engines/embedded/replication/replica/followers.ts'
import type { StoredEntry } from '../../../../../src/store/engine/stored-entry.ts'
import { at, entries, term } from '../peer-messages.ts'

const LAG_MS = 100
const HEAD: AppendHead = {
  term: term('1a'),
  commitIndex: 10,
  allIndex: 10,
  acceptsWrites: true,
  termStart: 1,
  sentAt: 0,
}

/** A follower that has all ten entries of the log, and knows that they are committed. */
function setUp() {
  const log = new Log()
  log.reset(at('1a:10'))
  const follower = new FollowerProgress(11)
  let copy: Copy | undefined
  const grow = () => log.append(entries(`1a:${log.last.sequence + 1}`)[0] as LogEntry)
  const send = (head: Partial<AppendHead> = {}, heartbeat = false) => [
    ...follower.nextMessages(log, { ...HEAD, ...head }, heartbeat, () => copy ?? expect.unreachable()),
  ]
  const delay = (head: Partial<AppendHead> = {}) => follower.timeToWait(log, { ...HEAD, ...head }, LAG_MS, 0)
  /** The follower asks for trimmed entries, so that the next `send` starts with this snapshot. */
  const lagBehind = (given: Copy) => {
    copy = given
    follower.mismatched(5, 0)
  }
  send()
  follower.matched(10)
  return { follower, grow, send, delay, lagBehind }
}

/** Each of these values fills a part of a snapshot. */
function valuesOf(parts: number): Map<string, StoredEntry> {
  return new Map(Array.from({ length: parts }, (_, i) => [`k${i}`, { size: 64 * 1024 } as StoredEntry]))
}

const snapshotOf = (parts: number) =>
  new Snapshot(1, { entries: valuesOf(parts), lastIncluded: at('1a:10'), vector: [], sessions: [] }, () => {})

describe('with `lag`, a message', () => {
  it('waits for the rest of the lag, unless less than a millisecond is left', () => {
    const { grow, delay } = setUp()
    grow()
    expect([30, 99, 99.5].map((sentAt) => delay({ sentAt }))).toEqual([70, 1, 0])
  })

  it.each<[string, (follower: FollowerProgress) => void]>([
    ["has the follower's own write", (follower) => follower.requested(11, false)],
    ['needs an acknowledgment', (follower) => follower.awaitReply(11)],
    ['is a probe', (follower) => follower.mismatched(10, 0)],
  ])('does not wait if it %s', (_name, prepare) => {
    const { follower, grow, delay } = setUp()
    grow()
    prepare(follower)
    expect(delay()).toBe(0)
  })

  it('still waits if the follower has already acknowledged what the leader needs', () => {
    const { follower, grow, delay } = setUp()
    grow()
    follower.awaitReply(10)
    expect(delay()).toBe(LAG_MS)
  })

  it("does not wait if it commits the follower's own write", () => {
    const { follower, grow, send, delay } = setUp()
    grow()
    follower.requested(11, false)
    send()
    expect([delay(), delay({ commitIndex: 11 })]).toEqual([LAG_MS, 0])
  })
})

describe('a follower is sent a new commit index', () => {
  it('once', () => {
    const { grow, send } = setUp()
    grow()
    send()
    expect([send({ commitIndex: 11 }), send({ commitIndex: 11 })]).toMatchObject([[{ commitIndex: 11 }], []])
  })

  it('together with the entry, if it may receive only committed ones', () => {
    const { follower, grow, send } = setUp()
    grow()
    follower.sendLimit = 10
    expect(send()).toEqual([])
    grow()
    follower.sendLimit = 11
    expect(send({ commitIndex: 11 })).toMatchObject([{ commitIndex: 11, entries: entries('1a:11') }])
  })

  it('unless it has inferred it from the entries that it received', () => {
    const { follower, grow, send } = setUp()
    grow()
    follower.requested(11, false)
    follower.commitIfStored = 11
    send()
    expect(send({ commitIndex: 11 })).toEqual([])
  })
})

describe('an acknowledgment', () => {
  it('is requested once for entries that have already been sent', () => {
    const { follower, grow, send } = setUp()
    grow()
    expect(send()).toMatchObject([{ canWait: true }])
    follower.awaitReply(11)
    expect([send(), send()]).toMatchObject([[{ canWait: false, entries: [] }], []])
  })

  it('is requested again for entries that are resent after a rejection', () => {
    const { follower, grow, send } = setUp()
    grow()
    follower.awaitReply(11)
    send()
    follower.mismatched(10, 0)
    follower.matched(10)
    expect(send()).toMatchObject([{ canWait: false, entries: entries('1a:11') }])
  })

  it('that is out of date does not lower what a follower is known to have stored', () => {
    const { follower } = setUp()
    follower.setStoring(true)
    follower.matched(10)
    follower.setStoring(true)
    follower.matched(9)
    expect(follower.matchIndex).toBe(10)
  })
})

describe('a probe', () => {
  it('that succeeds is followed by exactly the entries that the follower lacks', () => {
    const { follower, grow, send } = setUp()
    for (let i = 0; i < 3; i++) grow()
    send()
    follower.mismatched(10, 0)
    follower.matched(12)
    expect(send()).toMatchObject([{ entries: entries('1a:13') }])
  })

  it('is not repeated because the commit index has advanced', () => {
    const { follower, grow, send } = setUp()
    grow()
    follower.mismatched(10, 0)
    expect([send().length, send({ commitIndex: 11 }).length]).toEqual([1, 0])
  })
})

describe('a snapshot', () => {
  it('is sent four parts per turn, up to a window that acknowledgments move', () => {
    const { follower, send, lagBehind } = setUp()
    lagBehind({ snapshot: snapshotOf(30) })
    expect(Array.from({ length: 5 }, () => send().length)).toEqual([4, 4, 4, 4, 0])

    // Only the first is new: the others are late, for another snapshot, and for a part that was not sent.
    for (const [id, index] of [
      [1, 1],
      [1, 0],
      [2, 5],
      [1, 16],
    ] as const)
      follower.partReceived(id, index)
    expect(send()).toMatchObject([{ index: 16 }, { index: 17 }])
  })

  it('is not held back by `lag`, and has heartbeats in between', () => {
    const { send, delay, lagBehind } = setUp()
    lagBehind({ snapshot: snapshotOf(30) })
    send()
    expect(delay()).toBe(0)
    expect(send({}, true).at(-1)).toMatchObject({ kind: 'append', canWait: false })
  })

  it('is not repeated because of the rejections that arrive while it is sent', () => {
    const { follower, send, lagBehind } = setUp()
    lagBehind({ snapshot: snapshotOf(5) })
    send()
    follower.mismatched(20, 1)
    send({ sentAt: 2 })
    follower.mismatched(0, 2)
    expect(send({ sentAt: 3 }, true)).toMatchObject([{ kind: 'append', previous: at('1a:10') }])
  })

  it("may contain the follower's own writes, so the follower is told when all nodes have stored it", () => {
    const { grow, send, lagBehind } = setUp()
    grow()
    lagBehind({
      snapshot: new Snapshot(1, { entries: new Map(), lastIncluded: at('1a:11'), vector: [], sessions: [] }, () => {}),
    })
    send()
    expect(send({ allIndex: 11 })).toMatchObject([{ allIndex: 11 }])
  })

  it.each<[string, (followers: Followers) => void]>([
    ['its follower rejoins', (all) => all.set('b', new FollowerProgress(1))],
    ['its follower leaves', (all) => all.delete('b')],
    ['its leader steps down', (all) => all.clear()],
  ])('is closed when %s, so that the table stops preserving values for it', (_name, end) => {
    const { follower, send, lagBehind } = setUp()
    const snapshot = snapshotOf(30)
    lagBehind({ snapshot })
    send()
    end(new Followers().set('b', follower))
    expect(snapshot.done).toBe(true)
  })
})

it('the log has been sent as far as the slowest follower has been sent it', () => {
  const followers = new Followers().set('b', new FollowerProgress(4)).set('c', new FollowerProgress(9))
  expect(followers.sentIndex).toBe(3)
  followers.clear()
  expect(followers.sentIndex).toBe(Number.POSITIVE_INFINITY)
})

it.each<[string, LeaderComparison['result'], string, number]>([
  ['only the differences, each once', valuesOf(6), 'differences', 6],
  ['the whole table, if it has failed', 'checksum', 'snapshot', 9],
])('after a comparison, a follower is sent %s', (_name, result, kind, count) => {
  const { send, lagBehind } = setUp()
  const comparison = { advance() {}, result: undefined } as LeaderComparison
  lagBehind({ snapshot: snapshotOf(9), comparison })
  expect(send()).toEqual([])

  comparison.result = result
  const parts = [send(), send(), send()].flat()
  expect([parts[0]?.kind, parts.filter(({ entries }) => entries.length > 0).length]).toEqual([kind, count])
})

it('a rejection that answers no probe never causes a snapshot', () => {
  const { follower, send } = setUp()
  follower.mismatched(11, 0)
  expect(send()).toMatchObject([{ kind: 'append' }])
})

it('a voter infers a commit from an empty append too, and is sent none just to that end', () => {
  const { follower, grow, send } = setUp()
  grow()
  send()
  follower.commitIfStored = 11
  expect([send(), send({}, true), send({ commitIndex: 11 })].map(({ length }) => length)).toEqual([0, 1, 0])
})

it('a voter that waits for its own write hears of the save on the leader, instead of the commit', () => {
  const { follower, grow, send } = setUp()
  grow()
  follower.requested(11, false)
  send()
  follower.commitIfStored = 11
  expect([send(), send(), send({ commitIndex: 11 })]).toMatchObject([[{ entries: [], commitIfStored: 11 }], [], []])
})

it.each([
  ['voter', [1, 0]],
  ['learner', [1]],
])('a heartbeat to a %s that coincides with an entry takes appends with %j entries', (role, counts) => {
  const { follower, grow, send } = setUp()
  follower.isVoter = role === 'voter'
  grow()
  expect(send({}, true).map(({ entries }) => entries.length)).toEqual(counts)
})
