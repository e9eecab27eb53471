// Repeated store reads and local messages are copied from templates, and must reach Elixir like decoded copies.
import { describe, expect, it } from 'vitest'
import { dateTime, fromElixir, params, toElixir } from '../../../src/elixir/client/index.ts'
import { encodeMarked } from '../../../src/erlang/term/encode.ts'
import { atom, decode, Float, parse, print, type Term, tuple } from '../../../src/erlang/term/index.ts'
import { copyMessage } from '../../../src/erlang/term/message-copy.ts'
import { ValueSnapshot } from '../../../src/store/engine/value-snapshot.ts'

type Loose = Record<string, Term>

const decoded = (value: Term) => decode(encodeMarked(value))

function user(extraFields: number): Term {
  const seenAt = new Map(dateTime(new Date(123)) as Map<Term, Term>).set(atom('microsecond'), tuple(123_456, 6))
  return fromElixir({
    __struct__: atom('Elixir.Template.User'),
    roles: [atom('banned')],
    seen_at: seenAt,
    settings: new Map([['darkMode', true]]),
    position: tuple(new Float(1), atom('north')),
    team: { __struct__: atom('Elixir.Template.Team'), plans: [atom('pro')] },
    ...Object.fromEntries(Array.from({ length: extraFields }, (_, i) => [`field${i}`, i])),
  })
}

/** What Elixir gets for a record, and for each of its fields alone. */
function sentParts(record: Loose): string[] {
  const { settings, team } = record
  const parts = [record, ...Object.values(record), (team as Loose).plans]
  return [...parts.map((it) => toElixir(it)), params({ settings })].map((it) => print(it))
}

describe.each([
  ['a stored value', (value: Term) => new ValueSnapshot(value, {}).copy()],
  ['a local message', (value: Term) => copyMessage(value, {})],
  ['a forwarded message', (value: Term) => copyMessage(decoded(value), {})],
])('a struct in %s', (_, copy) => {
  it.each([0, 20, 70])('is sent like a decoded copy, with %i more fields', (extraFields) => {
    const value = [user(extraFields)]
    const [expected, actual] = [decoded(value), copy(value)].map((it) => sentParts((it as [Loose])[0]))
    expect(expected).toContain('[banned]')
    expect(actual).toEqual(expected)
  })
})

it('keeps the types of the fields of a struct that was decoded as a Map', () => {
  const record = decode(encodeMarked(user(0)), { maps: 'map' })
  const roles = (copyMessage(record, {}) as Map<Term, Term>).get(atom('roles'))
  expect(print(toElixir(roles))).toBe('[banned]')
})

describe("a local message's copy", () => {
  const forwarded = (value: unknown) => copyMessage(copyMessage(value as Term, {}), {})

  it.each([
    '{order,7,undefined}',
    '#{status => paid,lines => [{1.0,kg}]}',
    '#{<<"status">> => paid}',
    '#{{a,1} => b}',
    "#{'__struct__' => 'Elixir.MapSet',map => #{a => []}}",
  ])('goes back like its original: %s', (text) => {
    const original = fromElixir(parse(text))
    expect(print(toElixir(forwarded(original)))).toBe(print(toElixir(original)))
  })

  it('can be edited without changing its original', () => {
    const order = fromElixir({ status: atom('paid') })
    const copy = Object.assign(forwarded(order) as object, { status: 'open' })
    expect([copy, order].map((it) => print(toElixir(it)))).toEqual(['#{status => open}', '#{status => paid}'])
  })

  it("keeps the types of a field that was taken from a struct's copy", () => {
    expect(print(toElixir(forwarded((decoded(user(0)) as Loose).roles)))).toBe('[banned]')
  })
})
