import { describe, expect, it } from 'vitest'
import {
  ephemeralLifetime,
  type Operation,
  type Write,
} from '../../../../../src/engines/embedded/replication/log/log.ts'
import { Merge } from '../../../../../src/engines/embedded/replication/merge/merge.ts'
import { Tombstones } from '../../../../../src/engines/embedded/replication/merge/merge-history.ts'
import { encode } from '../../../../../src/erlang/term/index.ts'
import { ownerId } from '../../../../../src/store/engine/stored-entry.ts'
import type { Version } from '../../../../../src/store/engine/version.ts'
import { at, put } from '../peer-messages.ts'
import { valuesOf } from './commits.ts'
import { Side } from './side.ts'

const set = (key: string, value: string | number, more: Partial<Write> = {}) =>
  put(key, { bytes: encode(value), ...more })
const remove = (key: string) => put(key, { bytes: undefined })
const expire = (key: string, version: Version): Operation => ({ kind: 'expire', expired: [{ key, version }] })
const lock = (key: string) => put(key, ephemeralLifetime(ownerId('a#1')))
const from = (client: string, request: number, floor = 1) => ({ client, request, floor })

describe.each(['earlier', 'later'])('when the side with the %s term leads the merge', (leader) => {
  function split(...shared: Operation[]) {
    const [earlier, later] = [new Side('a', 1, shared), new Side('b', 2, shared)]
    const [own, theirs] = leader === 'earlier' ? [earlier, later] : [later, earlier]
    return { earlier, later, own, heal: () => own.merge(theirs) }
  }

  it('a write does not return if its client resent it, and then deleted the key', () => {
    const { earlier, later, own, heal } = split()
    for (const side of [earlier, later]) side.apply(set('k', 'x'), from('c', 1))
    later.apply(remove('k'), from('c', 2, 2))
    heal()
    expect(own.read('k')).toBeUndefined()
  })

  it('a write does not return if its resent copy has been evicted, which leaves no tombstone', () => {
    const { earlier, later, own, heal } = split()
    earlier.apply(set('k', 'x'), from('c', 1))
    later.apply(expire('k', later.apply(set('k', 'x'), from('c', 1))))
    heal()
    expect(own.read('k')).toBeUndefined()
  })

  it.each([
    ['is dropped if it created the key', false, undefined],
    ['stays if it replaced a value that only its side has seen', true, 'abandoned'],
  ])('an abandoned write %s', (_name, hasReplaced, value) => {
    const { earlier, later, own, heal } = split()
    if (hasReplaced) earlier.apply(set('k', 'acknowledged'), from('d', 1))
    earlier.apply(set('k', 'abandoned'), from('c', 1))
    later.apply(set('other', 'x'), from('c', 2, 2))
    heal()
    expect(own.read('k')).toBe(value)
  })

  it('a write whose resent copy was refused does not restore a deleted key', () => {
    const { earlier, later, own, heal } = split(set('k', 'old'))
    const update = set('k', 'new', { expected: earlier.table.lastApplied })
    earlier.apply(update, from('c', 1))
    later.apply(remove('k'), from('d', 1))
    later.apply(update, from('c', 1))
    heal()
    expect(own.read('k')).toBeUndefined()
  })

  it("a client's later write wins over its earlier one, even if the earlier one is on the larger side", () => {
    const { earlier, later, own, heal } = split()
    earlier.apply(set('k', 'first'), from('c', 1))
    earlier.grow()
    later.apply(set('k', 'second'), from('c', 2))
    heal()
    expect(own.read('k')).toBe('second')
  })

  it('a resent increment keeps the increments that the larger side applied before it', () => {
    const { earlier, later, own, heal } = split(set('n', 10))
    const expected = earlier.table.lastApplied
    earlier.apply(set('n', 11, { expected }), from('c', 1))
    const other = later.apply(set('n', 15, { expected }), from('d', 1))
    later.apply(set('n', 16, { expected: other }), from('c', 1))
    later.grow()
    heal()
    expect(own.read('n')).toBe(16)
  })

  it('a resent increment that the larger side merely repeated gives way to what followed its first copy', () => {
    const { earlier, later, own, heal } = split(set('n', 10))
    const expected = earlier.table.lastApplied
    const first = earlier.apply(set('n', 11, { expected }), from('c', 1))
    earlier.apply(set('n', 16, { expected: first }), from('d', 1))
    later.apply(set('n', 11, { expected }), from('c', 1))
    later.grow()
    heal()
    expect(own.read('n')).toBe(16)
  })

  it('a resent write that is not a sum gives way to what followed its first copy, whatever it has replaced', () => {
    const { earlier, later, own, heal } = split()
    earlier.apply(set('k', 'resent'), from('c', 1))
    earlier.apply(set('k', 'latest'), from('d', 1))
    later.apply(set('k', 'resent', { expected: later.apply(set('k', 'other'), from('e', 1)) }), from('c', 1))
    later.grow()
    heal()
    expect(own.read('k')).toBe('latest')
  })

  it('the first copy of an increment gives way to what followed its resent copy, even on the larger side', () => {
    const { earlier, later, own, heal } = split(set('n', 10))
    const expected = earlier.table.lastApplied
    earlier.apply(set('n', 16, { expected: earlier.apply(set('n', 15, { expected }), from('d', 1)) }), from('c', 1))
    earlier.grow()
    later.apply(set('n', 11, { expected }), from('c', 1))
    later.apply(set('n', 0), from('c', 2))
    heal()
    expect(own.read('n')).toBe(0)
  })

  it('two copies of a resent write are no conflict, even if each side has applied other requests', () => {
    const { earlier, later, heal } = split()
    for (const side of [earlier, later]) side.apply(set('k', 'x'), from('c', 1))
    earlier.apply(put('l'), from('d', 1))
    later.apply(put('m'), from('e', 1))
    expect(heal()).toEqual([])
  })

  it("the larger side's deletion of a reserved key does not win over a concurrent write", () => {
    const { earlier, later, own, heal } = split(set('\0k', 'old'))
    earlier.apply(set('\0k', 'new'))
    later.apply(remove('\0k'))
    later.grow()
    heal()
    expect(own.read('\0k')).toBe('new')
  })

  it("a client's later deletion wins over its earlier write, which only the other side has", () => {
    const { earlier, later, own, heal } = split(set('k', 'old'))
    earlier.apply(set('k', 'new'), from('c', 1))
    later.apply(remove('k'), from('c', 2, 2))
    heal()
    expect(own.read('k')).toBeUndefined()
  })

  it('a batch whose resent copy was refused is kept whole', () => {
    const { earlier, later, own, heal } = split(set('k', 'old'))
    const write = { bytes: encode('new'), ttl: undefined, stale: 0 }
    const writes = [
      { ...write, key: 'k', expected: earlier.table.lastApplied },
      { ...write, key: 'l', expected: undefined },
    ]
    earlier.apply({ kind: 'write', writes }, from('c', 1))
    later.apply(remove('k'), from('d', 1))
    later.apply({ kind: 'write', writes }, from('c', 1))
    heal()
    expect([own.read('k'), own.read('l')]).toEqual(['new', 'new'])
  })

  it('equal values from different requests are a conflict', () => {
    const { earlier, later, heal } = split(set('seat', 'free'))
    earlier.apply(set('seat', 'sold'), from('c', 1))
    later.apply(set('seat', 'sold'), from('d', 1))
    expect(heal()).toEqual(['seat'])
  })

  it.each([
    ['larger', undefined],
    ['smaller', 'new'],
  ])('a deletion wins over a concurrent write only if its side is larger (it is %s)', (size, value) => {
    const { earlier, later, own, heal } = split(set('k', 'old'))
    earlier.apply(set('k', 'new'), from('c', 1))
    later.apply(remove('k'), from('d', 1))
    const larger = size === 'larger' ? later : earlier
    larger.grow()
    heal()
    expect(own.read('k')).toBe(value)
  })

  it('every conflict is resolved, even if that takes several turns', () => {
    const { earlier, later, own, heal } = split()
    const keys = ['x', 'y', 'z']
    for (const key of keys) earlier.apply(set(key, 'lost'))
    for (const key of keys) later.apply(set(key, 'kept'))
    later.grow()
    expect([heal(), keys.map((key) => own.read(key))]).toEqual([keys, ['kept', 'kept', 'kept']])
  })

  it("a lock that one side granted ends with a token above the other side's, and an older lock keeps its token", () => {
    const { earlier, later, own, heal } = split(lock('shared'))
    const shared = earlier.table.lastApplied
    const [x, y] = [earlier.apply(lock('x')), later.apply(lock('y'))]
    heal()

    expect(own.table.read('shared')?.version).toEqual(shared)
    expect(own.table.read('x')?.version.compare(y)).toBeGreaterThan(0)
    expect(own.table.read('y')?.version.compare(x)).toBeGreaterThan(0)
  })
})

it('a lock gets a new token if the other side had a term with the same number, which may have issued its token too', () => {
  const [own, theirs] = [new Side('b', 2), new Side('a', 2)]
  own.apply(lock('x'))
  theirs.apply(put('k'))
  own.merge(theirs)
  expect(own.table.read('x')?.version.epoch).toBe(3)
})

it('a lock that the smaller side granted gets a new token, even if its term is the later one', () => {
  const [own, theirs] = [new Side('a', 5), new Side('b', 2)]
  const granted = own.apply(lock('x'))
  theirs.apply(put('k'))
  theirs.grow()
  own.merge(theirs)
  expect(own.table.read('x')?.version.compare(granted)).toBeGreaterThan(0)
})

it.each(['leads', 'joins'])(
  'a deleted value does not return through a third side that rewrote it (which %s)',
  (role) => {
    const [holder, deleter] = [new Side('a', 2, [put('k')]), new Side('c', 2, [put('k')])]
    const third = new Side('b', 2)
    third.merge(holder)
    expect(third.read('k')).toBe(1)
    deleter.apply(remove('k'))

    const [own, theirs] = role === 'leads' ? [third, deleter] : [deleter, third]
    expect([own.merge(theirs), own.read('k')]).toEqual([[], undefined])
  },
)

it('a side that is not trusted with some keys can neither write nor delete them', () => {
  const shared = [set('deleted', 'old'), set('contested', 'old')]
  const [own, theirs] = [new Side('a', 1, shared), new Side('b', 2, shared)]
  own.apply(set('contested', 'new'))
  for (const operation of [remove('deleted'), remove('contested'), put('added')]) theirs.apply(operation)
  theirs.grow()
  own.merge(theirs, { trusts: () => false })
  expect(['deleted', 'contested', 'added'].map((key) => own.read(key))).toEqual(['old', 'new', undefined])
})

it('a side that is not trusted with a key cannot undo a resent write to it', () => {
  const [own, theirs] = [new Side('a', 1), new Side('b', 2)]
  for (const side of [own, theirs]) side.apply(set('k', 'x'), from('c', 1))
  theirs.apply(remove('k'), from('c', 2, 2))
  own.merge(theirs, { trusts: () => false })
  expect(own.read('k')).toBe('x')
})

it("the leader's values keep their versions if they have no rival, so that a compare-and-set still succeeds", () => {
  const [own, theirs] = [new Side('a', 1), new Side('b', 2)]
  const version = own.apply(put('k'))
  theirs.apply(put('other'))
  own.merge(theirs)
  expect(own.table.read('k')?.version).toEqual(version)
})

it('a value that both sides have taken from a third side is no conflict', () => {
  const [own, theirs, third] = [new Side('a', 2), new Side('b', 2), new Side('c', 2)]
  third.apply(put('k'))
  for (const side of [own, theirs]) side.merge(third)
  expect([own.merge(theirs), own.read('k')]).toEqual([[], 1])
})

describe('a write that the leader applies while the tables are compared', () => {
  it.each([
    ['overwrites', [set('k', 'old')]],
    ['creates', []],
  ])('loses against a deletion by the larger side, if it %s the key', (_name, shared) => {
    const [own, theirs] = [new Side('a', 1, shared), new Side('b', 2, shared)]
    for (const operation of [set('k', 'theirs'), remove('k')]) theirs.apply(operation)
    theirs.grow()
    own.merge(theirs, { compares: true, meanwhile: () => own.apply(set('k', 'new')) })
    expect(own.read('k')).toBeUndefined()
  })

  it('stays if the other side has not changed its key', () => {
    const shared = ['overwritten', 'deleted', 'untouched'].map((key) => set(key, 'old'))
    const [own, theirs] = [new Side('a', 1, shared), new Side('b', 2, shared)]
    theirs.apply(put('other'))
    theirs.grow()
    const meanwhile = () =>
      [set('overwritten', 'new'), remove('deleted'), set('added', 'new')].map((it) => own.apply(it))

    expect(own.merge(theirs, { compares: true, meanwhile })).toEqual([])
    expect(valuesOf(own)).toEqual({ overwritten: 'new', untouched: 'old', added: 'new', other: 1 })
  })
})

it('a merge accepts no part after the last one, and blocks requests only until it has merged the sessions', () => {
  const { table } = new Side('a', 1, [put('x'), put('y')])
  const join = { kind: 'join', joinId: 1, lastApplied: at('2b:1'), vector: [at('2b:1')] } as const
  const merge = new Merge('b', join, table, new Tombstones(), () => true, 0, 1)
  const part = { kind: 'merge-part', joinId: 1, entries: [], last: { vector: join.vector, sessions: [] } } as const
  expect([0, 1].map((index) => merge.add({ ...part, index }))).toEqual([true, false])

  const isResolvingAfterTurn = () => !merge.finish().done && merge.isResolvingConflicts
  expect([merge.isResolvingConflicts, isResolvingAfterTurn(), isResolvingAfterTurn()]).toEqual([false, true, false])
})
