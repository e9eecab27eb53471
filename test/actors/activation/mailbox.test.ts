import { describe, expect, it } from 'vitest'
import { CONNECT_METHOD, MESSAGE_METHOD } from '../../../src/actors/protocol/connection-wire.ts'
import { DELETE_METHOD, REPEATED, STOP_METHOD, WAKE_METHOD } from '../../../src/actors/protocol/wire.ts'
import { defineTask } from '../../../src/index.ts'
import { range } from '../hosts.ts'
import { ADDRESS, answersOf, type Self, type Setup, startLoneHost, type TestCall } from '../lone-host.ts'

const SWEEP_MS = 5000
const MESSAGE = ['channel', 1, 'hello']

/** An actor that is running call 1. */
async function busyActor(setup: Setup = {}) {
  const actor = { self: undefined as unknown as Self }
  const host = startLoneHost({ onStart: (self) => (actor.self = self), ...setup })
  const finish = await host.occupy()
  return { ...host, finish, self: actor.self }
}

describe('a full mailbox', () => {
  const limits = { actorMailbox: 2 }

  it('rejects calls and exclusive functions', async () => {
    const { self, send } = await busyActor({ limits })
    expect(answersOf([send(), send(), send()])).toEqual(['pending', 'pending', 'ERR_LIMIT'])
    await expect(self.runExclusive(() => {})).rejects.toMatchObject({ code: 'ERR_LIMIT' })
  })

  it.for([STOP_METHOD, DELETE_METHOD, MESSAGE_METHOD])('accepts %s', async (method) => {
    const { deliver, send } = await busyActor({ limits })
    expect([send(), send(), deliver(method, MESSAGE)].at(-1)?.answer).toBe('pending')
  })

  it('accepts a move', async () => {
    const { finish, host, send } = await busyActor({ limits })
    range(2).map(() => send())
    const released = host.release(ADDRESS)
    await finish()
    expect(await released).toBe(true)
  })

  it('accepts the turn that wakes an actor for its tasks', async () => {
    const { host, send, settle } = startLoneHost({
      limits,
      onStart: (self) => defineTask(self as never, 'a', () => {}),
    })
    range(2).map(() => send())
    await expect(Promise.all([host.wakeTasks(ADDRESS), settle()])).resolves.toBeDefined()
  })
})

it('the `queue` option counts only calls that are still wanted', async () => {
  const { self, send } = await busyActor({ queue: 2 })
  void self.runExclusive(() => {})
  const [wanted, canceled] = [send(), send()]
  expect(answersOf([wanted, canceled, send()])).toEqual(['pending', 'pending', 'ERR_OVERLOADED'])

  canceled.isCanceled = true
  expect(answersOf([send(), canceled])).toEqual(['pending', 'again'])
})

it('the `queue` option does not limit exclusive functions', async () => {
  const { finish, self, send } = await busyActor({ queue: 2 })
  range(2).map(() => send())
  const result = self.runExclusive(() => 'ran')
  await finish()
  expect(await result).toBe('ran')
})

it('limits the bytes of the waiting calls, but lets a call of any size into an empty mailbox', async () => {
  const { deliver } = await busyActor({ limits: { actorMailbox: 5, mailboxBytes: 2500 } })
  const calls = [5000, 1500, 1500, 0].map((length) => deliver('run', [() => {}, new Uint8Array(length)]))
  expect(answersOf(calls)).toEqual(['pending', 'pending', 'ERR_LIMIT', 'pending'])
})

it.for([
  ['was aborted', 'run', { isWithdrawn: true }, 'ran'],
  ['has timed out', 'run', { remainingMs: 0 }, 'ran'],
  ['will be sent again', 'run', {}, 'again'],
  ["carries a connection's message", MESSAGE_METHOD, { isWithdrawn: true }, 'again'],
] as const)(
  'a call passes its dropped predecessor only if that is given up: it %s',
  async ([, method, cause, answer]) => {
    const { deliver, finish, pass, send } = await busyActor()
    const canceled = Object.assign(deliver(method, MESSAGE, { number: 2 }), { isCanceled: true }, cause)
    const [unrelated, next] = [2, 1].map((caller) => send(undefined, { caller, number: 3, previous: 2 }))
    await pass(SWEEP_MS)
    expect(canceled.answer).toBe('again')

    await finish()
    expect([unrelated?.answer, next?.answer]).toEqual(['again', answer])
  },
)

it.for([
  ['a method', 'run', [() => {}], 1],
  ['a connect', CONNECT_METHOD, ['channel', 1, 1, null], 1],
  ['a move', WAKE_METHOD, [true], 1],
  ['an alarm', WAKE_METHOD, [], 0],
  ['a message', MESSAGE_METHOD, MESSAGE, 0],
  ['a stop request', STOP_METHOD, [], 0],
] as const)('whether an actor without data starts for %s', async ([, method, args, expected]) => {
  let starts = 0
  const { deliver, settle } = startLoneHost({ onStart: () => starts++ })
  deliver(method, args)
  await settle()
  expect(starts).toBe(expected)
})

it('a move does not start an actor that has been deleted', async () => {
  let starts = 0
  const { call, deliver, settle } = startLoneHost({ onStart: () => starts++ })
  await call((self) => self.deleteSelf())
  deliver(WAKE_METHOD, [true])
  await settle()
  expect(starts).toBe(1)
})

describe('an overloaded actor', () => {
  /** Six calls of 100 ms show the actor's speed. Resolves with the answers to the calls that wait behind them. */
  async function answerBacklog(queue: (host: Awaited<ReturnType<typeof busyActor>>) => TestCall[]) {
    const host = await busyActor()
    range(6).map(() => host.send(() => host.time.advance(100)))
    const calls = queue(host)
    await host.finish()
    return answersOf(calls)
  }
  const late = (call: TestCall): TestCall => Object.assign(call, { remainingMs: 1 })

  it('sheds a late call, but never the newest', async () => {
    const answers = await answerBacklog(({ send }) => range(3).map(() => late(send())))
    expect(answers).toEqual(['ERR_OVERLOADED', 'ERR_OVERLOADED', 'ran'])
  })

  it('sheds the late calls right behind a call before that call runs', async () => {
    const answers = await answerBacklog(({ send }) => {
      const first = Object.assign(
        send(() => answersOf(behind)),
        { remainingMs: 300 },
      )
      const behind = [late(send()), late(send()), send(), late(send()), late(send())]
      return [first]
    })
    expect(answers).toEqual([['ERR_OVERLOADED', 'ERR_OVERLOADED', 'pending', 'pending', 'pending']])
  })

  it("sheds no call that may have run before, and no connection's message", async () => {
    const answers = await answerBacklog(({ deliver, send }) => [
      late(send(undefined, { flags: REPEATED })),
      late(send(undefined, { number: 1 })),
      Object.assign(late(send()), { isCanceled: true }),
      late(deliver(MESSAGE_METHOD, MESSAGE)),
      send(),
    ])
    expect(answers).toEqual(['ran', undefined, 'again', false, 'ran'])
  })

  it('sheds nothing while calls finish within 20 ms of their arrival', async () => {
    const { finish, send, time } = await busyActor()
    range(6).map(() => send(() => time.advance(3)))
    const calls = range(3).map(() => late(send()))
    await finish()
    expect(answersOf(calls)).toEqual(['ran', 'ran', 'ran'])
  })

  it('forgets its speed once no call is waiting', async () => {
    const { finish, occupy, send, time } = await busyActor()
    range(8).map(() => send(() => time.advance(100)))
    await finish()

    const finishNext = await occupy()
    const calls = range(3).map(() => late(send()))
    time.advance(100)
    await finishNext()
    expect(answersOf(calls)).toEqual(['ran', 'ran', 'ran'])
  })
})
