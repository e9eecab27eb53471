import { describe, expect, it } from 'vitest'
import type { LeaderComparison } from '../../../../../src/engines/embedded/replication/log/comparison.ts'
import { Log, type LogEntry } from '../../../../../src/engines/embedded/replication/log/log.ts'
import { NO_JOIN } from '../../../../../src/engines/embedded/replication/log/messages.ts'
import { Snapshot } from '../../../../../src/engines/embedded/replication/log/snapshot.ts'
import {
  type AppendHead,
  FollowerProgress,
  Followers,
} from '../../../../../src/engines/embedded/replication/replica/followers.ts'
import type { StoredEntry } from '../../../../../src/store/engine/stored-entry.ts'
import { at, entries, term } from '../peer-messages.ts'

const LAG_MS = 100
const HEAD: AppendHead = {
  ...{
    term: term('1a'),
    commitIndex: 10,
    allIndex: 10,
    acceptsWrites: true,
    termStart: 1,
    unanimous: false,
    sentAt: 0,
  },
}

/** A follower that has all ten entries of the log, and knows that they are committed. */
function setUp(joinId = 1) {
  const log = new Log()
  log.reset(at('1a:10'))
  const follower = new FollowerProgress(11, false, joinId)
  const grow = () => log.append(entries(`1a:${log.last.sequence + 1}`)[0] as LogEntry)
  const send = (head: Partial<AppendHead> = {}, heartbeat = false) => [
    ...follower.nextMessages(log, { ...HEAD, ...head }, heartbeat, () => expect.unreachable()),
  ]
  const delay = (head: Partial<AppendHead> = {}) => follower.timeToWait(log, { ...HEAD, ...head }, LAG_MS, 0)
  send()
  follower.matched(10)
  return { follower, grow, send, delay }
}

/** Each of these values fills a part of a snapshot. */
function valuesOf(parts: number): Map<string, StoredEntry> {
  return new Map(Array.from({ length: parts }, (_, i) => [`k${i}`, { size: 64 * 1024 } as StoredEntry]))
}

const snapshotOf = (parts: number) => new Snapshot(1, valuesOf(parts), at('1a:10'), [], [], () => {})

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
    ['is part of a snapshot', (follower) => follower.sendSnapshot({ snapshot: snapshotOf(1) })],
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

describe('without members, a follower is sent a new commit index', () => {
  it("only if it covers one of the follower's own writes", () => {
    const { grow, send } = setUp()
    grow()
    send()
    expect(send({ commitIndex: 11, allIndex: 11 })).toEqual([])
  })

  it('unless it has inferred it from the entries that it received', () => {
    const { follower, grow, send } = setUp()
    grow()
    follower.requested(11, false)
    follower.commitIfStored = 11
    send()
    expect(send({ commitIndex: 11 })).toEqual([])
  })

  it('even after it was told, once, that its own copy completes the majority', () => {
    const { follower, grow, send } = setUp()
    grow()
    follower.requested(11, false)
    send()
    follower.commitIfStored = 11
    expect([send(), send(), send({ commitIndex: 11 })]).toMatchObject([
      [{ commitIfStored: 11 }],
      [],
      [{ commitIndex: 11 }],
    ])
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

  it('is awaited until it covers the requested entry', () => {
    const { follower, grow, send } = setUp()
    grow()
    send({}, true)
    follower.matched(10)
    expect(follower.isAwaited).toBe(true)
    follower.matched(11)
    expect(follower.isAwaited).toBe(false)
  })

  it('is late once, counted from the request or from a later contact', () => {
    const { follower, send } = setUp()
    send({}, true)
    follower.contacted(50)
    expect([149, 150, 151].map((now) => follower.checkAckTimeout(now, 100))).toEqual([false, true, false])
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
    follower.setCounts(true)
    follower.matched(10)
    follower.setCounts(true)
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
    const { follower, grow, send } = setUp(NO_JOIN)
    grow()
    follower.mismatched(10, 0)
    expect([send().length, send({ commitIndex: 11 }).length]).toEqual([1, 0])
  })
})

describe('a snapshot', () => {
  it('is sent four parts per turn, up to a window that acknowledgments move', () => {
    const { follower, send } = setUp()
    follower.sendSnapshot({ snapshot: snapshotOf(30) })
    expect(Array.from({ length: 5 }, () => send().length)).toEqual([4, 4, 4, 4, 0])

    // Only the first is new: the others are late, for another snapshot, and for a part that was not sent.
    for (const [id, index] of [
      [1, 1],
      [1, 0],
      [2, 5],
      [1, 16],
    ] as const)
      follower.partReceived(id, index)
    expect([follower.partsReceived, send()]).toMatchObject([2, [{ index: 16 }, { index: 17 }]])
  })

  it('that is throttled is sent one part at a time, with heartbeats in between', () => {
    const { follower, send } = setUp()
    follower.sendSnapshot({ snapshot: snapshotOf(3) })
    follower.isThrottled = true
    expect([send(), send(), send({}, true)]).toMatchObject([[{ index: 0 }], [], [{ kind: 'append', canWait: false }]])
  })

  it('is not repeated because of the rejections that arrive while it is sent', () => {
    const { follower, send } = setUp()
    follower.mismatched(5, 0)
    follower.sendSnapshot({ snapshot: snapshotOf(5) })
    send()
    follower.mismatched(20, 1)
    send({ sentAt: 2 })
    follower.mismatched(0, 2)
    expect(send({ sentAt: 3 }, true)).toMatchObject([{ kind: 'append', previous: at('1a:10') }])
  })

  it("may contain the follower's own writes, so the follower is told when all nodes have stored it", () => {
    const { follower, grow, send } = setUp()
    grow()
    follower.sendSnapshot({ snapshot: new Snapshot(1, new Map(), at('1a:11'), [], [], () => {}) })
    send()
    expect(send({ allIndex: 11 })).toMatchObject([{ allIndex: 11 }])
  })

  it.each<[string, (followers: Followers) => void]>([
    ['another snapshot replaces it', (all) => all.get('b')?.sendSnapshot({ snapshot: snapshotOf(1) })],
    ['its follower rejoins', (all) => all.set('b', new FollowerProgress(1, true))],
    ['its follower leaves', (all) => all.delete('b')],
    ['its leader steps down', (all) => all.clear()],
  ])('is closed when %s, so that the table stops preserving values for it', (_name, end) => {
    const { follower } = setUp()
    const snapshot = snapshotOf(3)
    follower.sendSnapshot({ snapshot })
    end(new Followers().set('b', follower))
    expect(snapshot.done).toBe(true)
  })
})

it('the log has been sent as far as the slowest follower has been sent it', () => {
  const followers = new Followers().set('b', new FollowerProgress(4, false)).set('c', new FollowerProgress(9, false))
  expect(followers.sentIndex).toBe(3)
  followers.clear()
  expect(followers.sentIndex).toBe(Number.POSITIVE_INFINITY)
})

it.each<[string, LeaderComparison['result'], string, number]>([
  ['only the differences, each once', valuesOf(6), 'differences', 6],
  ['the whole table, if it has failed', 'checksum', 'snapshot', 9],
])('after a comparison, a follower is sent %s', (_name, result, kind, count) => {
  const { follower, send } = setUp()
  const comparison = { advance() {}, result: undefined } as LeaderComparison
  follower.sendSnapshot({ snapshot: snapshotOf(9), comparison })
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

it('a member infers a commit from an empty append too, and is sent none just to that end', () => {
  const { follower, grow, send } = setUp(NO_JOIN)
  grow()
  follower.requested(11, false)
  send()
  follower.commitIfStored = 11
  expect([send(), send({}, true), send({ commitIndex: 11 })].map(({ length }) => length)).toEqual([0, 1, 0])
})

it("further requests for an acknowledgment do not postpone a silent follower's deadline", () => {
  const { follower, send } = setUp()
  for (const sentAt of [0, 90]) send({ sentAt }, true)
  expect(follower.checkAckTimeout(100, 100)).toBe(true)
})
