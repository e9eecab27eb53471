import { expect, it, vi } from 'vitest'
import { Conditions } from '../../../src/base/conditions.ts'
import { silentLogger } from '../../../src/base/logger.ts'
import { Capacity } from '../../../src/engines/embedded/capacity.ts'
import type { MemoryGauge } from '../../../src/engines/embedded/memory-gauge.ts'
import type { Replica } from '../../../src/engines/embedded/replication/raft/replica.ts'
import type { EngineContext } from '../../../src/store/engine/engine.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

function setUp() {
  const [clock, warn, leaveGauge, sent] = [new FakeClock(), vi.fn(), vi.fn(), [] as boolean[]]
  const conditions = new Conditions(clock)
  const logger = { ...silentLogger, warn }
  const context = { name: 'shop', host: { name: 'a', conditions }, logger, options: { heartbeat: 1000 } }
  const replica = { full: undefined, largestTable: { size: 0, bytes: 0 }, peers: new Map([['b', { client: 'b#1' }]]) }
  const usage = { resource: 'heap', share: 0, limitBytes: 2 ** 30 }
  const capacity = new Capacity(context as unknown as EngineContext, replica as unknown as Replica, {
    send: (_, notice) => sent.push(notice.length > 0),
    isLoading: () => false,
    gauge: { add: () => leaveGauge, usage: () => usage } as unknown as MemoryGauge,
  })

  const isFullAt = (share: number): boolean => {
    usage.share = share
    clock.advance(500)
    capacity.tick(clock.now())
    return replica.full !== undefined
  }
  return { capacity, conditions, replica, usage, warn, leaveGauge, sent, isFullAt }
}

it('a store is full from 70% of the memory until 65%, and warns again only after usage was below 45%', () => {
  const { isFullAt, warn } = setUp()
  expect([0.69, 0.7, 0.66, 0.64, 0.69].map(isFullAt)).toEqual([false, true, true, false, false])

  const warningsAt = (share: number): number => {
    isFullAt(share)
    return warn.mock.calls.length
  }
  expect([0.46, 0.5, 0.44, 0.49, 0.5].map(warningsAt)).toEqual([1, 1, 1, 1, 2])
})

it("a warning about the container's memory names the limit and the remedies", () => {
  const { isFullAt, usage, warn } = setUp()
  usage.resource = 'memory'
  isFullAt(0.5)
  expect(warn.mock.lastCall?.[1]).toMatch(/50% of its 1024 MiB memory limit.*`maxBytes`/)
})

it('a full node repeats its notice once per heartbeat, and withdraws it once', () => {
  const { isFullAt, sent } = setUp()
  isFullAt(0.8)
  sent.length = 0
  for (const share of [0.8, 0.8, 0.8, 0.8, 0.1, 0.1, 0.1]) isFullAt(share)
  expect(sent).toEqual([true, true, false])
})

it.each(['has room', 'restarts', 'leaves'])("a peer's notice applies until the peer %s", (event) => {
  const { capacity, isFullAt, replica } = setUp()
  capacity.noticeReceived('b', Buffer.from('b is full'))
  expect(isFullAt(0)).toBe(true)

  if (event === 'has room') capacity.noticeReceived('b', Buffer.alloc(0))
  else if (event === 'restarts') replica.peers.set('b', { client: 'b#2' })
  else replica.peers.clear()
  expect(isFullAt(0)).toBe(false)
})

it.each([{ size: 500 }, { bytes: 256 * 1024 }])('between ticks, memory is checked after a change by %j', (change) => {
  const { capacity, replica, usage } = setUp()
  usage.share = 0.8
  capacity.turnEnded()
  expect(replica.full).toBeUndefined()

  Object.assign(replica.largestTable, change)
  capacity.turnEnded()
  expect(replica.full).toContain('is full')

  usage.share = 0
  capacity.turnEnded()
  expect(replica.full).toContain('is full')
})

it.each(['has room', 'closes'])('a full store is a problem until it %s', (event) => {
  const { capacity, conditions, isFullAt, leaveGauge } = setUp()
  for (let tick = 0; tick < 50; tick++) isFullAt(0.8)
  expect(conditions.list()).toMatchObject([{ kind: 'store-full' }])

  if (event === 'closes') capacity.close()
  else isFullAt(0)
  expect([conditions.list(), leaveGauge.mock.calls.length]).toEqual([[], event === 'closes' ? 1 : 0])
})
