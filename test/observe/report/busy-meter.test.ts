import { expect, it, vi } from 'vitest'
import { NODE_INTERNALS } from '../../../src/base/node-argument.ts'
import { BusyMeter } from '../../../src/observe/report/busy-meter.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

function setUp() {
  const clock = new FakeClock()
  const disable = vi.fn()
  const enable = vi.fn((_: (server: string, ms: number) => void) => disable)
  const pubsub = { name: 'chat', countTopics: vi.fn(() => new Map([['lobby', 10]])) }
  const internals = { clock, calls: { core: { processes: { durations: { served: { enable } } } } } }
  const meter = new BusyMeter({
    [NODE_INTERNALS]: internals,
    whereis: () => undefined,
    pubsubs: () => [pubsub],
  } as never)
  meter.start()
  const call = (server: string, ms: number) => enable.mock.lastCall?.[0](server, ms)
  return { call, clock, disable, enable, meter, pubsub }
}

it("computes a server's percentile from its last 200 calls", () => {
  const { call, meter } = setUp()
  for (let ms = 300; ms > 0; ms--) call('a', ms)
  expect(meter.servers(1)).toEqual([{ server: 'a', p99: 198, calls: 200 }])
})

it('tracks 200 servers, and makes room when one has been idle for over a minute', () => {
  const { call, clock, meter } = setUp()
  for (let i = 0; i <= 200; i++) call(`${i}`, 1)
  clock.advance(60_000)
  expect(meter.servers(1000)).toHaveLength(200)
  call('0', 1)
  clock.advance(1)
  meter.servers(1000)
  call('new', 2)
  expect(meter.servers(1000).map(({ server }) => server)).toEqual(['new', '0'])
})

it('measures topics between two readings, and measures nothing while it is stopped', () => {
  const { call, clock, disable, enable, meter, pubsub } = setUp()
  const ratesAfter = (ms: number): number[] => {
    clock.advance(ms)
    return meter.topics(5).map(({ rate }) => rate)
  }
  meter.start()
  call('a', 1)
  expect([1000, 2000, 1000].map(ratesAfter)).toEqual([[], [5], [10]])

  meter.stop()
  expect([meter.servers(5), ratesAfter(1000)]).toEqual([[], []])
  expect(pubsub.countTopics).toHaveBeenLastCalledWith(false)
  expect([enable.mock.calls.length, disable.mock.calls.length]).toEqual([1, 1])
  meter.start()
  expect([1000, 1000].map(ratesAfter)).toEqual([[], [10]])
})
