import { describe, expect, it } from 'vitest'
import { completeStructs } from '../../../src/elixir/client/defaults.ts'
import { fromElixir, params, range, struct, t } from '../../../src/elixir/client/index.ts'
import { encodeMarked } from '../../../src/erlang/term/encode.ts'
import { atom, decode, print, type Term } from '../../../src/erlang/term/index.ts'

type Loose = Record<string, Term>

const DARK = '#{<<"darkMode">> => false}'
const ZIP = '#{<<"zip_code">> => 2}'
const address = { __struct__: atom('Elixir.Helpers.Address'), zip_code: 2 }
const copyOf = (value: Term) => decode(encodeMarked(value)) as Loose

t.struct('Helpers.Declared', {
  settings: t.nullable(t.record(t.string, t.json)),
  address: t.nullable(t.struct('Helpers.DeclaredAddress', { zip_code: t.integer })),
})

describe.each([
  ['an original', (value: Loose) => value],
  ['a copy', copyOf],
])('params() of %s', (_, pass) => {
  function sent(received: Term, edit?: unknown, key = 'settings', module = 'Elixir.Helpers.User'): string {
    const record = pass(fromElixir({ __struct__: atom(module), [key]: received }))
    return print((params(edit === undefined ? record : { ...record, [key]: edit }) as Map<Term, Term>).get(key))
  }

  it('keeps the keys of an edited map', () => {
    const settings = new Map([['theme', 'dark']])
    expect(sent(settings, { darkMode: false })).toBe(DARK)
    expect(sent([settings], [{ darkMode: false }])).toBe(`[${DARK}]`)
    expect(sent({ darkMode: true }, { darkMode: false })).toBe(DARK)
  })

  it('sends embeds as params, and other values in their own form', () => {
    expect([sent(address), sent([address]), sent(address, { zipCode: 2 })]).toEqual([ZIP, `[${ZIP}]`, ZIP])
    expect(sent(range(1, 2))).toContain('Elixir.Range')
  })

  it.each([[null], [new Map()], [[]]])('rejects a camelCase key in place of %o, unless it has a type', (empty) => {
    expect(() => sent(empty, { theme: { darkMode: false } })).toThrow(/darkMode.*Map.*params\(\)/)
    expect(sent(empty, new Map([['darkMode', false]]))).toBe(DARK)
    expect(sent(empty, params({ zipCode: 2 }))).toBe(ZIP)
    expect(sent(empty, { darkMode: false }, 'settings', 'Elixir.Helpers.Declared')).toBe(DARK)
    expect(sent(empty, { zipCode: 2 }, 'address', 'Elixir.Helpers.Declared')).toBe(ZIP)
  })
})

it('has struct() reject a camelCase key inside a field without a type', () => {
  for (const meta of [{}, { prefix: 'acme' }])
    expect(() => struct('Helpers.User', { settings: { darkMode: false } }, meta)).toThrow(/darkMode.*Map/)
  expect(print(struct('Helpers.User', { userSettings: new Map([['darkMode', false]]) }))).toContain(
    `user_settings => ${DARK}`,
  )
})

it('has struct() send an undefined field as nil, unless a client adds its default', async () => {
  const paid = struct('Helpers.Paid', { id: 7, couponCode: undefined }) as Map<Term, Term>
  expect(paid.get(atom('coupon_code'))).toBeNull()

  await completeStructs([paid], async () => struct('Helpers.Paid', { id: null, couponCode: 'none' }))
  expect(paid.get(atom('coupon_code'))).toBe('none')
})
