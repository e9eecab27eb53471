import { setImmediate } from 'node:timers/promises'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import type { Term } from '../../../src/erlang/term/index.ts'
import { HEAD } from '../../../src/store/engine/service-keys.ts'
import { CallProcessor, type CallProcessorHost } from '../../../src/store/services/call-processor.ts'
import type { DraftChanges } from '../../../src/store/services/draft.ts'
import { unchanged, withReplayToken } from '../../../src/store/services/reply-wrappers.ts'
import { ContextProbe } from '../../support/context-probe.ts'

/** An instance that keeps its state in a map, and commits writes only when the test allows it. */
function scene(handle: (processor: CallProcessor, request: Term) => unknown, stored = new Map<string, Term>()) {
  const answers: [number, Term][] = []
  const later: (() => void)[] = []
  const writes: { changes: DraftChanges; done: () => void }[] = []
  const host: CallProcessorHost = {
    fence: 1,
    id: 1,
    read: (key) => stored.get(key),
    has: (key) => stored.has(key),
    entries: () => stored,
    handle: (request) => handle(processor, request),
    recall: (note) => `recalled ${note}`,
    toAnswer: (value, isError) => ({ isError, value: value as Term, size: 0 }),
    answer: (_client, number, { value }) => answers.push([number, value]),
    write: (changes, _head, done) => {
      writes.push({ changes, done: () => done({} as never) })
    },
    isCurrent: () => true,
    later: (run) => later.push(run),
    lost: () => expect.unreachable(),
  }
  const processor: CallProcessor = new CallProcessor(host, 'absent')
  return {
    answers,
    host,
    later,
    processor,
    stored,
    writes,
    call: (number: number, request: Term = '', slot = 0) => processor.receive('client', [{ slot, number, request }]),
    /** Starts the next write. */
    turn() {
      for (const run of later.splice(0)) run()
    },
    /** Completes the oldest write. */
    store() {
      const { changes, done } = writes.shift() as (typeof writes)[0]
      for (const [key, value] of changes) stored.set(key, value as Term)
      done()
    },
  }
}

const count = (processor: CallProcessor): number => {
  const next = ((processor.draft.read('count') ?? 0) as number) + 1
  processor.draft.set('count', next)
  return next
}

describe('the call processor', () => {
  it('has one write in flight at a time, however many changes asked for it', () => {
    const { call, later, turn, writes } = scene(count)
    call(1)
    call(2)
    later.shift()?.()
    call(3)
    turn()
    expect(writes).toHaveLength(1)
  })

  it('stores a replay token for a large reply, from which the next instance rebuilds the reply', () => {
    const first = scene((processor) => withReplayToken(`long ${count(processor)}`, 'short'))
    first.call(1)
    first.turn()
    first.store()
    expect(first.answers).toEqual([[1, 'long 1']])
    const second = scene(count, first.stored)
    second.call(1)
    second.turn()
    expect([second.answers, second.stored.get('count')]).toEqual([[[1, 'recalled short']], 1])
  })

  it("rebuilds a reply outside the caller's async context", async () => {
    using probe = new ContextProbe()
    const first = scene((processor) => withReplayToken(count(processor), 'token'))
    first.call(1)
    first.turn()
    first.store()
    const { call, host, turn } = scene(count, first.stored)
    host.recall = probe.none('recall')
    probe.as('acme', () => {
      call(1)
      turn()
    })
    await probe.verify()
  })

  it('does not reply from a state that a snapshot has replaced, even before it is told of the change', () => {
    const { answers, call, host, store, stored, turn } = scene((processor, request) =>
      request === 'count' ? count(processor) : processor.draft.read('count'),
    )
    const lost = vi.spyOn(host, 'lost').mockImplementation(() => {})
    call(1, 'count')
    turn()
    store()

    stored.set(HEAD, [2, 1, 2]).set('count', 7)
    call(2, 'read')
    turn()
    expect([answers, lost.mock.calls.length]).toEqual([[[1, 1]], 1])
  })

  it('does not store read-only replies, and does not delay early replies', async () => {
    const later = { early: () => {}, late: () => {} }
    const { answers, call, processor, store, turn, writes } = scene((processor, request) => {
      if (request === 'count') return count(processor)
      const key = request as keyof typeof later
      return new Promise((resolve) => {
        later[key] = () => resolve(unchanged(key, { early: key === 'early' }))
      })
    })
    processor.allowOverlap()
    call(1, 'early', 1)
    call(2, 'late', 2)
    call(3, 'count', 3)
    later.early()
    later.late()
    await Promise.resolve()
    await Promise.resolve()
    expect(answers).toEqual([[1, 'early']])
    turn()
    expect([...(writes[0]?.changes.keys() ?? [])].filter((key) => key.includes('answer'))).toHaveLength(1)
    store()
    expect(answers).toEqual([
      [1, 'early'],
      [3, 1],
      [2, 'late'],
    ])
  })

  it('applies backpressure while the pending changes fill a write', () => {
    const sizes: number[] = []
    const { answers, call, store, turn, writes } = scene((processor, request) => {
      processor.draft.set(`${request}`, '', 10 * 1024 * 1024)
      return request
    })
    for (const number of [1, 2, 3, 4, 5]) call(number, number, number)
    while (answers.length < 5) {
      turn()
      sizes.push([...(writes[0]?.changes.keys() ?? [])].filter((key) => /^\d$/.test(key)).length)
      store()
    }
    expect([sizes, answers.map(([number]) => number)]).toEqual([
      [2, 2, 1],
      [1, 2, 3, 4, 5],
    ])
  })
})

/** Each call counts, and the request `slow` then waits for `result`. */
function slowScene() {
  const result = deferred<string>()
  const given = scene((processor, request) => {
    const counted = count(processor)
    return request === 'slow' ? result.promise : counted
  })
  onTestFinished(() => given.processor.end())
  const settle = async (): Promise<void> => {
    for (await setImmediate(); given.later.length + given.writes.length > 0; await setImmediate()) {
      given.turn()
      if (given.writes.length > 0) given.store()
    }
  }
  return { ...given, result, settle }
}

describe('a running handler', () => {
  it('is not started again by a resend, and an outdated resend is not run either', async () => {
    const { answers, call, result, settle, stored } = slowScene()
    for (let i = 0; i < 2; i++) call(2, 'slow')
    await settle()
    result.resolve('done')
    await settle()
    call(1)
    await settle()
    expect([stored.get('count'), answers]).toEqual([
      1,
      [
        [2, 'done'],
        [1, null],
      ],
    ])
  })

  it('is not repeated by a resend if it then fails', async () => {
    const { answers, call, result, settle } = slowScene()
    for (let i = 0; i < 2; i++) call(1, 'slow')
    result.reject('declined')
    await settle()
    expect(answers).toEqual([[1, 'declined']])
  })

  it('holds back later calls, except for those that were given up or dropped', async () => {
    const { answers, call, processor, result, settle, stored } = slowScene()
    call(1, 'slow')
    call(2, '', 1)
    call(3, '', 2)
    call(4, '', 1)
    processor.receive('remote', [{ slot: 0, number: 9, request: '' }])
    processor.dropWaiting((client) => client === 'remote')
    await settle()
    expect([answers, stored.get('count')]).toEqual([[], undefined])

    result.resolve('done')
    await settle()
    expect(answers.join(' ')).toBe('1,done 3,2 4,3')
  })

  it('does not delay the commit and the reply of an earlier call', async () => {
    const { answers, call, settle, stored } = slowScene()
    call(1)
    call(2, 'slow', 1)
    await settle()
    expect([answers, stored.get('count')]).toEqual([[[1, 1]], 1])
  })

  it('lets the next start before its own changes are committed', async () => {
    const { answers, call, processor, result } = slowScene()
    call(1, 'slow')
    call(2, '', 1)
    result.resolve('done')
    await setImmediate()
    expect([answers, processor.draft.read('count')]).toEqual([[], 2])
  })

  it.each(['resolve', 'reject'] as const)(
    "can %s without affecting its slot's next call, if they overlap",
    async (end) => {
      const { answers, call, processor, result, settle } = slowScene()
      processor.allowOverlap()
      call(1, 'slow')
      call(2)
      await settle()
      result[end]('abandoned')
      await settle()
      call(2)
      await settle()
      expect(answers).toEqual([
        [2, 2],
        [2, 2],
      ])
    },
  )

  it('is tracked until it has returned, and a draining processor starts no further call', async () => {
    const { answers, call, processor, result, settle } = slowScene()
    const done: unknown[] = []
    call(1, 'slow')
    processor.drain(() => done.push('drained'))
    const isRunning = processor.trackHandlers()
    call(2, '', 1)
    await settle()
    expect([done, isRunning()]).toEqual([['drained'], true])
    result.resolve('done')
    await settle()
    expect([answers, isRunning()]).toEqual([[[1, 'done']], false])
  })
})

it.each(['before', 'during'])('a processor that loses its head %s a write stops once, and sends no reply', (when) => {
  const { answers, call, host, processor, store, turn, writes } = scene(count)
  const lost = vi.spyOn(host, 'lost').mockImplementation(() => {})
  call(1)
  processor.headChanged([1, 1, host.id], {} as never)
  expect(lost).not.toHaveBeenCalled()

  if (when === 'during') turn()
  for (let i = 0; i < 2; i++) processor.headChanged([2, 1, 2], {} as never)
  if (when === 'during') store()
  call(2)
  turn()
  expect([answers, writes, lost.mock.calls.length, processor.draft.read('count')]).toEqual([[], [], 1, 1])
})

it.each(['its write fails', 'it is no longer current'])('a processor stops without a reply if %s', (event) => {
  const { answers, call, host, turn } = scene(event === 'its write fails' ? count : () => 'read')
  const lost = vi.spyOn(host, 'lost').mockImplementation(() => {})
  host.write = (_changes, _head, done) => done(undefined, new Error('fenced'))
  host.isCurrent = () => false
  call(1)
  turn()
  expect([answers, lost.mock.calls.length]).toEqual([[], 1])
})

it('a handler that throws leaves no change', () => {
  const fail = (processor: CallProcessor): never => {
    throw count(processor)
  }
  const { answers, call, turn, writes } = scene(fail)
  call(1)
  turn()
  expect([answers, writes]).toEqual([[[1, 1]], []])
})

it('a handler that throws gets its reply only after the changes that it has read are committed', () => {
  const { answers, call, store, turn } = scene((processor, request) => {
    if (request === 'count') return count(processor)
    throw new Error(`already at ${processor.draft.read('count')}`)
  })
  call(1, 'count')
  turn()
  call(2, 'refuse', 1)
  turn()
  expect(answers).toEqual([])

  store()
  turn()
  expect(answers).toEqual([
    [1, 1],
    [2, new Error('already at 1')],
  ])
})

it("each write expects its predecessor's version", () => {
  const { call, host, turn } = scene(count)
  const writes: unknown[] = []
  host.write = (changes, head, done) => done(writes.push([head, changes.get(HEAD)]) as never)
  for (const number of [1, 2]) {
    call(number)
    turn()
  }
  expect(writes).toEqual([
    ['absent', [1, 1, 1]],
    [1, [1, 2, 1]],
  ])
})
