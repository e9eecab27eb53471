import { expect, it, onTestFinished, vi } from 'vitest'
import { decode, encode, type Term } from '../../../src/erlang/term/index.ts'
import { HEAD } from '../../../src/store/engine/service-keys.ts'
import { Draft } from '../../../src/store/services/draft.ts'
import { type ServiceState, ServiceStateImpl } from '../../../src/store/services/service-state.ts'
import { Transaction } from '../../../src/store/services/transaction.ts'
import { MAX_KEY_BYTES } from '../../../src/store/values/keys.ts'

function stateOver(values: Record<string, Term> = {}, full?: string) {
  const stored = new Map(Object.entries(values))
  const draft = new Draft(
    { read: (key) => stored.get(key), has: (key) => stored.has(key), entries: () => stored },
    expect.unreachable,
  )
  onTestFinished(() => draft.close())
  const changed = vi.fn()
  return { changed, draft, state: new ServiceStateImpl(draft, {}, changed, { prefix: 'é/', full: () => full }) }
}

it.each<[string, (state: ServiceState) => unknown]>([
  ['get()', (state) => state.get('map')],
  ['entries()', (state) => [...state.entries()][0]?.[1]],
])('editing an uncommitted Map from %s after an await does not change the state', async (_, read) => {
  const { draft, state } = stateOver()
  const original = new Map([[1, 1]])
  state.set('map', original)
  const copy = read(state) as Map<number, number>
  await Promise.resolve()
  original.set(2, 2)
  copy.set(3, 3)
  const written = decode(encode(draft.take().get('map')))
  expect([state.get('map'), written]).toEqual([new Map([[1, 1]]), new Map([[1, 1]])])
})

it("a running call's edit is readable like its set(), but is not written, and is rolled back", () => {
  const { draft, state } = stateOver()
  const call = new Transaction()
  state.set('ids', [1])
  state.viewFor(call).get<number[]>('ids')?.push(2)
  expect([state.get('ids'), decode(encode(draft.take().get('ids')))]).toEqual([[1, 2], [1]])
  draft.rollBack(call)
  expect(state.get('ids')).toEqual([1])
})

it('iteration omits deleted and internal keys, and deleting a missing key is no change', () => {
  const { changed, state } = stateOver({ [HEAD]: 1, a: 1, b: false })
  expect([state.delete('a'), state.delete('a'), changed.mock.calls.length]).toEqual([true, false, 1])
  expect([[...state], [...state.keys()], state.has('b')]).toEqual([[['b', false]], ['b'], true])
})

it("a view's changes are rolled back with its call", () => {
  const { draft, state } = stateOver({ a: 1 })
  const call = new Transaction()
  draft.run(call, () => {})
  state.viewFor(call).set('text', 'b').set('list', [1]).delete('a')
  draft.rollBack(call)
  expect([...state]).toEqual([['a', 1]])
})

it('on a full store, values can shrink, stay small or be deleted, but cannot grow or be added', () => {
  const { state } = stateOver({ counter: 1, text: 'x'.repeat(30) }, 'the store is full')
  expect(() => state.set('new', 1)).toThrow('the store is full')
  expect(() => state.set('text', 'x'.repeat(31))).toThrow('the store is full')
  state.set('text', 'y'.repeat(30)).set('counter', 2 ** 40)
  expect([state.delete('text'), [...state]]).toEqual([true, [['counter', 2 ** 40]]])
})

it("a key's length is counted in bytes, together with the service's prefix", () => {
  const { state } = stateOver()
  const longest = '€'.repeat(1000) + 'x'.repeat(MAX_KEY_BYTES - 3003)
  expect(state.set(longest, 1).get(longest)).toBe(1)
  expect(() => state.set(`${longest}x`, 1)).toThrow('a key of at most')
})

it('a string is stored as it is, and a TTL is rejected', () => {
  const { state } = stateOver()
  expect(state.set('a', 'text').get('a')).toBe('text')
  expect(() => Reflect.apply(state.set, state, ['a', 1, { ttl: 10 }])).toThrow('cannot expire')
})
