import { describe, expect, it } from 'vitest'
import { type Outcome, VersionVector } from '../../../../../src/engines/embedded/replication/log/log.ts'
import {
  AppliedRequests,
  replacementEntries,
} from '../../../../../src/engines/embedded/replication/merge/applied-requests.ts'
import { Version } from '../../../../../src/store/engine/version.ts'
import { at } from '../peer-messages.ts'

it('a request is over if it has an outcome or is below the floor, but not while its client may resend it', () => {
  const outcome = { version: new Version(1, 'a', 1), changed: [true], refused: undefined }
  const requests = new AppliedRequests([{ client: 'c', floor: 2, outcomes: [[3, outcome]] }], new VersionVector())

  expect([1, 2, 3, 4].map((request) => requests.isOver({ client: 'c', request }))).toEqual([true, false, true, false])
  expect(requests.isOver({ client: 'other', request: 1 })).toBe(false)
})

/** A side that has seen `1a:1`, and has the outcomes of these requests of one client. It has abandoned earlier ones. */
function sideWith(outcomes: Record<number, Partial<Outcome> & Pick<Outcome, 'version'>>): AppliedRequests {
  const all = Object.entries(outcomes).map(
    ([id, it]) => [Number(id), { changed: [true], refused: undefined, ...it }] as const,
  )
  return new AppliedRequests([{ client: 'c', floor: all[0]?.[0] ?? 1, outcomes: all }], VersionVector.of([at('1a:1')]))
}

it.each([
  ['1a:1', false],
  ['1a:2', true],
])('a write depends on an unseen one if a chain of resent writes leads to it (from %s)', (first, isUnseen) => {
  const here = sideWith({
    1: { version: at('1a:3'), expected: at(first) },
    2: { version: at('1a:4'), expected: at('1a:3') },
  })
  const there = sideWith({ 1: { version: at('2b:2') }, 2: { version: at('2b:3') } })
  expect(here.dependsOnUnseen(at('1a:4'), there)).toBe(isUnseen)
})

it("a cycle in a peer's outcomes ends the search for an unseen write", () => {
  const here = sideWith({ 1: { version: at('1a:3'), expected: at('1a:3') } })
  expect(here.dependsOnUnseen(at('1a:3'), sideWith({ 1: { version: at('2b:2') } }))).toBe(false)
})

describe('a write whose key the other side lacks', () => {
  const value = { key: 'k', origin: at('1a:3') }
  const isUndone = (outcome: Partial<Outcome>, there: AppliedRequests, deletion?: Version) =>
    sideWith({ 2: { version: value.origin, ...outcome } }).isUndone(value, there, deletion)
  const applied = sideWith({ 2: { version: at('2b:2') } })

  it("is undone by its client's later deletion, whatever it has replaced, but not by an earlier one", () => {
    const replacing = { replaced: at('1a:2') }
    expect(isUndone(replacing, sideWith({ 3: { version: at('2b:2') } }), at('2b:2'))).toBe(true)
    expect(isUndone(replacing, sideWith({ 1: { version: at('2b:2') } }), at('2b:2'))).toBe(false)
  })

  it('is undone if that side has applied it too, unless it was conditional on an unseen write', () => {
    expect(isUndone({ replaced: at('1a:2') }, applied)).toBe(true)
    expect(isUndone({ expected: at('1a:2') }, applied)).toBe(false)
  })

  it('follows a refusal of its resent copy only if that was for its key, and it has replaced a shared value', () => {
    const refusedFor = (key: string) => sideWith({ 2: { version: at('2b:2'), refused: { key } as Outcome['refused'] } })
    expect(isUndone({ replaced: at('1a:1') }, refusedFor('k'))).toBe(true)
    expect(isUndone({ replaced: at('1a:1') }, refusedFor('other'))).toBe(false)
    expect(isUndone({}, refusedFor('k'))).toBe(false)
  })
})

it('an upload tells the leader what a write has replaced, if that is known and the leader has not seen the write', () => {
  const outcomes = [
    ['1a:2', at('1a:1')],
    ['2b:3', undefined],
    ['2b:4', at('2b:3')],
  ] as const
  const session = {
    ...{ client: 'c', floor: 1 },
    outcomes: outcomes.map(
      ([version, replaced], id) =>
        [id, { version: at(version), ...(replaced && { replaced }), changed: [true], refused: undefined }] as const,
    ),
  }
  const entries = [...replacementEntries([session], VersionVector.of([at('1a:2')]))]
  expect(entries).toMatchObject([{ version: at('2b:4'), origin: at('2b:3') }])

  const replacesUnseen = (key: string) =>
    new AppliedRequests(
      [],
      new VersionVector(),
      entries.map((entry) => ({ ...entry, key })),
    ).replacesUnseen(at('2b:4'), sideWith({}))
  expect([replacesUnseen(entries[0]?.key as string), replacesUnseen('value')]).toEqual([true, false])
})
