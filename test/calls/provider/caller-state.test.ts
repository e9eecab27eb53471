import { setImmediate } from 'node:timers/promises'
import { expect, it, vi } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { CallerState } from '../../../src/calls/provider/caller-state.ts'
import { atom } from '../../../src/erlang/term/index.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

function setUp(isLocal = false) {
  const clock = new FakeClock()
  const send = { full: false, queuedBytes: 0 }
  const peers = { linkTo: () => (isLocal ? undefined : { send }) }
  const core = { self: atom('a@host'), options: { clock, limits: { linkMax: 100 } }, peers }
  const transport = { notify: vi.fn(), whenWritable: vi.fn((): Promise<void> | undefined => undefined) }
  const caller = new CallerState({ core } as never, transport as never, isLocal ? core.self : atom('b@host'))
  return { caller, clock, send, transport }
}

it("dates calls by the fastest message, and asks once for the caller's time if they seem over 100 ms late", () => {
  const { caller, transport } = setUp()
  expect([caller.toLocalTime(0, 50), caller.toLocalTime(100, 110), caller.toLocalTime(200, 310)]).toEqual([
    50, 110, 210,
  ])
  expect(transport.notify).not.toHaveBeenCalled()
  for (const now of [311, 312]) caller.toLocalTime(200, now)
  expect(transport.notify).toHaveBeenCalledOnce()
})

it.for([
  ['keeps a clock offset that a round trip confirms', 5, 5],
  ['raises a clock offset that a round trip shows to be too low', -1, 10],
  ['lowers a clock offset that a round trip shows to be too high', 11, 10],
] as const)('%s', ([, offset, expected]) => {
  const { caller, clock, transport } = setUp()
  caller.toLocalTime(0, offset)
  caller.askTime()
  clock.advance(10)
  caller.receiveTime(clock.now() - 10)
  // This answer was not requested.
  caller.receiveTime(5000)
  expect(caller.toLocalTime(0, 50)).toBe(expected)

  caller.askTime()
  expect(transport.notify).toHaveBeenCalledTimes(2)
})

it('holds calls back for one round trip, each time that it catches up', async () => {
  const { caller } = setUp()
  for (let round = 0; round < 2; round++) {
    const work = vi.fn()
    caller.catchUp()
    expect(caller.hasBacklog).toBe(true)
    caller.defer(work)
    caller.catchUp()
    await setImmediate()
    expect(work).not.toHaveBeenCalled()

    caller.receiveTime(0)
    await setImmediate()
    expect([work.mock.calls.length, caller.hasBacklog]).toEqual([1, false])
  }
})

it('never waits for the time in a local call', () => {
  const { caller, transport } = setUp(true)
  caller.catchUp()
  expect([caller.toLocalTime(0, 500), caller.hasBacklog, transport.notify.mock.calls]).toEqual([0, false, []])
})

it('runs deferred work once and in order, and checks for room before each item', async () => {
  const { caller, transport } = setUp()
  const [first, second] = [deferred(), deferred()]
  const ran: string[] = []
  transport.whenWritable.mockReturnValueOnce(first.promise).mockReturnValueOnce(undefined)
  transport.whenWritable.mockReturnValueOnce(second.promise)
  for (const name of 'abc') caller.defer(() => ran.push(name))
  expect(ran).toEqual([])

  first.resolve()
  await setImmediate()
  expect([ran, caller.hasBacklog]).toEqual([['a'], true])
  second.resolve()
  await setImmediate()
  expect([ran.join(''), caller.hasBacklog]).toEqual(['abc', false])
})

it.for([
  [true, 51, true],
  [true, 50, false],
  [false, 51, false],
] as const)('is congested only if its connection is full and over half of its limit: %s, %i', ([full, bytes, is]) => {
  const { caller, send } = setUp()
  Object.assign(send, { full, queuedBytes: bytes })
  expect(caller.isCongested).toBe(is)
})
