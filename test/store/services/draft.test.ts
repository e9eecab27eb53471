import { setImmediate } from 'node:timers/promises'
import { describe, expect, it, onTestFinished } from 'vitest'
import type { Term } from '../../../src/erlang/term/index.ts'
import { Draft } from '../../../src/store/services/draft.ts'
import { Transaction } from '../../../src/store/services/transaction.ts'

const MIB = 1024 * 1024

function draftOver(values: Record<string, Term> = { key: 'stored' }) {
  const stored = new Map(Object.entries(values))
  const draft = new Draft({ read: (key) => stored.get(key), has: (key) => stored.has(key), entries: () => stored })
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

  it('cascades to the calls that have read its changes, even indirectly and after they have finished', () => {
    const { commit, draft, start } = draftOver()
    const failed = start(() => draft.set('key', 'failed'))
    const reader = start(() => draft.set('copy', draft.read('key')))
    draft.finish(reader)
    const indirect = start(() => draft.set('second copy', draft.read('copy')))
    draft.finish(start(() => draft.set('unrelated', 1)))

    expect(draft.rollBack(failed)).toEqual([reader, indirect])
    expect([failed, reader, indirect].map(({ isInvalid }) => isInvalid)).toEqual([false, true, true])
    expect(commit()).toEqual({ unrelated: 1 })
  })

  it('undoes a change that is already committed with another write, without undoing its committed readers', () => {
    const { commit, draft, start } = draftOver()
    const slow = start(() => draft.set('key', 'failed'))
    draft.finish(start(() => draft.set('copy', draft.read('key'))))
    commit()
    expect([draft.rollBack(slow), commit()]).toEqual([[], { key: 'stored' }])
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

  it('tells a call that other calls have crowded out from one that is too large', () => {
    const { draft, start } = draftOver()
    const large = start(() => draft.set('key', 1, 40 * MIB))
    const other = start(() => {})
    for (const call of [large, other]) expect(() => draft.set('other', 1, 40 * MIB, call)).toThrow('at most')
    expect([large.wasCrowdedOut, other.wasCrowdedOut]).toEqual([false, true])
  })
})

describe('a call that has read an unfinished change', () => {
  it('becomes final with the next write, if it has finished', () => {
    const { commit, draft, start } = draftOver()
    start(() => draft.set('key', 'unfinished'))
    const reader = start(() => draft.read('key'))
    draft.finish(reader)
    expect(reader.outcome).toBe('open')
    commit()
    expect(reader.outcome).toBe('final')
  })

  it('no longer depends on that change after a write', () => {
    const { commit, draft, start } = draftOver()
    const writer = start(() => draft.set('key', 'unfinished'))
    const reader = start(() => draft.read('key'))
    commit()
    expect(draft.rollBack(writer)).toEqual([])
    draft.finish(reader)
    expect(reader.outcome).toBe('final')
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

it('a change that becomes visible again after a rollback still takes its readers with it', () => {
  const { draft, start } = draftOver()
  const writer = start(() => draft.set('key', 'first'))
  draft.rollBack(start(() => draft.set('key', 'second')))
  const reader = start(() => draft.read('key'))
  expect(draft.rollBack(writer)).toEqual([reader])
})

it('a call that reads its own change is final as soon as it finishes', () => {
  const { draft, start } = draftOver()
  const call = start(() => [draft.set('key', 1), draft.read('key')])
  draft.finish(call)
  expect(call.outcome).toBe('final')
})

it('a failed call is not retried because it has read a change of one of its own readers', () => {
  const { draft, start } = draftOver()
  const failed = start(() => draft.set('a', 1))
  const reader = start(() => draft.set('b', draft.read('a')))
  draft.read('b', failed)
  expect([draft.rollBack(failed), failed.isInvalid]).toEqual([[reader], false])
})

it('a reader of two failed calls is reported only once', () => {
  const { draft, start } = draftOver()
  const writers = ['a', 'b'].map((key) => start(() => draft.set(key, 1)))
  const reader = start(() => [draft.read('a'), draft.read('b')])
  expect(writers.map((writer) => draft.rollBack(writer))).toEqual([[reader], []])
})
