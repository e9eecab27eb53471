import { inspect } from 'node:util'
import { describe, expect, it } from 'vitest'
import { fromElixir, params, t, toElixir } from '../../../src/elixir/client/index.ts'
import { encodeMarked } from '../../../src/erlang/term/encode.ts'
import { atom, decode, parse, print, type Term } from '../../../src/erlang/term/index.ts'
import { copyMessage } from '../../../src/erlang/term/message-copy.ts'

const sent = (...args: Parameters<typeof toElixir>) => print(toElixir(...args))
const local = <Value>(value: Value) => copyMessage(value as Term, {}) as Value
const remote = <Value>(value: Value) => decode(encodeMarked(value as Term)) as Value

describe('a redacted field', () => {
  type Login = { name: string; apiToken: string | string[] | null }
  t.struct('Secrets.Login', undefined, { redact: ['api_token'] })
  const login = (token: Term) =>
    fromElixir<Login>({ __struct__: atom('Elixir.Secrets.Login'), name: 'Ada', api_token: token })
  const tokenOf = (value: object) => fromElixir<Login>(toElixir(value)).apiToken

  it.each([
    ['old', 'new'],
    ['old', null],
    [null, 'new'],
  ])('that was %j and is assigned %j goes back with a spread', (before, after) => {
    const ada = login(before)
    const earlier = { ...ada }
    ada.apiToken = after

    expect([ada, { ...ada, name: 'Eve' }, earlier].map(tokenOf)).toEqual([after, after, before])
    expect(inspect([ada, { ...ada }], { showHidden: true, depth: null }) + JSON.stringify(ada)).not.toMatch(/old|new/)
  })

  it('that is edited in place goes back with a spread', () => {
    const ada = login(['a'])
    ;(ada.apiToken as string[]).push('b')
    expect(tokenOf({ ...ada })).toEqual(['a', 'b'])
  })

  it.each([local, remote])('is not lost in a copy after an assignment (%#)', (copy) => {
    const ada = login(null)
    expect(tokenOf(copy(ada))).toBe(null)
    ada.apiToken = 'new'
    expect(() => toElixir(copy(ada))).toThrow('lacks its redacted fields (api_token)')
    ada.apiToken = null
    expect(tokenOf(copy(ada))).toBe(null)
  })

  it('is among the params only once it has been assigned', () => {
    const ada = login('old')
    expect(print(params(ada))).not.toContain('api_token')
    ada.apiToken = 'new'
    expect(print(params(ada))).toContain('<<"api_token">> => <<"new">>')
  })
})

describe('an object that looks like a result', () => {
  const reply = { ok: false, error: 'not_authed' }

  it('is rejected without a type, at any depth', () => {
    expect(() => toElixir({ ok: true, value: 3 })).toThrow('t.result()')
    expect(() => toElixir({ reply })).toThrow(expect.objectContaining({ code: 'ERR_ENCODE', path: '.reply' }))
  })

  it('is sent in the form that the error suggests', () => {
    expect(sent([toElixir(reply, t.result())])).toBe('[{error,<<"not_authed">>}]')
    expect(fromElixir(toElixir([toElixir(reply, t.object())]))).toEqual([reply])
    expect(sent(params({ reply }))).toContain('<<"ok">> => false')
  })

  it.each(['{error,late}', '#{error => late,ok => false}'])('goes back as the %s that it was', (text) => {
    const term = parse(text)
    const result = fromElixir<object>(term)
    expect([toElixir(result), toElixir(local(result))].map((it) => print(it))).toEqual([sent(result), sent(result)])
    expect(sent(result)).toContain(text.startsWith('#') ? 'error => late' : text)
    expect(() => toElixir(remote(result))).toThrow('t.result()')
  })
})

describe('a required key of a map', () => {
  const user = t.required(t.object({ id: t.integer, is_admin: t.boolean }), ['id', 'is_admin'])

  it.each([{ id: 1 }, { id: 1, isAdmin: undefined }])('cannot be left out, as in %o', (value) => {
    expect(() => toElixir(value, user)).toThrow('the required key isAdmin is missing')
  })

  it('can stay missing in a map that arrived without it', () => {
    expect(sent(fromElixir({ id: 1 }, user), user)).toBe('#{id => 1}')
  })
})

it.each<[string, () => unknown]>([
  ['redacted', () => t.struct('Mistaken', undefined, { redacted: ['secret'] } as never)],
  ['redact', () => t.struct('Mistaken', undefined, { redact: 'secret' } as never)],
  ['options', () => t.struct('Mistaken', undefined, ['secret'] as never)],
  ['fields.redact', () => t.struct('Mistaken', { redact: ['secret'] } as never)],
  ['fields.at', () => t.keyword({ at: t.dateTime } as never)],
  ['rest', () => t.object({}, { redact: ['secret'] } as never)],
  ['keys', () => t.required(t.object(), 'id' as never)],
  ['schema', () => t.params({ id: t.integer } as never)],
  ['precision', () => t.dateTime('seconds' as never)],
  ['precision', () => t.naiveDateTime({ precision: 'second' } as never)],
  ['precision', () => t.time('millisecond' as never)],
])('refuses a mistaken %s in a type', (option, build) => {
  expect(build).toThrow(expect.objectContaining({ name: 'OptionError', option }))
})
