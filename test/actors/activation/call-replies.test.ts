import { expect, it, vi } from 'vitest'
import { dropReplies, mustRun, saveReply } from '../../../src/actors/activation/call-replies.ts'
import { AGAIN, REPEATED } from '../../../src/actors/protocol/wire.ts'
import { CallTurn } from '../../../src/actors/runtime/turn.ts'

function setUp(callFields: object = {}, flags = 0) {
  const [check, skip, store, add, storesLargeReply] = [vi.fn(), vi.fn(), vi.fn(), vi.fn(), vi.fn()]
  const replies = { check, skip, store, add, storesLargeReply, acknowledge() {}, needsReceipt: () => false }
  const record = { replies, save: vi.fn(), afterCommit: vi.fn() }
  const actor = { record, type: { methods: new Set(['add']) }, host: { environment: { wallClock: () => 0 } } }
  const call = { method: 'add', isAbandoned: () => false, refuse: vi.fn(), reply: vi.fn(), ...callFields }
  return { actor, call, record, replies, turn: new CallTurn(call as never, { flags } as never, undefined as never) }
}

it.for([
  ['lets later calls pass if its caller has given up', true, 1],
  ['keeps its place if it will be sent again', false, 0],
] as const)('an abandoned call does not run, and %s', ([, isWithdrawn, skips]) => {
  const { actor, call, replies, turn } = setUp({ isAbandoned: () => true, isWithdrawn })
  replies.check.mockReturnValue('run')
  expect([mustRun(actor as never, turn), call.refuse.mock.calls, replies.skip.mock.calls.length]).toEqual([
    false,
    [[AGAIN]],
    skips,
  ])
})

it('a call that has run gets its earlier reply, once that reply is committed', () => {
  const { actor, call, record, replies, turn } = setUp()
  replies.check.mockReturnValue([1, false, 'earlier'])
  replies.store.mockReturnValue(true)
  expect([mustRun(actor as never, turn), turn.outcome, call.reply.mock.calls]).toEqual([false, 'earlier', []])
  expect(record.save).toHaveBeenCalledBefore(record.afterCommit)
})

it.for([
  ['not stored for a read', false, 0, false],
  ['stored for a change', true, 0, true],
  ['stored for a repeated read', false, REPEATED, true],
] as const)('a reply is %s', ([, isChange, flags, isStored]) => {
  const { actor, record, replies, turn } = setUp({}, flags)
  turn.finish(false, 'result')
  saveReply(actor as never, turn, isChange)
  expect(replies.add).toHaveBeenCalledExactlyOnceWith(turn.header, false, 'result', isStored, 0)
  expect(record.save).toHaveBeenCalledTimes(isStored ? 1 : 0)
})

it.for([true, false])("a canceled call's outcome is kept for another attempt unless it is an error: %s", (isError) => {
  const { actor, replies, turn } = setUp({ isCanceled: true })
  turn.finish(isError, 'outcome')
  expect([saveReply(actor as never, turn, false), replies.add.mock.calls.length]).toEqual([!isError, isError ? 0 : 1])
})

it.for([
  [true, true, false, 1],
  [false, true, false, 0],
  [true, false, false, 0],
  [true, true, true, 0],
] as const)(
  'a receipt causes a commit only if a running actor drops its large reply: %j',
  ([isRunning, before, after, saves]) => {
    const { actor, record, replies } = setUp()
    replies.storesLargeReply.mockReturnValueOnce(before).mockReturnValueOnce(after)
    dropReplies({ ...actor, isRunning } as never, 1, 1)
    expect(record.save).toHaveBeenCalledTimes(saves)
  },
)
