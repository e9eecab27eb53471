import { afterEach, expect, it, vi } from 'vitest'
import { type ClientNode, createClient, fromElixir, params, type Type, t } from '../../../src/elixir/client/index.ts'
import type { ModuleApi, Shape } from '../../../src/elixir/codegen/shape.ts'
import { TERM } from '../../../src/elixir/codegen/shape.ts'
import { summarize } from '../../../src/elixir/codegen/summary.ts'

afterEach(() => void vi.restoreAllMocks())

let functions = 0

/** Calls a new function with each value in turn. */
async function warningsOf(type: Type, ...values: unknown[]): Promise<unknown[][]> {
  const warn = vi.spyOn(process, 'emitWarning').mockImplementation(() => {})
  const node = { serviceHost: { selectors: { call: async () => null } } } as unknown as ClientNode
  const client = createClient(node, 'app@*', 'Keys', { specs: { run: t.spec(`run${++functions}`, [type]) } })
  for (const value of values) await client.run?.(value)
  return warn.mock.calls
}

it.each([
  ['term()', t.term],
  ['map()', t.params()],
  ['an option without a type', t.keyword()],
])('warns once per function if it renames a key in %s, and does not show the key', async (_, type) => {
  expect(await warningsOf(type, { settings: { darkMode: true } }, { settings: [{ fontSize: 1 }] })).toEqual([
    [expect.stringMatching(/^(?!.*dark).*Keys\.run\d+\/1.*Map/), { code: 'TSUNAGI_RENAMED_KEY' }],
  ])
})

it.each([
  ['a Map', t.term, new Map([['darkMode', true]])],
  ['snake_case keys', t.params(), { dark_mode: true }],
  ['the result of params()', t.params(), params({ darkMode: true })],
  ['a received map', t.term, fromElixir({ dark_mode: true })],
  ['options', t.keyword(), { pageSize: 1 }],
  ['declared keys', t.object({ page_size: t.integer }), { pageSize: 1 }],
  ['params with a schema', t.params(t.struct('Login', { password: t.string })), { passwordConfirmation: 'a' }],
])('does not warn about %s', async (_, type, value) => {
  expect(await warningsOf(type, value)).toEqual([])
})

it('has the generator list the parameters without a schema', () => {
  const id: Shape = { kind: 'scalar', name: 'integer' }
  const shapes = { id, settings: TERM, attrs: { kind: 'params', items: [] }, typed: { kind: 'params', items: [id] } }
  const parameters = Object.entries(shapes).map(([name, shape]) => ({ name, shape, isOptional: false }))
  const signature = { arity: 4, parameters, result: id }
  const api = {
    module: 'Elixir.Users',
    functions: new Map([['save', [signature]]]),
    contradictions: [],
    untypedCallees: [],
  }

  expect(summarize([api as unknown as ModuleApi])).toEqual([
    expect.stringContaining('no schema'),
    '  Users.save/4: settings, attrs',
  ])
})
