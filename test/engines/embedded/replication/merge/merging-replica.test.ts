import { describe, expect, it } from 'vitest'
import type { LogEntry, MergeOperation, Operation } from '../../../../../src/engines/embedded/replication/log/log.ts'
import { encode } from '../../../../../src/erlang/term/index.ts'
import { statePrefix } from '../../../../../src/store/engine/service-keys.ts'
import { StoredEntry } from '../../../../../src/store/engine/stored-entry.ts'
import { OPTIONS, only } from '../driver.ts'
import { type DrivenNode, greet, startFollower, startLeader } from '../open/driven-node.ts'
import { append, at, put, snapshot, term } from '../peer-messages.ts'

/** `b` appends an entry, and commits it unless it is a request of `a`. */
function appendTo(a: DrivenNode, inTerm: string, operation: Operation, client = ''): void {
  const previous = a.replica.log.last
  const version = at(`${inTerm}:${previous.sequence + 1}`)
  const entry: LogEntry = { version, at: 0, client, request: 1, floor: 1, operation }
  const commitIndex = client === '' ? version.sequence : 3
  a.receive('b', append('1b', '1b:3', { term: term(inTerm), previous, entries: [entry], commitIndex }))
}

const value = (key: string, origin: string) => ({
  key,
  bytes: encode(2),
  staleAt: undefined,
  expiresAt: undefined,
  origin: at(origin),
})
const merged = (more: Partial<MergeOperation>): Operation => ({
  kind: 'merge',
  writes: [],
  discarded: [],
  vector: [],
  sessions: [],
  ...more,
})
const remove = (key: string) => put(key, { bytes: undefined })
const conflictsOf = ({ actions }: DrivenNode) =>
  actions.flatMap((it) => (it.kind === 'conflict' ? it.conflict.key : []))

/** The vector of a side that continued without the entry `1b:4`. */
const RIVAL = [at('1b:3'), at('2c:5')]

describe('a conditional write that was pending during a stall', () => {
  const [ACKNOWLEDGED, DOUBTED] = ['1 settled', '1 ERR_NO_LOADER']
  const replaced = merged({ writes: [value('k', '2c:5')] })

  it.each([
    ['fails if a rival leader has written its key', RIVAL, '3b', replaced, DOUBTED],
    ['fails if a rival leader has deleted its key', RIVAL, '3b', remove('k'), DOUBTED],
    [
      'succeeds if its value has survived the merge',
      RIVAL,
      '3b',
      merged({ writes: [value('k', '1b:4')] }),
      ACKNOWLEDGED,
    ],
    ['succeeds if the rival had it before it wrote the key', [at('1b:4'), at('2c:5')], '3b', replaced, ACKNOWLEDGED],
    ['succeeds if its own term commits it', RIVAL, '1b', remove('k'), ACKNOWLEDGED],
  ])('%s', (_name, vector, inTerm, next, outcome) => {
    const [a, write] = [startFollower(), put('k', { expected: 'absent' })]
    a.submit(write)
    appendTo(a, '1b', write, 'a#1')
    a.tick(1500)
    a.receive('b', { kind: 'merge-history', vector })
    appendTo(a, inTerm, next)
    expect(a.outcomes).toEqual([outcome])
  })
})

describe('a follower whose deletion is undone by a merge', () => {
  function restore(key: string, deletion: Operation, vector = RIVAL): DrivenNode {
    const a = startFollower()
    for (const operation of [put(key), deletion]) appendTo(a, '1b', operation)
    a.receive('b', { kind: 'merge-history', vector })
    // The value is written twice, as it is when a third side joins.
    for (const inTerm of ['3b', '4b']) appendTo(a, inTerm, merged({ writes: [value(key, '2c:5')] }))
    return a
  }

  it('reports the conflict once, and every change', () => {
    const a = restore('k', remove('k'))
    expect(conflictsOf(a)).toEqual(['k'])
    expect(a.actions.filter(({ kind }) => kind === 'change')).toHaveLength(4)
  })

  it('reports nothing if the value was written after the deletion', () => {
    expect(conflictsOf(restore('k', remove('k'), [at('1b:5'), at('2c:5')]))).toEqual([])
  })

  it('reports nothing if the value had only expired', () => {
    expect(conflictsOf(restore('k', { kind: 'expire', expired: [{ key: 'k', version: at('1b:4') }] }))).toEqual([])
  })

  it('reports nothing for the state of a service, which merges its own changes', () => {
    const key = `${statePrefix('orders')}k`
    expect(conflictsOf(restore(key, remove(key)))).toEqual([])
  })
})

describe('a node that uploads its state', () => {
  /** `a` has written one key and deleted another, and `b` has written both. */
  function startUploading(): DrivenNode {
    const a = startFollower()
    for (const operation of [put('written'), put('deleted'), remove('deleted')]) appendTo(a, '1b', operation)
    a.receive('b', { kind: 'leave' })
    expect(a.replica.isTransferringState).toBe(false)
    a.receive('b', { kind: 'merge-request', joinId: 2, vector: RIVAL })
    return a
  }

  const discard = (a: DrivenNode, joinId: number) =>
    a.receive('b', { kind: 'merge-discarded', joinId, discarded: [{ key: 'written', version: at('1b:4') }] })

  function install(a: DrivenNode, joinId: number): void {
    const entries = ['written', 'deleted'].map(
      (key) => new StoredEntry(OPTIONS.reader, key, at('2c:5'), encode(2), undefined, undefined),
    )
    a.receive('b', snapshot('3b', '3b:9', { joinId, entries }))
  }

  it("reports its discarded writes and deletions once, when it has the leader's snapshot", () => {
    const a = startUploading()
    discard(a, 2)
    expect([conflictsOf(a), a.replica.isTransferringState]).toEqual([[], true])
    for (let copy = 0; copy < 2; copy++) install(a, 2)
    expect([conflictsOf(a), a.replica.isTransferringState]).toEqual([['written', 'deleted'], false])
  })

  it('forgets the upload and its verdicts when it joins again', () => {
    const a = startUploading()
    discard(a, 2)
    a.receive('b', { kind: 'leave' })
    discard(a, 2)
    expect(a.receive('b', { kind: 'merge-part-received', joinId: 2, index: 0 })).toEqual([])
    expect(a.replica.isTransferringState).toBe(false)

    a.receive('b', snapshot('3b', '3b:9', { joinId: 3, last: undefined }))
    expect(a.replica.isTransferringState).toBe(true)
    install(a, 3)
    expect(conflictsOf(a)).toEqual(['deleted'])
  })
})

it('a node that compares its table for a merge is transferring its state', () => {
  const a = startFollower()
  appendTo(a, '1b', put('x'))
  a.receive('b', { kind: 'leave' })
  const step = { kind: 'start', vector: RIVAL, seed: 1, isForMerge: true } as const
  a.receive('b', { kind: 'compare', term: term('2b'), id: 1, joinId: 2, step })
  expect(a.replica.isTransferringState).toBe(true)
})

it('a follower remembers the other side of a merge, and tells a later leader that lacks it', () => {
  const a = startFollower()
  appendTo(a, '3b', merged({ vector: RIVAL }))
  greet(a, 'c', { isLeader: true })
  a.disconnect('b')
  const sent = a.receive('c', { kind: 'merge-request', joinId: 2, vector: [at('3b:4'), at('1b:3')] })
  expect(only('merge-history', sent).map(({ vector }) => vector)).toContainEqual(RIVAL.map((it) => ({ ...it })))
})

it('a leader forwards the history of a merge to its followers, which may have deletions to report', () => {
  const sent = startLeader().receive('b', { kind: 'merge-history', vector: RIVAL })
  expect(only('merge-history', sent)).toContainEqual({ kind: 'merge-history', vector: RIVAL, to: 'c' })
})
