import { setImmediate } from 'node:timers/promises'
import { describe, expect, it, onTestFinished } from 'vitest'
import type { Term } from '../../../src/erlang/term/index.ts'
import { Draft } from '../../../src/store/services/draft.ts'
import { Transaction } from '../../../src/store/services/transaction.ts'

const MIB = 1024 * 1024

function draftOver(values: Record<string, Term> = { key: 'stored' }) {
  const stored = new Map(Object.entries(values))
  const draft = new Draft(
    { read: (key) => stored.get(key), has: (key) => stored.has(key), entries: () => stored },
    expect.unreachable,
  )
  onTestFinished(() => draft.close())

  /** Starts a call that is still running after `handler`. */
  const start = (handler: () => unknown): Transaction => {
    const call = new Transaction()
    draft.run(call, handler)
    return call
  }
  const commit = () => {
    const changes = draft.take()
    for (const [key, value] of changes) stored.set(key, value)
    draft.written()
    return Object.fromEntries(changes)
  }
  return { commit, draft, start, stored }
}

describe('a rollback', () => {
  it('leaves nothing to write, and releases the size of its changes', () => {
    const { draft, start } = draftOver()
    draft.rollBack(start(() => [10, 20].map((size) => draft.set('key', 'failed', size))))
    expect([draft.read('key'), draft.count, draft.size]).toEqual(['stored', 0, 0])

    draft.rollBack(start(() => draft.set('key', 'failed again')))
    expect([draft.read('key'), draft.count]).toEqual(['stored', 0])
  })

  it("restores an earlier call's pending change, with its size", () => {
    const { commit, draft, start } = draftOver()
    draft.finish(start(() => draft.set('key', 'kept', 10)))
    const { size } = draft
    draft.rollBack(start(() => draft.set('key', 'failed', 500)))
    expect([draft.size, commit()]).toEqual([size, { key: 'kept' }])
  })

  it.for([
    ['oldest', [0, 1], 'second'],
    ['newest', [1, 0], 'first'],
  ] as const)('of two calls that wrote one key, the %s first, restores the stored value', ([, order, between]) => {
    const { draft, start } = draftOver()
    const calls = ['first', 'second'].map((value) => start(() => draft.set('key', value)))
    const values = order.map((index) => {
      draft.rollBack(calls[index] as Transaction)
      return draft.read('key')
    })
    expect(values).toEqual([between, 'stored'])
  })

  it('keeps a later change that was made outside any call', () => {
    const { draft, start } = draftOver()
    const call = start(() => draft.set('key', 'failed'))
    draft.set('key', 'from a timer')
    draft.rollBack(call)
    expect(draft.read('key')).toBe('from a timer')
  })
})

describe('a write', () => {
  it.each([
    ['finish', { key: 'running', added: 1 }],
    ['rollBack', {}],
  ])("leaves out a running call's changes, and includes what they have overwritten, before %s()", (end, expected) => {
    const { commit, draft, start } = draftOver()
    draft.finish(start(() => draft.set('key', 'finished', 10)))
    const call = start(() => [draft.set('key', 'running', 20), draft.set('added', 1)])
    expect([commit(), commit(), draft.read('key')]).toEqual([{ key: 'finished' }, {}, 'running'])

    draft[end](call)
    expect([commit(), draft.size, draft.read('key')]).toEqual([expected, 0, expected.key ?? 'finished'])
  })

  it('leaves out the changes of all overlapping calls, even of one that has failed', () => {
    const { commit, draft, start } = draftOver()
    const [first, second] = ['first', 'second'].map((value) => start(() => draft.set('key', value)))
    draft.rollBack(first)
    expect(commit()).toEqual({})
    draft.rollBack(second)
    expect([commit(), draft.read('key')]).toEqual([{}, 'stored'])
  })
})

it("keeps a late change through a successful call's view, and ignores one through a failed call's", () => {
  const { commit, draft, start } = draftOver()
  const [succeeded, failed] = [start(() => {}), start(() => {})]
  draft.finish(succeeded)
  draft.rollBack(failed)
  draft.set('succeeded', 1, 0, succeeded)
  draft.set('failed', 1, 0, failed)
  expect(commit()).toEqual({ succeeded: 1 })
})

it('overlays the write in flight on the stored values, until it is committed', () => {
  const { draft, stored } = draftOver({ a: 'stored', b: 'stored', c: 'stored' })
  for (const key of ['a', 'b']) draft.set(key, 'in flight')
  draft.take()
  draft.set('a', 'pending')
  expect([...draft.entries()].map(([, value]) => value)).toEqual(['pending', 'in flight', 'stored'])

  stored.set('b', 'committed')
  draft.written()
  expect(draft.read('b')).toBe('committed')
})

describe('the size limit of a write', () => {
  it('counts each key once, and starts afresh with each write', () => {
    const { commit, draft } = draftOver()
    for (let write = 0; write < 2; write++, commit()) {
      for (const value of [1, 2]) draft.set('key', value, 40 * MIB)
      expect(() => draft.set('other', 1, 40 * MIB)).toThrow(expect.objectContaining({ code: 'ERR_LIMIT' }))
    }
  })

  it.each([true, false])('lets a call try again only if the next write makes room: %s', (makesRoom) => {
    const { draft, start } = draftOver()
    const large = start(() => draft.set('key', 1, 40 * MIB))
    if (makesRoom) draft.finish(large)
    const other = start(() => expect(() => draft.set('other', 1, 40 * MIB)).toThrow('at most'))
    expect(other.wasCrowdedOut).toBe(makesRoom)
  })
})

it.for(['finish', 'rollBack'] as const)("does not attribute a handler's timer to its call after %s()", async (end) => {
  const { draft } = draftOver()
  const call = new Transaction()
  const attributed = draft.run(call, () => setImmediate().then(() => draft.transaction))
  draft[end](call)
  expect(await attributed).toBeUndefined()
})

it('an iteration shows the changes that are made or written while it is paused', () => {
  const { draft } = draftOver({ a: 1, b: 1, c: 1 })
  const entries = draft.entries()
  entries.next()
  draft.set('b', 2)
  draft.take()
  draft.set('c', undefined)
  expect([...entries]).toEqual([
    ['b', 2],
    ['c', undefined],
  ])
})

it.each([0, 1])('two overlapping calls that both fail restore the stored value, if call %i fails first', (first) => {
  const { draft, start } = draftOver()
  const calls = ['first', 'second'].map((value) => start(() => draft.set('key', value, 10)))
  for (const index of [first, 1 - first]) draft.rollBack(calls[index] as Transaction)
  expect([draft.read('key'), draft.count, draft.size]).toEqual(['stored', 0, 0])
})

it("a call's success does not keep a later call's change to the same key from being rolled back", () => {
  const { draft, start } = draftOver()
  const [first, second] = [start(() => draft.set('key', 'first')), start(() => draft.set('key', 'second'))]
  draft.finish(first)
  draft.rollBack(second)
  expect(draft.read('key')).toBe('first')
})
