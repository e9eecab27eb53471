import { expect, it } from 'vitest'
import { decodeHello, encodeRank, type Rank } from '../../../../../src/engines/embedded/replication/log/rank.ts'

const hello = { kind: 'hello', setup: '', client: 'a#1', isLeader: false, highestTerm: 1, wantsReply: false } as const

it.each<[number, Rank, boolean]>([
  [0, { kind: 'leaving-leader', hasSuccessor: false }, false],
  [1, { kind: 'leaving-leader', hasSuccessor: true }, false],
  [1_800_000_000_000, { kind: 'normal', openedAt: 1_800_000_000_000 }, false],
  [2 ** 47, { kind: 'leaving-follower' }, false],
  [2 ** 48, { kind: 'disk-fault' }, true],
  [2 ** 53 - 8, { kind: 'stale', position: 7 }, true],
])('released nodes send %i for %j', (openedAt, rank, canStandAside) => {
  expect(encodeRank(rank)).toBe(openedAt)
  expect(decodeHello({ ...hello, openedAt, hasData: true })).toMatchObject({ rank, isStandingAside: false })
  expect(decodeHello({ ...hello, openedAt, hasData: false })).toMatchObject({
    hasData: canStandAside,
    isStandingAside: canStandAside,
  })
})
