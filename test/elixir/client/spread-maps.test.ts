import { inspect } from 'node:util'
import { describe, expect, it } from 'vitest'
import { NODE_INTERNALS } from '../../../src/base/node-argument.ts'
import { type ClientNode, createClient, params, type Type, t } from '../../../src/elixir/client/index.ts'
import { encodeMarked } from '../../../src/erlang/term/encode.ts'
import { decode, encode, parse, print, type Term } from '../../../src/erlang/term/index.ts'
import { copyMessage } from '../../../src/erlang/term/message-copy.ts'

type Fields = Record<string, unknown>

/** Calls a function that returns `result`. */
async function call(args: [Type, unknown][], result: Term, type = t.term) {
  let sent: Term
  const call = async (_: unknown, _module: string, _name: string, [first]: Term[]) => {
    sent = first
    return decode(encode(result), { floats: 'exact', maps: 'map' })
  }
  const node = { [NODE_INTERNALS]: { selectors: { call } } } as unknown as ClientNode
  const types = args.map(([it]) => it)
  const client = createClient(node, 'app@*', 'Orders', { specs: { run: t.spec('run', types, type) } })
  const value = (await client.run?.(...args.map(([, it]) => it))) as Fields
  return { value, sent }
}

const receive = async (text: string, type?: Type) => (await call([], parse(text), type)).value
const send = async (value: unknown, type = t.term) => print((await call([[type, value]], null)).sent)

const ORDER = '#{id => 7,line_total => 2.0,place => {1,2},state => paid}'
const SETTINGS = '#{<<"darkMode">> => true,<<"font_size">> => 2.0}'

describe.each([
  ['term()', t.term],
  ['map()', t.params()],
])('in %s, the spread of a received map', (_, type) => {
  it.each([ORDER, SETTINGS])('goes back like %s, at any depth', async (text) => {
    const map = await receive(text)
    expect(await send({ ...map }, type)).toBe(await send(map, type))
    expect(await send({ rows: [{ ...map }] }, type)).toBe(await send({ rows: [map] }, type))
  })

  it('keeps the types of changed fields, and leaves removed ones out', async () => {
    const { place: _place, ...order } = await receive(ORDER)
    expect(await send({ ...order, state: 'sent' }, type)).toBe('#{id => 7,line_total => 2.0,state => sent}')
  })

  it('has not gained a key that is undefined', async () => {
    expect(await send({ ...(await receive(ORDER)), note: undefined }, type)).toBe(ORDER)
  })

  it('can gain string keys', async () => {
    expect(await send({ ...(await receive(SETTINGS)), lineGap: 1 }, type)).toContain('<<"lineGap">> => 1')
  })

  it('is rejected if it has gained keys that leave its form open', async () => {
    const [state, id] = [await receive('#{state => paid}'), await receive('#{id => 7}')]
    for (const merged of [
      { ...state, note: 'x' },
      { ...state, ...id },
    ])
      await expect(send(merged, type)).rejects.toMatchObject({ code: 'ERR_ENCODE', path: '[0]' })
  })
})

describe('the spread of a received map', () => {
  it('can gain keys where a type, its position or params() decides', async () => {
    const { order } = (await receive('#{order => #{state => paid}}')) as { order: Fields }
    const edited = { ...order, note: 'x' }
    expect(await send(edited, t.object({ state: t.atom, note: t.string }))).toBe('#{state => paid,note => <<"x">>}')
    expect(await send(params(edited))).toBe('#{<<"state">> => <<"paid">>,<<"note">> => <<"x">>}')

    const outer = await receive('#{order => #{state => paid}}')
    const nested = { ...outer, order: { ...(outer.order as Fields), note: 'x' } }
    expect(await send(nested)).toBe('#{order => #{state => paid,note => <<"x">>}}')
  })

  it.each([
    ['#{id => 7,token => secret}', t.term],
    ['#{<<"id">> => 7,<<"token">> => <<"secret">>}', t.term],
    ['[{id,7},{token,secret},{token,secret}]', t.keyword()],
  ])('does not reveal a field that was removed from %s', async (text, type) => {
    const { token: _token, ...rest } = await receive(text, type)
    for (const value of [rest, copyMessage(rest as Term, {})]) {
      const stored = Buffer.from(encodeMarked(value as Term)).toString()
      const logged = inspect(value, { depth: null, showHidden: true, getters: true })
      expect([await send(value), stored, logged, JSON.stringify(value)].join()).not.toMatch(/token|secret/)
    }
  })

  it('stays a keyword list', async () => {
    const options = await receive('[{order,asc},{page,1}]', t.keyword())
    expect(await send({ ...options, page: 2 })).toBe('[{order,asc},{page,2}]')
  })
})
