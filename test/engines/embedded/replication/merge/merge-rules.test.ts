import { describe, expect, it } from 'vitest'
import {
  ephemeralLifetime,
  type Operation,
  type Write,
} from '../../../../../src/engines/embedded/replication/log/log.ts'
import { encode } from '../../../../../src/erlang/term/index.ts'
import { ownerId } from '../../../../../src/store/engine/stored-entry.ts'
import type { Version } from '../../../../../src/store/engine/version.ts'
import { put } from '../peer-messages.ts'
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
