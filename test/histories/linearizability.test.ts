import { expect, test } from 'vitest'
import { Random } from '../support/random.ts'
import { seed } from '../support/seed.ts'
import { checkLinearizability, type Operation } from './linearizability.ts'
import { apply, type Command, type Result, type Value } from './model.ts'
import { randomHistory } from './random-history.ts'

const READ = { f: 'read' } as const
const TAKE = { f: 'take' } as const
const INCREMENT = { f: 'increment' } as const
const WRITE = { f: 'write', value: 'a' } as const
const CREATE = { f: 'cas', from: null, value: 'a' } as const

function op(command: Command, invokedAt: number, at?: number, result: Result = null): Operation {
  return { command, invokedAt, outcome: at === undefined ? undefined : { at, result } }
}

/** The definition of linearizability, without any pruning. */
function hasLegalOrder(rest: readonly Operation[], state: Value = null): boolean {
  if (rest.every(({ outcome }) => outcome === undefined)) return true
  return rest.some((first, index) => {
    if (rest.some(({ outcome }) => outcome !== undefined && outcome.at < first.invokedAt)) return false
    const [next, result] = apply(state, first.command)
    return (!first.outcome || first.outcome.result === result) && hasLegalOrder(rest.toSpliced(index, 1), next)
  })
}

test.for<[string, Operation[]]>([
  ['either value during a write', [op(WRITE, 0, 9), op(READ, 1, 2), op(READ, 3, 4, 'a')]],
  ['an indeterminate write that never takes effect', [op(WRITE, 0), op(READ, 1, 2)]],
  ['an indeterminate write that takes effect late', [op(WRITE, 0), op(READ, 1, 2), op(READ, 3, 4, 'a')]],
])('the checker accepts %s', ([, history]) => {
  expect(checkLinearizability(history)).toEqual({ kind: 'linearizable' })
})

test.for<[string, Operation[]]>([
  ['a stale read', [op(WRITE, 0, 1), op(READ, 2, 3)]],
  ['a read that goes back in time', [op(WRITE, 0, 9), op(READ, 1, 2, 'a'), op(READ, 3, 4)]],
  ['a read from the future', [op(WRITE, 2), op(READ, 0, 1, 'a')]],
  ['a value that is taken twice', [op(WRITE, 0), op(TAKE, 1, 3, 'a'), op(TAKE, 2, 4, 'a')]],
  ['two winners of a compare-and-set', [op(CREATE, 0, 2, true), op(CREATE, 1, 3, true)]],
  ['a compare-and-set that fails without a reason', [op(CREATE, 0, 1, false)]],
  ['a lost increment', [op(INCREMENT, 0, 2, 1), op(INCREMENT, 1, 3, 1)]],
  ['an increment that is applied twice', [op(INCREMENT, 0), op(READ, 1, 2, 2)]],
  ['a refusal based on an old balance', [op(INCREMENT, 0, 1, 1), op({ f: 'withdraw' }, 2, 3, false)]],
])('the checker rejects %s, and names the operation', ([, history]) => {
  expect(checkLinearizability(history)).toEqual({ kind: 'illegal', operation: history.at(-1) })
})

test('a search that runs out of steps is inconclusive', () => {
  expect(checkLinearizability([op(WRITE, 0, 1), op(READ, 2, 3, 'a')], 1)).toEqual({ kind: 'inconclusive' })
})

test.for(['write', 'append'] as const)('many indeterminate %ss do not make the search exponential', (f) => {
  const history = Array.from({ length: 50 }, (_, index) => op({ f, value: `${index}` }, index))
  expect(checkLinearizability([...history, op(READ, 60, 61, 'other')], 100).kind).toBe('illegal')
})

test('many writes that a rewind may have undone do not make a legal history inconclusive', () => {
  const undone = Array.from({ length: 50 }, (_, index) => ({
    ...op({ f: 'write', value: `${index}` }, 2),
    isUndone: true,
  }))
  const history = [op(WRITE, 0, 3), op({ f: 'capture' }, 0, 3), op({ f: 'rewind' }, 4, 5), op(READ, 6, 7)]
  const reversed = [history[1], history[0], ...history.slice(2)] as Operation[]
  for (const some of [history, reversed])
    expect(checkLinearizability([...some, ...undone], 20).kind).toBe('linearizable')
})

test('the checker agrees with an exhaustive search on random histories', () => {
  const random = new Random(seed)
  const kinds = new Set<string>()
  for (let run = 0; run < 1000; run++) {
    const history = randomHistory(random, 8, 0.4)
    const { kind } = checkLinearizability(history)
    expect(kind, JSON.stringify(history)).toBe(hasLegalOrder(history) ? 'linearizable' : 'illegal')
    kinds.add(kind)
  }
  expect(kinds.size).toBe(2)
})
