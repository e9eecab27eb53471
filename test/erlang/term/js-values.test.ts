/** @module-tag slow */
import { inspect } from 'node:util'
import { runInNewContext } from 'node:vm'
import fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { encodeMarked, encodeTerm } from '../../../src/erlang/term/encode.ts'
import { exact } from '../../../src/erlang/term/exact.ts'
import {
  atom,
  DecodeError,
  type DecodeOptions,
  decode,
  encode,
  equal,
  ImproperList,
  print,
  type Term,
  tuple,
} from '../../../src/erlang/term/index.ts'
import { toStruct } from '../../../src/erlang/term/js-values.ts'
import { arbitraryJsValue, jsValues } from '../../support/js-values.ts'
import { seed } from '../../support/seed.ts'

const numRuns = Number(process.env.TSUNAGI_FUZZ_RUNS ?? 1000)

const MARK = { __js__: atom('tsunagi') }

/** The encoding for a peer that has not yet identified itself as a Tsunagi node. */
const encodeForBeam = (value: unknown): Buffer => Buffer.concat([Buffer.of(131), encodeTerm(value as Term).bytes])
const encodeForTsunagi = (value: unknown): Buffer => encodeMarked(value as Term)

/** Shows types, order and the contents of errors, which `toEqual` partly ignores. */
const show = (value: unknown): string =>
  inspect(value, { depth: null, breakLength: Number.POSITIVE_INFINITY, compact: true, maxArrayLength: null })

/** Removes the stack frames of all errors that the callback creates. */
function withoutStacks<T>(create: () => T): T {
  const { stackTraceLimit } = Error
  Error.stackTraceLimit = 0
  try {
    return create()
  } finally {
    Error.stackTraceLimit = stackTraceLimit
  }
}

describe.each([
  { receiver: 'a Tsunagi node', write: encodeForTsunagi },
  { receiver: 'an unidentified node', write: encodeForBeam },
])('JavaScript values sent to $receiver', ({ write }) => {
  const copy = (value: unknown, options?: DecodeOptions): unknown => decode(write(value), options)

  it('keep their types and contents at any depth', () => {
    const property = fc.property(arbitraryJsValue(), (value) => {
      expect(show(copy(value))).toBe(show(value))
    })
    withoutStacks(() => fc.assert(property, { seed, numRuns }))
  })

  it('also keep bigints, Buffers and Maps with atom keys inside exact()', () => {
    const leaves = [
      fc.bigInt(),
      fc.array(fc.bigInt(0n, 255n)),
      fc.uint8Array({ max: 127 }).map((bytes) => Buffer.from(bytes)),
      fc.constantFrom(new Map([[true, 1]]), new Map([[atom('__js__'), atom('tsunagi')]])),
    ]
    const property = fc.property(arbitraryJsValue(...leaves), (value) => {
      expect(show(copy(exact(value)))).toBe(show(value))
    })
    withoutStacks(() => fc.assert(property, { seed, numRuns }))
  })

  it.each<DecodeOptions>([{ binaries: 'bytes' }, { binaries: 'string' }, { maps: 'map' }, { maps: 'object' }])(
    'are not affected by the option %o',
    (options) => {
      const { date, error, floats, url, pattern, numbers } = jsValues()
      const values = [date, error, floats, url, pattern, numbers, new Set([[1], 2 ** 60])]
      expect(copy(values, options)).toStrictEqual(values)
    },
  )

  it('keep a Buffer and a Map with atom keys, unless the receiver forces a type', () => {
    const value = new Map([[atom('a'), Buffer.from('A')]])
    expect(copy(value)).toStrictEqual(value)
    expect(copy(value, { binaries: 'bytes', maps: 'object' })).toStrictEqual({ a: Uint8Array.of(65) })
    expect(copy(value, { binaries: 'string', maps: 'object' })).toStrictEqual({ a: 'A' })
  })

  it('keep equal members of a Set, and an invalid Date', () => {
    expect([...(copy(new Set([{}, 'a', {}])) as Set<unknown>)]).toEqual([{}, 'a', {}])
    expect(String(copy(new Date(Number.NaN)))).toBe('Invalid Date')
  })

  it('include only the visible part of a typed array', () => {
    expect(copy(Int16Array.of(1, 2, 3).subarray(1))).toStrictEqual(Int16Array.of(2, 3))
  })

  it('can come from another realm', () => {
    const foreign = runInNewContext('[new Date(1), new Set([1]), /a/, new TypeError("b"), new Int8Array(1)]')
    expect(copy(foreign)).toStrictEqual([new Date(1), new Set([1]), /a/, new TypeError('b'), new Int8Array(1)])
  })

  it("include an error's name, message, code and cause, but neither its stack nor other fields", () => {
    const error = Object.assign(new Error('declined', { cause: 402 }), { name: 'CardError', code: 7, card: '4111' })
    expect(write(error).toString('latin1')).not.toMatch(/4111|js-values/)

    const received = copy(error) as Error
    expect(received).toBeInstanceOf(Error)
    expect({ ...received }).toEqual({ code: 7 })
    expect([received.name, received.stack, received.cause]).toEqual(['CardError', 'CardError: declined', 402])
  })

  it('are rejected with a path if they contain something that cannot be sent', () => {
    const unsendable = new Set([1, new Error('a', { cause: { retry() {} } })])
    for (const value of [unsendable, exact(unsendable)]) {
      expect(() => write({ value })).toThrow(expect.objectContaining({ path: '.value (member 1).cause.retry' }))
    }
  })

  it('are rejected if they contain themselves', () => {
    const set = new Set<unknown>()
    const error = new Error('again')
    error.cause = error
    for (const value of [set.add(set), error]) expect(() => write(value)).toThrow(/contains itself/)
  })

  it('are rejected as Map keys that are equal for a node that ignores marks', () => {
    const keys = new Map<unknown, Term>([
      [tuple(1n), 'a'],
      [tuple(1), 'b'],
    ])
    expect(() => write(exact(keys))).toThrow(/the same Erlang term/)
  })
})

describe('a Buffer', () => {
  const bytes = Buffer.from('A')

  it('is a different Map key than the same string, between Tsunagi nodes', () => {
    const map = new Map<Term, Term>().set('A', 1).set(bytes, 2)
    expect(decode(encodeForTsunagi(map))).toStrictEqual(map)
    expect(() => encodeForBeam(map)).toThrow(/the same Erlang term/)
  })

  it('does not become text as the tail of an improper list', () => {
    expect(decode(encodeForTsunagi(new ImproperList([1], bytes)))).toEqual(new ImproperList([1], Uint8Array.of(65)))
  })

  it('has no mark in the standard encoding', () => {
    expect(encode(new Map([[atom('a'), bytes]]))).toEqual(encode({ a: 'A' }))
  })
})

describe('unmarked terms', () => {
  it('stay plain objects and atoms', () => {
    const { date, url, error } = jsValues()
    const structs = [date, url, error.cause as Error, /a/].map(toStruct)
    const terms = [...structs, atom('nan'), atom('infinity'), { __js__: 'tsunagi', type: 'Invalid Date' }]
    expect(decode(encodeMarked(terms))).toStrictEqual(terms)
  })

  it('stay unmarked when they are forwarded with maps: map', () => {
    const forwarded = decode(encodeMarked([{}, new Map()]), { maps: 'map' })
    expect(decode(encodeMarked(forwarded))).toStrictEqual([{}, new Map()])
  })

  it('are what encode() writes for an empty Map and for bytes', () => {
    expect(encode(new Map()).toString('hex')).toBe('837400000000')
    expect(encode(new Uint8Array()).toString('hex')).toBe('836d00000000')
  })
})

describe('a malformed marked value', () => {
  const date = toStruct(new Date(0))

  it.each([
    { ...date, month: 13 },
    { ...date, day: 'first' },
    { ...date, year: 300_000 },
    { ...date, utc_offset: 3600 },
    { __struct__: atom('Elixir.MapSet'), map: 1 },
    { __struct__: atom('Elixir.URI'), scheme: null },
    { __struct__: atom('Elixir.RuntimeError'), message: 1 },
    { type: 'RegExp', source: '(', flags: '' },
    { type: 'Float64Array', bytes: Uint8Array.of(1) },
    { type: 'Function', bytes: Uint8Array.of(1) },
    { type: 'Number', value: 1 },
    { type: 'Temporal.Instant' },
  ])('is decoded as an ordinary map: %o', (fields) => {
    expect(decode(encodeMarked({ ...MARK, ...fields }))).toStrictEqual({ ...MARK, ...fields })
  })

  it('cannot choose the class or the prototype of an error', () => {
    const fields = { ...MARK, ...toStruct(new Error('a')), name: 'Function', ['__proto__']: { admin: true } }
    const error = decode(encode(fields))
    expect(Object.getPrototypeOf(error)).toBe(Error.prototype)
    expect(error).not.toHaveProperty('admin')
  })

  it('is rejected before parsing if it is a RegExp that is expensive to parse', () => {
    const source = '\\p{RGI_Emoji}'.repeat(10_000)
    expect(() => decode(encode({ ...MARK, type: 'RegExp', source, flags: 'iv' }))).toThrow(/more than \d+ parts/)
  })

  it('cannot overflow the stack with a chain of marks', () => {
    expect(decode(Buffer.from(`83${'6c00000000'.repeat(100_000)}6101`, 'hex'))).toBe(1)
  })

  it('either throws DecodeError or decodes to a value that can be printed', () => {
    const encodings = Object.values(jsValues()).flatMap((it) => [encodeForBeam(exact(it)), encodeForTsunagi(it)])
    const byte = fc.oneof(fc.constantFrom(0, 1, 97, 106, 108, 109, 116, 119), fc.nat(255))
    const edits = fc.array(fc.tuple(fc.nat(), byte), { minLength: 1, maxLength: 3 })
    const options = fc.constantFrom<DecodeOptions>({}, { maps: 'map', binaries: 'bytes' }, { maps: 'object' })

    const property = fc.property(fc.constantFrom(...encodings), edits, options, (original, changes, terms) => {
      const bytes = Buffer.from(original)
      for (const [at, value] of changes) bytes[at % bytes.length] = value
      try {
        print(decode(bytes, terms))
      } catch (error) {
        expect(error).toBeInstanceOf(DecodeError)
      }
    })
    fc.assert(property, { seed, numRuns: numRuns * 10 })
  })
})

it('keeps the atom keys of structs with keys: strings, but not those of the objects inside them', () => {
  const order = (fields: unknown) => ({ __struct__: atom('Elixir.Order'), fields, lines: new Set([fields]) })
  expect(decode(encode(order({ id: 7 }), { keys: 'strings' }))).toStrictEqual(order(new Map([['id', 7]])))
})

it('compares JavaScript values by their contents', () => {
  const same = (a: unknown, b: unknown): boolean => equal(a as Term, b as Term)
  expect([same(jsValues(), jsValues()), same(new Set([1, 2]), new Set([2, 1]))]).toEqual([true, true])
  expect([same(new Date(0), new Date(1)), same(new Set([1]), new Set([2])), same(/a/, /b/)]).not.toContain(true)
})

it('prints JavaScript values with their type', () => {
  expect(print([new Date(0), new Set([1]), Number.NaN, new TypeError('a'), new Int16Array(2)] as never)).toBe(
    '[#Date<1970-01-01T00:00:00.000Z>,#Set<[1]>,#Number<NaN>,#Error<TypeError: a>,#Int16Array<4 bytes>]',
  )
})
