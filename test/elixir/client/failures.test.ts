import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { NODE_INTERNALS } from '../../../src/base/node-argument.ts'
import {
  type ClientNode,
  createClient,
  fromElixir,
  type Specs,
  type Type,
  t,
} from '../../../src/elixir/client/index.ts'
import { killedError, raised } from '../../../src/erlang/kernel/rpc/outcome.ts'
import { atom, type Term, tuple } from '../../../src/erlang/term/index.ts'
import { setLabel } from '../../../src/erlang/term/labeled-maps.ts'

type Client = Record<'run' | 'toString' | 'onModuleInit', (...args: unknown[]) => Promise<unknown>>

let modules = 0

/** A client for a separate module, because each warning is emitted once per process. */
function clientOf(answer: (name: string, args: readonly Term[]) => Term, specs: Specs = {}) {
  const selectors = { call: async (_: unknown, __: string, name: string, args: readonly Term[]) => answer(name, args) }
  const module = `Failures${++modules}`
  const node = { [NODE_INTERNALS]: { selectors } } as unknown as ClientNode
  return { module, client: createClient<Client>(node, 'app@*', module, { specs }) }
}

function collectWarnings(): string[] {
  const warnings: string[] = []
  const spy = vi.spyOn(process, 'emitWarning').mockImplementation((warning) => void warnings.push(String(warning)))
  onTestFinished(() => spy.mockRestore())
  return warnings
}

describe('the proxy of a client', () => {
  it('has no lifecycle hooks, and lets a test replace a method', async () => {
    const { client } = clientOf(() => 1)
    expect(client.onModuleInit).toBeUndefined()

    vi.spyOn(client, 'run').mockResolvedValueOnce(2)
    expect([await client.run(), await client.run()]).toEqual([2, 1])
  })

  it('calls every function that its specs name', async () => {
    const specs = { toString: t.spec('to_string', []), onModuleInit: t.spec('on_module_init', []) }
    const { client } = clientOf((name) => name, specs)
    expect([await client.toString(), await client.onModuleInit()]).toEqual(['to_string', 'on_module_init'])
  })
})

describe('an Erlang error', () => {
  it.each([
    [atom('function_clause'), 'FunctionClauseError', 'no function clause matching in'],
    [tuple(atom('badmatch'), 'secret'), 'MatchError', 'no match of the right-hand side in'],
    [tuple(atom('badkey'), atom('id'), { token: 'secret' }), 'KeyError', 'key :id not found in'],
    [tuple(atom('badkey'), 'secret', {}), 'KeyError', 'key not found in'],
    [tuple(atom('with_clause'), 'secret'), 'WithClauseError', 'no with clause matching in'],
    [tuple(atom('try_clause'), 'secret'), 'TryClauseError', 'no try clause matching in'],
    [atom('cond_clause'), 'CondClauseError', 'no cond clause evaluated to a truthy value in'],
    [tuple(atom('custom'), 'secret'), 'ErlangError', 'custom in'],
  ])('names the function and none of its arguments (%#)', async (reason, name, problem) => {
    const frame = tuple(atom('Elixir.Policy'), atom('check'), ['secret', 1], [])
    const { client, module } = clientOf(() => {
      throw raised({ node: 'app@host', module: atom('m'), name: atom('run'), arity: 1 }, 'error', reason, [frame])
    })

    await expect(client.run('secret')).rejects.toMatchObject({
      name,
      message: `${problem} Policy.check/2, called through ${module}.run/1`,
      stack: expect.not.stringContaining('secret'),
    })
  })
})

describe('an exception without a message', () => {
  const postgres = { code: atom('not_null_violation'), message: 'null in name', detail: 'secret' }

  it.each<[string, Record<string, Term>, string]>([
    ['Postgrex.Error', { message: null, postgres }, 'null in name (not_null_violation)'],
    [
      'Protocol.UndefinedError',
      { protocol: atom('Elixir.Size'), value: 'secret' },
      'the value does not implement Size',
    ],
    ['Failures.Custom', { status: 7 }, '{ status: 7 }'],
  ])('is described for %s', (name, fields, message) => {
    expect(fromElixir({ __struct__: atom(`Elixir.${name}`), __exception__: true, ...fields })).toMatchObject({
      message,
    })
  })
})

describe('a result that does not fit its type', () => {
  const item = t.struct('Failures.Item', { id: t.integer, unit_price: t.nullable(t.integer), parent: t.list() })
  const bare = { __struct__: atom('Elixir.Failures.Item'), id: 1, parent: [] }
  const itemOf = (fields: Record<string, Term>): Term => ({ ...bare, unit_price: null, ...fields })
  const page = t.required(t.object({ page_size: t.term, next: t.string }), ['page_size'])

  async function warningsFor(type: Type, result: Term): Promise<string[]> {
    const warnings = collectWarnings()
    const { client } = clientOf(() => result, { run: t.spec('run', [], type) })
    expect(await client.run()).toEqual(await client.run())
    return warnings
  }

  it.each<[string, Type, Term]>([
    ['result should be an integer, but is a string', t.integer, 'secret'],
    ["result should be 'a' or 'b', but is an atom", t.literal('a', 'b'), atom('secret')],
    ['result.id should be an integer, but is nil', t.lazy(() => item), itemOf({ id: null })],
    [
      'result.value[].unitPrice should be null or an integer, but is a string',
      t.result(t.list(item)),
      tuple(atom('ok'), [itemOf({ id: 1 }), itemOf({ unit_price: 'secret' })]),
    ],
    ['result[1].a should be a string, but is a list', t.tuple(t.term, t.object({ a: t.string })), tuple(1, { a: [] })],
    ['result[] should be a string, but is an integer', t.record(t.string, t.string), new Map([['secret', 1]])],
    ['result.unitPrice should be present, but is missing', item, bare],
    ['result[].pageSize should be present, but is missing', t.list(t.lazy(() => page)), [{ page_size: 1 }, {}]],
    ['result.id should be an integer, but is a bigint', item, itemOf({ id: 2n ** 53n })],
    ['result should be null or a finite number, but is a bigint', t.nullable(t.number), -(2n ** 60n)],
    ['result.id should be', t.unchecked(item, ['unit_price']), itemOf({ id: null })],
  ])('is returned, with one warning that %s', async (text, type, result) => {
    const warnings = await warningsFor(type, result)

    expect(warnings).toEqual([expect.stringContaining(`Failures${modules}.run/0 does not fit its type: ${text}`)])
    expect(warnings[0]).not.toContain('secret')
  })

  it.each<[string, Type, Term]>([
    ['an unloaded association', item, itemOf({ parent: { __struct__: atom('Elixir.Ecto.Association.NotLoaded') } })],
    ['an unchecked field', t.unchecked(item, ['id', 'unit_price']), itemOf({ id: null, unit_price: 'a' })],
    ['a later member of a union', t.union(t.list(t.integer), t.list(t.term)), [1, 'a']],
    ['a missing optional key', page, { page_size: 1 }],
    ['a missing unchecked field', t.unchecked(item, ['unit_price']), bare],
    ['the keys of another member of a union', t.union(page, t.object({ next: t.string })), { next: 'a' }],
    ['a declared big integer', t.bigInteger, 2n ** 53n],
    ['a big integer in free-form data', t.record(t.string, t.json), new Map([['a', [2n ** 53n]]])],
    ['free-form data', t.record(t.string, t.data), new Map([['a', [1, { b: 2 }]]])],
  ])('is not reported for %s', async (_, type, result) => {
    expect(await warningsFor(type, result)).toEqual([])
  })
})

describe('a struct without a redacted field', () => {
  const meta = { __struct__: atom('Elixir.Ecto.Schema.Metadata'), state: atom('built'), source: 'users', prefix: null }
  const record = (name: string, fields: object) => setLabel(fields, [`Elixir.${name}`, 'loaded', '<<"users">>', 'nil'])

  it.each<[string, boolean, (name: string) => object]>([
    ['a copy that Tsunagi made', true, (name) => record(name, { id: 1 })],
    ['a JSON copy', true, () => ({ id: 1, email: 'a' })],
    ['a copy that sets the field', false, (name) => record(name, { id: 1, passwordHash: null })],
    ['a new struct', false, () => ({ email: 'a' })],
  ])('that is %s is rejected: %s', async (_, isRejected, build) => {
    const name = `Failures.User${modules}`
    const defaults = { __struct__: atom(`Elixir.${name}`), __meta__: meta, id: null, email: null, password_hash: null }
    const fields = { id: t.integer, email: t.string, password_hash: t.nullable(t.string) }
    const specs = { run: t.spec('run', [t.struct(name, fields, { redact: ['password_hash'] })]) }
    const { client } = clientOf(() => new Map(Object.entries(defaults).map(([key, it]) => [atom(key), it])), specs)

    const call = client.run(build(name))
    if (isRejected) await expect(call).rejects.toThrow('lacks its redacted fields (password_hash)')
    else await expect(call).resolves.toBeDefined()
  })
})

describe('a redacted field', () => {
  t.struct('Vault.Login', undefined, { redact: ['password_hash'] })
  const target = { node: 'app@host', module: atom('m'), name: atom('run'), arity: 1 }
  const login = { __struct__: atom('Elixir.Vault.Login'), email: 'ada', password_hash: 'hunter2' }
  const changeset = {
    __struct__: atom('Elixir.Ecto.Changeset'),
    data: login,
    changes: { password_hash: 'hunter2' },
    params: new Map([['password', 'hunter2']]),
  }

  it.each<[string, Term]>([
    ['a struct', login],
    ['a Map', new Map(Object.entries(login).map(([key, value]) => [atom(key), value]))],
    ['a crash', tuple(tuple(atom('badmatch'), [login]), [])],
    ['a changeset', tuple(atom('invalid'), changeset)],
  ])('is not in the message of an exit, a throw or a kill with %s', (_, reason) => {
    const errors = [
      raised(target, 'exit', reason, []),
      raised(target, 'throw', reason, []),
      killedError(target, reason),
    ]
    for (const error of errors) {
      expect(error.message).toContain('ada')
      expect(error.message).not.toContain('hunter2')
      expect(error.reason).toBe(reason)
    }
  })
})

it('warns about a date where the type has its fields', async () => {
  const warnings = collectWarnings()
  const date = { __struct__: atom('Elixir.Date'), calendar: atom('Elixir.Calendar.ISO'), year: 2026, month: 1, day: 1 }
  const { client } = clientOf(() => date, { run: t.spec('run', [], t.object({ year: t.integer }, t.term)) })

  expect(await client.run()).toBe('2026-01-01')
  expect(warnings).toEqual([expect.stringContaining('should be an object, but is a %Date{}')])
})
