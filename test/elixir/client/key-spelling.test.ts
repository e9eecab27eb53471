import { expect, it } from 'vitest'
import { fromElixir, type Params, t, toElixir } from '../../../src/elixir/client/index.ts'
import { atom, parse, print, tuple } from '../../../src/erlang/term/index.ts'

it('accepts both spellings of a key with a number, and prefers the exact one', () => {
  const fields = { address_line_1: t.string, line_2: t.string, line2: t.string }
  const given: Params<{ addressLine_1: string; line2: string }> = { addressLine1: 'a', line2: 'b' }

  for (const type of [t.params(t.struct('Address', fields)), t.keyword(fields), t.object(fields)]) {
    expect(toElixir(given, type)).toEqual(toElixir({ addressLine_1: 'a', line2: 'b' }, type))
    expect(print(toElixir(given, type))).toMatch(/address_line_1.*line2/s)
  }
})

it('sends the confirmation of a field', () => {
  const given: Params<{ password: string }> = { passwordConfirmation: 'a' }
  const type = t.params(t.struct('Login', { password: t.string }))
  expect(toElixir(given, type)).toEqual(new Map([['password_confirmation', 'a']]))
})

it('keeps the spelling of atom keys in a map field, which the database will return as strings', () => {
  const term = parse('#{user_id => [#{font_size => 1}]}')
  const value = fromElixir(term, t.data)

  expect(value).toEqual({ user_id: [{ font_size: 1 }] })
  expect(print(toElixir(value, t.data))).toBe(print(term))
})

it('accepts an option without its question mark, unless that is another option', () => {
  const sent = (options: object, ...keys: string[]) =>
    toElixir(options, t.keyword(Object.fromEntries(keys.map((key) => [key, t.boolean])), t.term))

  expect(sent({ withDeleted: true }, 'with_deleted?')).toEqual([tuple(atom('with_deleted?'), true)])
  expect(sent({ all: true }, 'all?', 'all')).toEqual([tuple(atom('all'), true)])
})

it.each(['en-US', 'zh_Hant', 'x-Request-Id', 'ETag', 'first Name', 'a.B'])('does not rename the key %s', (key) => {
  expect(toElixir({ shortName: { [key]: 1 } }, t.params())).toEqual(new Map([['short_name', new Map([[key, 1]])]]))
  expect(fromElixir(toElixir({ [key]: 1 }))).toEqual({ [key]: 1 })
})
