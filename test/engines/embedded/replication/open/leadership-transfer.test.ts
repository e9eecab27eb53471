import { expect, it } from 'vitest'
import {
  LeadershipTransfer,
  TransferAcceptance,
} from '../../../../../src/engines/embedded/replication/open/leadership-transfer.ts'
import type { TickScheduler } from '../../../../../src/engines/embedded/replication/replica/tick-scheduler.ts'

const HEARTBEAT_MS = 1000
const BUSY = { isBusy: true, isResponsive: false } as TickScheduler
const RESPONSIVE = { isBusy: false, isResponsive: true } as TickScheduler

it('only a busy leader offers its leadership, at most once a minute', () => {
  const transfer = new LeadershipTransfer(BUSY, HEARTBEAT_MS, 0)
  expect([59_999, 60_000, 119_999, 120_000].map((now) => transfer.isDue(now))).toEqual([false, true, false, true])
  expect(new LeadershipTransfer(RESPONSIVE, HEARTBEAT_MS, 0).isDue(60_000)).toBe(false)
})

it('the first timely reply to each offer wins, is told once to take over, and has half a heartbeat to do so', () => {
  const transfer = new LeadershipTransfer(BUSY, HEARTBEAT_MS, 0)
  for (const offeredAt of [100_000, 200_000]) {
    transfer.isDue(offeredAt)
    transfer.answered('b', offeredAt + 499)
    transfer.answered('c', offeredAt + 499)
    transfer.isDue(offeredAt + 998)
    expect([transfer.successor, transfer.claimTakeover(), transfer.claimTakeover()]).toEqual(['b', true, false])

    transfer.isDue(offeredAt + 999)
    transfer.answered('c', offeredAt + 999)
    expect(transfer.successor).toBeUndefined()
  }
})

it('a responsive follower takes over once, from the leader whose offer it accepted within the last heartbeat', () => {
  const acceptance = new TransferAcceptance(RESPONSIVE, HEARTBEAT_MS)
  const takesOver = (leader: string, afterMs: number) => {
    acceptance.accept('a', 5000)
    return acceptance.consumeTakeOver(leader, 5000 + afterMs)
  }

  expect([takesOver('b', 0), takesOver('a', 1000), takesOver('a', 999)]).toEqual([false, false, true])
  expect(acceptance.consumeTakeOver('a', 5999)).toBe(false)
  expect(new TransferAcceptance(BUSY, HEARTBEAT_MS).accept('a', 0)).toBe(false)
})
