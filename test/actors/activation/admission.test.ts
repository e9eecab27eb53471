import { expect, it, vi } from 'vitest'
import {
  admit,
  dropCanceledCalls,
  measureBacklog,
  needsInstance,
  shedLateCalls,
} from '../../../src/actors/activation/admission.ts'
import { CONNECT_METHOD, MESSAGE_METHOD } from '../../../src/actors/protocol/connection-wire.ts'
import { AGAIN, DELETE_METHOD, REPEATED, STOP_METHOD, WAKE_METHOD } from '../../../src/actors/protocol/wire.ts'
import { CallTurn, EXCLUSIVE, LocalTurn, MOVE, TaskTurn, type Turn } from '../../../src/actors/runtime/turn.ts'

function call(more: object = {}, number = 1, caller = 1): CallTurn {
  const header = { caller, number, previous: number - 1 }
  return new CallTurn({ method: 'add', args: [], refuse: vi.fn(), ...more } as never, header as never, 'full' as never)
}

const local = (name: string) => new LocalTurn(name, 'Cart:1', () => {})

function actor(mailbox: Turn[], queue = Number.POSITIVE_INFINITY) {
  const owner = {
    address: 'Cart:1',
    type: { queue, takesConnections: true, methods: new Set(['add']) } as never,
    running: call(),
    mailbox,
    backlog: undefined,
    removeQueued(isRemoved: (turn: Turn) => boolean): Turn[] {
      const removed = owner.mailbox.filter(isRemoved)
      owner.mailbox = owner.mailbox.filter((turn) => !removed.includes(turn))
      return removed
    },
  }
  const environment = { limits: { actorMailbox: 3, mailboxBytes: 2500 } }
  const host = { environment, problems: { admitted() {}, overloaded() {} } }
  return { owner, admits: (turn: Turn): boolean => admit(owner, turn, host as never) }
}

it('a full mailbox rejects calls and exclusive functions, but not stops, moves, tasks or connection events', async () => {
  const { admits } = actor([call(), call(), call()])
  const [rejected, exclusive] = [call(), local(EXCLUSIVE)]
  expect([rejected, exclusive].map(admits)).toEqual([false, false])
  expect(rejected.call.refuse).toHaveBeenCalledOnce()
  await expect(exclusive.result).rejects.toMatchObject({ code: 'ERR_LIMIT' })

  const calls = [STOP_METHOD, DELETE_METHOD, MESSAGE_METHOD].map((method) => call({ method }))
  expect([...calls, local(MOVE), new TaskTurn('send', 'Cart:1', () => {})].filter((turn) => !admits(turn))).toEqual([])
})

it('the `queue` option counts only calls that are still wanted', () => {
  const others = [call(), local(EXCLUSIVE), call({ isCanceled: true })]
  expect(others.map((other) => actor([call(), other], 2).admits(call()))).toEqual([false, true, true])
  expect(actor([call(), call()], 2).admits(local(EXCLUSIVE))).toBe(true)
})

it('limits the bytes of the waiting calls, but lets a call of any size into an empty mailbox', () => {
  const { admits, owner } = actor([])
  const large = (length: number) => call({ args: [new Uint8Array(length)] })
  expect(admits(large(5000))).toBe(true)

  const first = large(1500)
  owner.mailbox.push(call())
  expect(admits(first)).toBe(true)
  owner.mailbox.push(first)
  expect([large(1500), call()].map(admits)).toEqual([false, true])
})

it.for([
  ['was aborted', { isWithdrawn: true }, 1],
  ['has timed out', { remainingMs: 0 }, 1],
  ['will be sent again', { remainingMs: 1 }, 2],
  ["carries a connection's message", { isWithdrawn: true, method: MESSAGE_METHOD }, 2],
] as const)('a call skips its canceled predecessor only if that is given up: it %s', ([, more, previous]) => {
  const [next, unrelated] = [call({}, 3), call({}, 3, 2)]
  const { owner } = actor([call({ isCanceled: true, ...more }, 2), unrelated, next])
  dropCanceledCalls(owner)
  expect([owner.mailbox.length, next.header.previous, unrelated.header.previous]).toEqual([2, previous, 2])
})

it('a backlog lasts until a call finishes promptly, or leaves none waiting', () => {
  const { owner } = actor([call()])
  const finishAfter = (ms: number): unknown => {
    measureBacklog(owner, call(), ms)
    return owner.backlog
  }
  const backlog = finishAfter(20)
  expect([backlog !== undefined, finishAfter(30) === backlog, finishAfter(19)]).toEqual([true, true, undefined])
  owner.mailbox = []
  expect(finishAfter(30)).toBeUndefined()
})

it('answers a canceled call that it drops, so that the call no longer counts toward any limit', () => {
  const canceled = call({ isCanceled: true })
  dropCanceledCalls(actor([canceled]).owner)
  expect(canceled.call.refuse).toHaveBeenCalledExactlyOnceWith(AGAIN)
})

it('starts an actor without data only for a method, a connect, or a forced wake that follows no deletion', () => {
  const needs = (turn: Turn, wasDeleted = false) => needsInstance(actor([]).owner, turn, wasDeleted)
  const wake = (isForced: boolean) => call({ method: WAKE_METHOD, args: [isForced] })
  expect([needs(call()), needs(call({ method: CONNECT_METHOD })), needs(wake(true))]).not.toContain(false)
  const others = [local(EXCLUSIVE), call({ method: STOP_METHOD }), call({ method: MESSAGE_METHOD }), wake(false)]
  expect([...others.map((turn) => needs(turn)), needs(wake(true), true)]).not.toContain(true)
})

/** Returns how often each call is refused, when `next` is about to run and the backlog wants late calls rejected. */
function shed(next: CallTurn, waiting: CallTurn[], hasPassed = false): number[] {
  const backlog = { mustReject: ({ leftMs }: { leftMs: number }) => leftMs < 10, typicalMs: () => 0 }
  const owner = { ...actor(waiting).owner, backlog: backlog as never }
  Object.assign(next, { queuedAt: 0, startedAt: 1000 })
  const [replies, host] = [{ hasPassed: () => hasPassed }, { problems: { overloaded() {} } }]
  // The second pass must refuse no call again.
  for (let pass = 0; pass < 2; pass++) shedLateCalls(owner, next, replies as never, host as never)
  return [next, ...waiting].map((turn) => vi.mocked(turn.call.refuse).mock.calls.length)
}

const late = (more: object = {}) => call({ remainingMs: 1, ...more })

it('sheds a late call, or else the late calls right behind it, but never the newest', () => {
  const timely = () => call({ remainingMs: 500 })
  expect(shed(late(), [late(), late()])).toEqual([1, 0, 0])
  expect(shed(timely(), [late(), late(), late()])).toEqual([0, 1, 1, 0])
  expect(shed(timely(), [late(), timely(), late(), late()])).toEqual([0, 1, 0, 0, 0])
  expect(shed(late(), [])).toEqual([0])
})

it("sheds no call that may have run before, and no connection's message", () => {
  const repeated = late()
  repeated.header = { ...repeated.header, flags: REPEATED }
  for (const next of [repeated, late({ isCanceled: true }), late({ method: MESSAGE_METHOD })]) {
    expect(shed(next, [call()])).toEqual([0, 0])
  }
  expect(shed(late(), [call()], true)).toEqual([0, 0])
})
