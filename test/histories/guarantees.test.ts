import { expect, test } from 'vitest'
import { checkHistory } from './guarantees.ts'
import type { Fact, Table } from './history.ts'
import type { Command, Result } from './model.ts'

let serial = 0

function done(key: string, command: Command, result: Result, isLocal = false): [Fact, Fact] {
  const id = `${++serial}`
  return [
    { type: 'invoke', id, key, command, isLocal },
    { type: 'ok', id, result },
  ]
}

const append = (key: string, value: string) => done(key, { f: 'append', value }, 1)
const increment = (sum: number) => done('counter.1', { f: 'increment' }, sum)
const final = (...tables: Table[]): Fact => ({ type: 'final', tables })
const acquire = (fence: number): Fact => ({ type: 'acquire', fence })
const share = (fence: number, concurrency: number): Fact => ({ type: 'acquire', fence, concurrency })
const release = (fence: number): Fact => ({ type: 'release', fence })
const version = (sequence: number): Fact => ({ type: 'version', key: 'register.1', sequence })

function check(facts: readonly (Fact | Fact[])[]) {
  const history = facts.flat().map((fact, index) => ({ ...fact, process: 'a', at: index * 1e6 }))
  return checkHistory(history)
}

const rejectedWrite: Fact[] = [
  { type: 'invoke', id: 'x', key: 'lock.1', command: { f: 'append', value: 'x' } },
  { type: 'fail', id: 'x', error: 'ERR_LOCK_LOST' },
]

test.for<[string, string, (Fact | Fact[])[]]>([
  ['an unfinished run', 'inconclusive', [increment(1)]],
  ['different final states', 'diverged', [increment(1), final({ 'counter.1': 1 }, {})]],
  ['the effect of a rejected write', 'never written', [rejectedWrite, final({ 'lock.1': ['x'] })]],
  ['a repeated append', 'applied twice', [append('list.1', 'x'), final({ 'list.1': ['x', 'x'] })]],
  ['a repeated increment', 'applied twice', [increment(1), final({ 'counter.1': 2 })]],
  ['a lost append', 'lost', [append('list.1', 'x'), append('list.1', 'y'), final({ 'list.1': ['y'] })]],
  ['a lost increment', 'lost', [increment(1), increment(1), final({ 'counter.1': 1 })]],
  ['lost actor state', 'lost', [append('actor.1', 'x'), final({})]],
  ['a missing key', 'lost', [done('insert.1', { f: 'write', value: 'x' }, null), final({})]],
  ['reordered sums', 'not linearizable', [increment(2), increment(1), final({ 'counter.1': 2 })]],
  ['overlapping holds', 'two lock holders', [acquire(1), acquire(2), release(1), final()]],
  ['a full semaphore', 'too many lock holders', [share(1, 2), share(2, 2), share(3, 2), final()]],
  ["a holder's lower limit", 'too many lock holders', [share(1, 2), share(2, 3), share(3, 3), final()]],
  ["a newcomer's lower limit", 'two lock holders', [share(1, 3), share(2, 1), final()]],
  ['an overtaken writer', 'fencing token decreased', [share(2, 3), release(2), share(1, 1), final()]],
  ['an older token', 'fencing token decreased', [acquire(2), release(2), acquire(1), final()]],
  ['an equal token', 'fencing token reused', [acquire(1), release(1), acquire(1), final()]],
  ['a refusal', 'free lock refused', [{ type: 'try-lock', key: 'lock.1', isGranted: false }, final()]],
  ['an older version', 'read went back in time', [version(2), version(1), final()]],
])('the checker reports %s as "%s"', ([, violation, facts]) => {
  const [first, ...others] = check(facts).violations.map((text) => text.split(':')[0])
  expect(first).toBe(violation)
  // A lost or invented write is not linearizable either.
  expect(others.filter((other) => other !== 'not linearizable')).toEqual([])
})

test('a paused holder may overlap with its successor', () => {
  const facts: Fact[] = [acquire(1), { type: 'pause', target: 'a' }, acquire(2), release(1), final()]
  expect(check(facts).violations).toEqual([])
})

test('the holders of a semaphore may overlap in any order, and beside the holder of the mutex', () => {
  const facts = [acquire(9), share(2, 2), share(1, 2), release(2), share(3, 2), final()]
  expect(check(facts)).toMatchObject({ violations: [], checked: { semaphore: 2 } })
})

test('a stale local read is detected, but is neither a violation nor a checked operation', () => {
  const facts = [increment(1), done('counter.1', { f: 'read' }, null, true), final({ 'counter.1': 1 })]
  expect(check(facts)).toEqual({ violations: [], checked: { counter: 1 }, staleKeys: 1 })
})

test('a rewind undoes exactly the writes since its capture, and must be reported', () => {
  const report: Fact = { type: 'log', message: 'store busy was rewound' }
  const rewind: Fact = { type: 'rewind', capturingAt: 1.1e6, capturedAt: 1.2e6, rewindingAt: 3.1e6, rewoundAt: 3.2e6 }
  const violations = (sum: number, ...facts: Fact[]) =>
    check([increment(1), increment(2), facts, increment(sum), final({ 'counter.1': sum })]).violations.map(
      (text) => text.split(':')[0],
    )

  expect(violations(2, report, rewind)).toEqual([])
  expect(violations(1, report, rewind)).toEqual(['lost', 'not linearizable'])
  expect(violations(3, report, rewind)).toEqual(['not linearizable'])
  expect(violations(2, rewind)).toEqual(['silent rewind'])
  expect(violations(3, report)).toEqual(['false rewind'])
})
