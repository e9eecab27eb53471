import { setImmediate } from 'node:timers/promises'
import { expect, it, vi } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { CallTransport } from '../../../src/calls/protocol/transport.ts'
import { CallerState } from '../../../src/calls/provider/caller-state.ts'
import type { Link } from '../../../src/erlang/link/link.ts'
import { atom } from '../../../src/erlang/term/index.ts'
import { internalsOf } from '../../../src/node/internals.ts'
import { openScene } from '../../observe/fake-time-scene.ts'

const PROCESS = atom('test_calls')

/** What `a` knows about its caller. The test answers for that caller, and reads what has reached it. */
async function setUp(isLocal = false) {
  const { a, b, elapse } = await openScene()
  const { core, served } = internalsOf(a).calls
  const messages: unknown[] = []
  const transport = new CallTransport(core, (_, message) => messages.push(message), PROCESS)
  new CallTransport(internalsOf(b).calls.core, (_, message) => messages.push(message), PROCESS)
  const caller = new CallerState(served, transport, atom(isLocal ? a.name : b.name))
  const countQuestions = async (): Promise<number> => {
    await a.ping(b.name)
    return messages.length
  }
  return { caller, clock: core.options.clock, core, countQuestions, elapse, transport }
}

it("dates calls by the fastest message, and asks once for the caller's time if they seem over 100 ms late", async () => {
  const { caller, countQuestions } = await setUp()
  expect([caller.toLocalTime(0, 50), caller.toLocalTime(100, 110), caller.toLocalTime(200, 310)]).toEqual([
    50, 110, 210,
  ])
  expect(await countQuestions()).toBe(0)
  for (const now of [311, 312]) caller.toLocalTime(200, now)
  expect(await countQuestions()).toBe(1)
})

it.for([
  ['keeps a clock offset that a round trip confirms', 125, 125],
  ['raises a clock offset that a round trip shows to be too low', -1, 250],
  ['lowers a clock offset that a round trip shows to be too high', 251, 250],
] as const)('%s', async ([, offset, expected]) => {
  const { caller, clock, countQuestions, elapse } = await setUp()
  caller.toLocalTime(0, offset)
  caller.askTime()
  await elapse(0.25)
  caller.receiveTime(clock.now() - 250)
  // This answer was not requested.
  caller.receiveTime(5000)
  expect(caller.toLocalTime(0, 300)).toBe(expected)

  caller.askTime()
  expect(await countQuestions()).toBe(2)
})

it('holds calls back for one round trip, each time that it catches up', async () => {
  const { caller, countQuestions } = await setUp()
  const ran: number[] = []
  for (const round of [1, 2]) {
    caller.catchUp()
    caller.defer(() => ran.push(round))
    caller.catchUp()
    expect([await countQuestions(), ran.length, caller.hasBacklog]).toEqual([round, round - 1, true])

    caller.receiveTime(0)
    await setImmediate()
    expect([ran.length, caller.hasBacklog]).toEqual([round, false])
  }
})

it('never waits for the time in a local call', async () => {
  const { caller, countQuestions } = await setUp(true)
  caller.catchUp()
  expect([caller.toLocalTime(0, 500), caller.hasBacklog, await countQuestions()]).toEqual([0, false, 0])
})

it('runs deferred work once and in order, and checks for room before each item', async () => {
  const { caller, transport } = await setUp()
  const whenWritable = vi.spyOn(transport, 'whenWritable')
  const [first, second] = [deferred(), deferred()]
  const ran: string[] = []
  whenWritable.mockReturnValueOnce(first.promise).mockReturnValueOnce(undefined)
  whenWritable.mockReturnValueOnce(second.promise)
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
  [true, 1, true],
  [true, 0, false],
  [false, 1, false],
] as const)(
  'is congested only if its connection is full and over half of its limit: %s, %i',
  async ([full, excess, is]) => {
    const { caller, core } = await setUp()
    const { send } = core.peers.linkTo(caller.node) as Link
    using _full = vi.spyOn(send, 'full', 'get').mockReturnValue(full)
    using _queued = vi.spyOn(send, 'queuedBytes', 'get').mockReturnValue(core.options.limits.linkMax / 2 + excess)
    expect(caller.isCongested).toBe(is)
  },
)
