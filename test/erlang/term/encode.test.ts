/** @module-tag isolated */
import { expect, it } from 'vitest'
import {
  atom,
  decode,
  EncodeError,
  encode,
  equal,
  Float,
  ImproperList,
  NativeRecord,
  Reference,
  type Term,
  tuple,
} from '../../../src/erlang/term/index.ts'

function refusal(value: unknown): EncodeError {
  try {
    encode(value as Term)
  } catch (error) {
    expect(error).toBeInstanceOf(EncodeError)
    return error as EncodeError
  }
  throw new Error('this encodes')
}

class Point {
  x = 1
}

it.for<[string, unknown, RegExp]>([
  ['a function', () => 1, /function/],
  ['a symbol', Symbol('s'), /symbol/],
  ['an instance of a class', new Point(), /Point/],
  ['a WeakSet', new WeakSet(), /WeakSet/],
  ['a promise', Promise.resolve(1), /Promise/],
  ['shared memory', new SharedArrayBuffer(1), /SharedArrayBuffer/],
  ['a boxed number', new Object(1), /Number/],
  ['an atom with a lone surrogate', { '\ud800': 1 }, /well-formed/],
  ['a key of 256 characters', { ['x'.repeat(256)]: 1 }, /255/],
  ['holes in an array', Object.assign(new Array<Term>(3), { 0: 1, 2: 3 }), /holes/],
  ['holes in a tuple', new (tuple().constructor as ArrayConstructor)(2), /holes/],
])('rejects %s, and reports its path', ([, value, message]) => {
  expect(refusal(value).message).toMatch(message)
  expect(refusal(value).code).toBe('ERR_ENCODE')
  expect(refusal({ rows: [{ id: 1 }, { at: tuple(atom('x'), value as Term) }] }).path).toMatch(/^\.rows\[1\]\.at\[1\]/)
  expect(refusal(new Map<Term, unknown>([[tuple(1), [value]]])).path).toMatch(/^ \(value 0\)\[0\]/)
  expect(refusal(new Map<string, unknown>([['a"b', value]])).path).toMatch(/^\.get\("a\\"b"\)/)
  expect(refusal(new ImproperList([1], tuple(value as Term))).path).toMatch(/^\.tail\[0\]/)
})

it('names a key of a Map that has no Erlang form', () => {
  expect(refusal(new Map<unknown, Term>([[Symbol('s'), 1]])).path).toBe(' (key 0)')
})

it('refuses keys that are the same Erlang term', () => {
  const maps: Map<Term, Term>[] = [
    new Map<Term, Term>([
      [1, 'a'],
      [1n, 'b'],
    ]),
    new Map<Term, Term>([
      [tuple(1), 'a'],
      [tuple(1), 'b'],
    ]),
    new Map<Term, Term>([
      [atom('true'), 'a'],
      [true, 'b'],
    ]),
    new Map<Term, Term>([
      ['a', 'a'],
      [Buffer.from('a'), 'b'],
    ]),
    new Map<Term, Term>([
      [new Float(1.5), 'a'],
      [1.5, 'b'],
    ]),
  ]
  for (const map of maps) expect(refusal({ map }).message).toMatch(/same Erlang term.*\.map/)
  const distinct = new Map<Term, Term>([
    [1, 'a'],
    [new Float(1), 'b'],
    ['1', 'c'],
    [atom('1'), 'd'],
  ])
  expect(equal(decode(encode(distinct)), distinct)).toBe(true)
})

it('replaces lone surrogates as Buffer.from does, and rejects keys that collide as a result', () => {
  const [party, rocket] = ['\ud83c', '\ud83d']
  for (const text of [`a${party}`, `${'long '.repeat(20)}${rocket}b`]) {
    expect(decode(encode(text))).toBe(Buffer.from(text).toString())
    expect(equal(text, Buffer.from(text))).toBe(true)
  }
  const keys = { keys: 'strings', maps: 'object' } as const
  expect(decode(encode({ [party]: 1, a: 2 }, keys), keys)).toEqual({ '\ufffd': 1, a: 2 })
  expect(equal(party, rocket)).toBe(true)
  expect(refusal(new Map([party, rocket].map((key) => [key, 1]))).message).toMatch(/same Erlang term/)
  expect(() => encode({ [party]: 1, [rocket]: 2 }, keys)).toThrow(/two keys .* the same/)
})

it('rejects circular values, without overflowing the stack or hanging', () => {
  const list: unknown[] = []
  list.push(list, list)
  const object: Record<string, unknown> = {}
  object.self = object
  const map = new Map<string, unknown>()
  map.set('self', map)
  for (const value of [list, object, map]) expect(refusal(value).message).toMatch(/contains itself/)
})

it.each<[string, (inner: Term) => Term]>([
  ['lists', (inner) => [inner, 2000]],
  ['tuples', (inner) => tuple(inner)],
  ['native records', (inner) => new NativeRecord(atom('m'), atom('r'), new Map([[atom('f'), inner]]))],
])('encodes %s as deep as decode reads, and no deeper', (_what, around) => {
  const nested = (depth: number) => {
    let term: Term = 1
    for (let i = 0; i < depth; i++) term = around(term)
    return term
  }
  expect(equal(decode(encode(nested(2000))), nested(2000))).toBe(true)
  expect(refusal(nested(2001)).message).toMatch(/deeper than 2000/)
  expect(refusal(nested(100_000)).message).toMatch(/too deep|deeper than 2000/)
})

it('works after a rejected value, and when called reentrantly', () => {
  refusal([1, 2, () => 1])
  expect(encode(1).toString('hex')).toBe('836101')
  const value = {
    get inner() {
      return encode('inner')
    },
    after: 1,
  }
  const decoded = decode(encode(value)) as { inner: Uint8Array }
  expect(decode(Buffer.from(decoded.inner))).toBe('inner')
})

it('returns a buffer that the caller owns', () => {
  const first = encode('first')
  const copy = Buffer.from(first)
  encode('other')
  expect(first.equals(copy)).toBe(true)
})

it('encodes keys of plain objects as atoms, or as strings on request', () => {
  const value = { a: 1, nested: [{ b: 2 }] }
  expect(decode(encode(value), { maps: 'map' })).toEqual(
    new Map<Term, Term>([
      [atom('a'), 1],
      [atom('nested'), [new Map([[atom('b'), 2]])]],
    ]),
  )
  expect(decode(encode(value, { keys: 'strings' }))).toEqual(
    new Map<Term, Term>([
      ['a', 1],
      ['nested', [new Map([['b', 2]])]],
    ]),
  )
})

it('accepts objects without a prototype, and encodes only own properties', () => {
  const value = Object.assign(Object.create(null), { a: 1 })
  expect(decode(encode(value))).toEqual({ a: 1 })
  const hidden = Object.defineProperty({ a: 1, [Symbol('s')]: 2 }, 'b', { value: 3, enumerable: false })
  expect(decode(encode(hidden as unknown as Term))).toEqual({ a: 1 })
})

it('compresses if the result is shorter, at any level', () => {
  const long = 'x'.repeat(10_000)
  expect(encode(long, { compressed: true }).length).toBeLessThan(100)
  for (const compressed of [true, 1, 9]) expect(decode(encode(long, { compressed }))).toBe(long)
  expect(encode(long, { compressed: 0 }).equals(encode(long))).toBe(true)
  expect(encode('short', { compressed: true }).equals(encode('short'))).toBe(true)
})

it('refuses to construct identifiers or lists that cannot be encoded', () => {
  expect(() => new Reference('a@b', [], 1)).toThrow(RangeError)
  expect(() => new Reference('a@b', [1, 2, 3, 4, 5, 6], 1)).toThrow(RangeError)
  expect(() => new ImproperList([], 1)).toThrow(RangeError)
  expect(() => new ImproperList([1], [2])).toThrow(RangeError)
  expect(() => new ImproperList([1], new ImproperList([2], 3))).toThrow(RangeError)
  expect(() => new Float(Number.NaN)).toThrow(RangeError)
})
