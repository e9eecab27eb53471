import { inspect } from 'node:util'
import { describe, expect, it } from 'vitest'
import {
  date,
  dateTime,
  decimal,
  ElixirError,
  fromElixir,
  keyword,
  naiveDateTime,
  params,
  range,
  struct,
  type Type,
  t,
  time,
  toElixir,
  uri,
} from '../../../src/elixir/client/index.ts'
import { atom, decode, encode, equal, mapGet, parse, print, type Term, tuple } from '../../../src/erlang/term/index.ts'
import type { MapLike } from '../../../src/erlang/term/term.ts'

type Loose = Record<string, unknown>

/** Parses Erlang text as it would arrive with `floats: 'exact'`. */
const term = (text: string): Term => decode(encode(parse(text, { floats: 'exact' })), { floats: 'exact' })
const fieldText = (map: Term, name: string): string => print(mapGet(map as MapLike, atom(name)))

function expectTerm(actual: Term, expected: string): void {
  expect(equal(actual, term(expected)), `${print(actual)} is not ${expected}`).toBe(true)
}

describe('fromElixir', () => {
  it.each([
    ['{ok, [a, 1.0]}', { ok: true, value: ['a', 1] }],
    ['{error, not_found}', { ok: false, error: 'not_found' }],
    ['{ok, 1, 2}', ['ok', 1, 2]],
    ['#{user_id => 1, line_1 => nil}', { userId: 1, line_1: null }],
    ['#{<<"user_id">> => 1}', { user_id: 1 }],
    ['#{1 => a}', new Map([[1, 'a']])],
    ['[{page_size, 1}]', [['page_size', 1]]],
  ])('converts %s', (text, expected) => {
    expect(fromElixir(term(text))).toEqual(expected)
  })

  it('reads the first value of a repeated keyword, and sends all of them back', () => {
    const options = fromElixir<Loose>(term('[{page_size, 1}, {order, asc}, {page_size, 2}]'), t.keyword())

    expect(options).toEqual({ pageSize: 1, order: 'asc' })
    options.order = 'desc'
    expectTerm(toElixir(options), '[{page_size, 1}, {order, desc}, {page_size, 2}]')
  })

  it('keeps keys that would convert to the same value', () => {
    expect(fromElixir<Map<unknown, number>>(term('#{a => 1, <<"a">> => 2}')).size).toBe(2)
  })

  it('sends back the values under keys that convert to objects', () => {
    expectTerm(toElixir(fromElixir(term('#{{1, b} => a, [] => 1.0}'))), '#{{1, b} => a, [] => 1.0}')
  })

  it('does not let a key set the prototype', () => {
    for (const key of [`'__proto__'`, '<<"__proto__">>']) {
      expect(fromElixir<Loose>(term(`#{${key} => #{admin => true}}`)).admin).toBeUndefined()
    }
  })

  it('converts a term that does not match its type by its own form', () => {
    expect(fromElixir(term('[owner]'), t.list(t.literal('admin')))).toEqual(['owner'])
  })

  it('treats a struct with unexpected fields as an ordinary struct', () => {
    expect(fromElixir(term(`#{'__struct__' => 'Elixir.Date', year => x}`))).toMatchObject({ year: 'x' })
  })

  it('formats a decimal with a huge scale without padding it', () => {
    expect(fromElixir(decimal('1e-999999999'))).toBe('1E-999999999')
  })

  it('returns an exception as an error, which goes back unchanged', () => {
    const text = `#{'__struct__' => 'Elixir.KeyError', '__exception__' => true, key => a, message => nil}`
    const error = fromElixir(term(text))

    expect(error).toBeInstanceOf(ElixirError)
    expect(error).toMatchObject({ name: 'KeyError', message: "{ key: 'a' }", fields: { key: 'a' } })
    expectTerm(toElixir(error), text)
  })

  it('hides the params of a changeset without knowing its schema', () => {
    const changeset = struct('Ecto.Changeset', {
      errors: [tuple(atom('email'), tuple('is taken', []))],
      changes: { password: 'hunter2' },
      params: params({ password: 'hunter2' }),
    })
    const printed = inspect(fromElixir(changeset), { depth: null, showHidden: true })

    expect(printed).toContain('is taken')
    expect(printed).not.toContain('hunter2')
  })
})

describe('toElixir', () => {
  it.each([
    [{ userId: 1, note: undefined, tags: [undefined] }, '#{user_id => 1, tags => [nil]}'],
    [new Map([['userId', 1]]), '#{<<"userId">> => 1}'],
    [{ ok: true, value: 1, more: 2 }, '#{ok => true, value => 1, more => 2}'],
    [new Error('no'), `#{'__struct__' => 'Elixir.RuntimeError', '__exception__' => true, message => <<"no">>}`],
    [{ __struct__: 'Elixir.File.Stream' }, `#{'__struct__' => <<"Elixir.File.Stream">>}`],
  ])('converts %o', (value, expected) => {
    expectTerm(toElixir(value), expected)
  })

  it('gives a changed field the type of the value that it replaces', () => {
    const received = struct('Order', {
      state: atom('draft'),
      total: decimal('1'),
      paidAt: dateTime(new Date(0), 'second'),
    })
    const order = fromElixir<Loose>(received)
    const sent = toElixir({ ...order, state: 'paid', total: '2.50', paidAt: new Date(1500) })

    expect(fieldText(sent, 'state')).toBe('paid')
    expect(equal(mapGet(sent as MapLike, atom('total')), decimal('2.50'))).toBe(true)
    expect(equal(mapGet(sent as MapLike, atom('paid_at')), dateTime(new Date(1000), 'second'))).toBe(true)
  })

  it('notices a change to a received Date', () => {
    const received = fromElixir<Date>(dateTime(new Date(0)))
    received.setUTCFullYear(2026)
    expect(fieldText(toElixir(received), 'year')).toBe('2026')
  })

  it('sends a string as text if the type also allows any atom', () => {
    expectTerm(toElixir(['all', 'tea'], t.list(t.union(t.literal('all'), t.string, t.atom))), '[all, <<"tea">>]')
  })

  it('sends a new value for a redacted field', () => {
    const type = t.struct('Login', { secret: t.string }, { redact: ['secret'] })
    const login = fromElixir<Loose>(struct('Login', { secret: 'old' }), type)

    expect(fieldText(toElixir({ ...login }), 'secret')).toBe('<<"old">>')
    login.secret = 'new'
    expect(fieldText(toElixir(login), 'secret')).toBe('<<"new">>')
  })

  const circular: Loose = {}
  circular.self = circular

  it.each<[unknown, Type, string]>([
    [{ at: [new Date(Number.NaN)] }, t.term, 'expected a valid Date, got an instance of Date, at .at[0]'],
    [[Number.NaN], t.term, 'expected a finite number, got NaN, at [0]'],
    [{ run() {} }, t.term, 'a function (run) has no Elixir form, at .run'],
    [circular, t.term, 'an object that contains itself'],
    [circular, t.params(), 'an object that contains itself'],
    [1.5, t.integer, 'expected an integer, got 1.5'],
    ['2026-02-30', t.date, "expected a string such as '2026-05-17'"],
    ['2026-01-01T00:00:00Z', t.naiveDateTime(), "expected a string such as '2026-05-17T09:30:00'"],
    ['24:00:00', t.time(), "expected a string such as '09:30:00'"],
    ['1,5', t.decimal, "expected a string such as '10.50'"],
    [fromElixir(struct('Post')), t.struct('User'), 'expected a %User{}'],
    [{ ...fromElixir<Loose>(struct('Post')), titel: 'a' }, t.term, '%Post{} has no field titel'],
    [{ ...fromElixir<Loose>(struct('Post')), __struct__: 'Elixir.User' }, t.term, 'has no field __struct__'],
    [{ ...fromElixir<Loose>(struct('Post', { __meta__: 1 })), __meta__: 2 }, t.term, 'has no field __meta__'],
  ])('rejects a value that does not fit (%#)', (value, type, message) => {
    expect(() => toElixir(value, type)).toThrow(
      expect.objectContaining({ code: 'ERR_ENCODE', message: expect.stringContaining(message) }),
    )
  })
})

describe('the shorthands', () => {
  it('build keyword lists and params', () => {
    expectTerm(keyword({ pageSize: 1, order: atom('asc'), after: undefined }), '[{page_size, 1}, {order, asc}]')
    expectTerm(
      params({ lineItems: [{ dueAt: new Date(0) }], headers: new Map([['eTag', { isWeak: true }]]) }),
      `#{<<"line_items">> => [#{<<"due_at">> => <<"1970-01-01T00:00:00.000Z">>}],
         <<"headers">> => #{<<"eTag">> => #{<<"isWeak">> => true}}}`,
    )
  })

  it('set the precision that Ecto requires', () => {
    expect(fieldText(dateTime(new Date(1000)), 'microsecond')).toBe('{0,6}')
    expect(fieldText(dateTime(new Date(1234), 'second'), 'microsecond')).toBe('{0,0}')
    expect(fieldText(time('09:30:00.5'), 'microsecond')).toBe('{500000,1}')
    expect(fieldText(naiveDateTime('2026-05-17T09:30', 'microsecond'), 'microsecond')).toBe('{0,6}')
  })

  it('survive another conversion, and a node that sends string keys', () => {
    const values = [date('2026-05-17'), range(1, 9, 2), uri('/a?b'), keyword({ a: 1 }), params({ a: { b: 1 } })]
    const sent = decode(encode(toElixir(values), { keys: 'strings' }))

    expect(equal(sent, values)).toBe(true)
  })
})

it('converts a number in a decimal column to a string, and sends it back unchanged', () => {
  const type = t.struct('Purse', { balance: t.nullable(t.decimal) })
  const term = new Map<Term, Term>([
    [atom('__struct__'), atom('Elixir.Purse')],
    [atom('balance'), 1.5],
  ])

  expect(fromElixir(term, type)).toMatchObject({ balance: '1.5' })
  expect(toElixir(fromElixir(term, type), type)).toEqual(term)
  expect(fromElixir(1, t.union(t.decimal, t.integer))).toBe(1)
})
