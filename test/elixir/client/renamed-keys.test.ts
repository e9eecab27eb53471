import { expect, it } from 'vitest'
import { NODE_INTERNALS } from '../../../src/base/node-argument.ts'
import {
  type ClientNode,
  createClient,
  fromElixir,
  params,
  type Type,
  t,
  toElixir,
} from '../../../src/elixir/client/index.ts'
import { print, type Term } from '../../../src/erlang/term/index.ts'

/** Resolves to the argument that Elixir receives. */
async function sent(type: Type, value: unknown): Promise<unknown> {
  let received: unknown
  const call = async (_: unknown, _module: string, _name: string, args: unknown[]) => {
    received = args[0]
  }
  const node = { [NODE_INTERNALS]: { selectors: { call } } } as unknown as ClientNode
  await createClient(node, 'app@*', 'Keys', { specs: { run: t.spec('run', [type]) } }).run?.(value)
  return received
}

it.each([
  ['term()', t.term],
  ['map()', t.params()],
  ['an option without a type', t.keyword()],
])('rejects a camelCase key in %s, with its path', async (_, type) => {
  await expect(sent(type, { settings: [{ fontSize: 1 }] })).rejects.toMatchObject({
    code: 'ERR_ENCODE',
    path: '[0].settings[0]',
    message: expect.stringMatching(/fontSize.*Map.*params\(\)/),
  })
})

it.each([
  ['a Map', t.term, new Map([['darkMode', true]]), '#{<<"darkMode">> => true}'],
  ['snake_case keys', t.params(), { dark_mode: true }, '#{<<"dark_mode">> => true}'],
  ['the result of params()', t.params(), params({ darkMode: true }), '#{<<"dark_mode">> => true}'],
  ['the result of toElixir()', t.term, toElixir({ darkMode: true }), '#{dark_mode => true}'],
  ['a received map', t.term, fromElixir({ dark_mode: true }), '#{dark_mode => true}'],
  ['options', t.keyword(), { pageSize: 1 }, '[{page_size,1}]'],
  ['declared keys', t.object({ page_size: t.integer }), { pageSize: 1 }, '#{page_size => 1}'],
  [
    'params with a schema',
    t.params(t.struct('Login', { password: t.string })),
    { passwordConfirmation: 'a' },
    '#{<<"password_confirmation">> => <<"a">>}',
  ],
])('sends %s', async (_, type, value, expected) => {
  expect(print((await sent(type, value)) as Term)).toBe(expected)
})
