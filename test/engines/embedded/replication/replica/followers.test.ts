import { expect, it } from 'vitest'
import type { LeaderComparison } from '../../../../../src/engines/embedded/replication/log/comparison.ts'
import { Log } from '../../../../../src/engines/embedded/replication/log/log.ts'
import { Snapshot } from '../../../../../src/engines/embedded/replication/log/snapshot.ts'
import { type AppendHead, FollowerProgress } from '../../../../../src/engines/embedded/replication/replica/followers.ts'
import { Version } from '../../../../../src/store/engine/version.ts'
import { put } from '../peer-messages.ts'

const at = (sequence: number): Version => new Version(1, 'a', sequence)
const STATE = { entries: new Map(), lastIncluded: at(50), vector: [], sessions: [] }

it('a stale rejection does not cause a snapshot to be resent', () => {
  const log = new Log()
  log.reset(at(50))
  let snapshots = 0
  const snapshot = () => ({ snapshot: new Snapshot(++snapshots, STATE, () => {}) })
  const fill = (follower: FollowerProgress, sentAt: number, heartbeat: boolean) => {
    const head = {
      ...{ term: at(0), commitIndex: 50, allIndex: 0, acceptsWrites: true, termStart: 1, sentAt },
    }
    return [...follower.nextMessages(log, head satisfies AppendHead, heartbeat, snapshot)].map(({ kind }) => kind)
  }
  const follower = new FollowerProgress(51)
  expect(fill(follower, 1, true)).toEqual(['append'])
  expect(fill(follower, 2, true)).toEqual(['append'])
  follower.mismatched(0, 1)
  expect(fill(follower, 3, false)).toEqual(['snapshot'])
  // The reply to the second message, which was still in flight.
  follower.mismatched(0, 2)
  expect(fill(follower, 4, true)).toEqual(['append'])
  expect(snapshots).toBe(1)
  // The follower has not received the snapshot.
  follower.mismatched(0, 4)
  expect(fill(follower, 5, false)).toContain('snapshot')
})

it('a follower is sent a new commit index only if it cannot infer it', () => {
  const log = new Log()
  log.reset(at(50))
  log.append({ version: at(51), at: 0, client: '', request: 0, floor: 0, operation: { kind: 'none' } })
  const follower = new FollowerProgress(51)
  follower.matched(50)
  follower.commitIfStored = 51
  const fill = (commitIndex: number) => {
    const head = {
      ...{ term: at(0), commitIndex, allIndex: 0, acceptsWrites: true, termStart: 1, sentAt: 1 },
    }
    return [...follower.nextMessages(log, head satisfies AppendHead, false, () => expect.unreachable())]
  }
  expect(fill(50)).toMatchObject([{ commitIndex: 50, commitIfStored: 51, entries: [{ version: at(51) }] }])
  expect(fill(51)).toEqual([])
  // Received, but not on disk yet.
  follower.matched(50, false)
  expect(fill(51)).toMatchObject([{ commitIndex: 51, entries: [] }])
})

it('what a follower acknowledged without a disk does not count once its disk works again', () => {
  const follower = new FollowerProgress(1)
  follower.setStoring(false)
  follower.matched(10, false)

  follower.setStoring(true)
  follower.matched(4)
  expect(follower.matchIndex).toBe(4)
})

const HEAD: AppendHead = {
  ...{ term: at(0), commitIndex: 0, allIndex: 0, acceptsWrites: true, termStart: 1, sentAt: 1 },
}

it('a silent follower is sent a bounded window, which its acknowledgments and a rejection open again', () => {
  const log = new Log()
  const operation = put('x', { bytes: new Uint8Array(1 << 20) })
  for (let index = 1; index <= 30; index++)
    log.append({ version: at(index), at: 0, client: '', request: 0, floor: 0, operation })
  const follower = new FollowerProgress(1)
  follower.matched(0)
  const sendEntries = () =>
    [...follower.nextMessages(log, HEAD, false, () => expect.unreachable())].flatMap(({ entries }) =>
      entries.map(({ version }) => version.sequence),
    )

  expect(sendEntries()).toEqual([1, 2, 3, 4, 5, 6, 7, 8])
  follower.matched(2)
  expect(sendEntries()).toEqual([9, 10])
  follower.matched(3)
  expect(sendEntries()).toEqual([11])

  follower.mismatched(5, 1)
  expect(sendEntries()).toEqual([])
  follower.matched(5)
  expect(sendEntries()).toEqual([6, 7, 8, 9, 10, 11, 12, 13])
})

it('a follower that reports conflicting entries gets one snapshot, and no reply counts until that is complete', () => {
  const log = new Log()
  log.reset(at(50))
  const follower = new FollowerProgress(51)
  const copy = () => ({ snapshot: new Snapshot(1, STATE, () => {}) })
  const send = () => [...follower.nextMessages(log, HEAD, true, copy)].map(({ kind }) => kind)

  follower.mismatched(51, 1)
  expect([send(), send()]).toEqual([['snapshot', 'append'], ['append']])

  const comparison = { advance() {} } as LeaderComparison
  follower.mismatched(0, 2)
  expect([...follower.nextMessages(log, HEAD, false, () => ({ ...copy(), comparison }))]).toEqual([])
  follower.matched(50)
  expect(follower.matchIndex).toBe(0)
})
