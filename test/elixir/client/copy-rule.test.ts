/** @module-tag slow */
// The rule: Elixir receives the same term for a struct and for any copy that Tsunagi has made of it.

import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import fc from 'fast-check'
import { describe, expect, it, onTestFinished } from 'vitest'
import { NODE_INTERNALS } from '../../../src/base/node-argument.ts'
import * as elixir from '../../../src/elixir/client/index.ts'
import { raised } from '../../../src/erlang/kernel/rpc/outcome.ts'
import { encodeMarked } from '../../../src/erlang/term/encode.ts'
import { atom, decode, encode, equal, Float, print, type Term, tuple } from '../../../src/erlang/term/index.ts'
import { type Label, labelKey, labelOf, setLabel } from '../../../src/erlang/term/labeled-maps.ts'
import { Actor } from '../../../src/index.ts'
import { clusterOf } from '../../calls/support.ts'
import { seed } from '../../support/seed.ts'

const { t, fromElixir, toElixir } = elixir
type Fields = Record<string, Term>
type Loose = Record<string, unknown>

const map = (fields: Fields) => new Map(Object.entries(fields).map(([key, it]): [Term, Term] => [atom(key), it]))
const struct = (module: string, fields: Fields) => map({ __struct__: atom(`Elixir.${module}`), ...fields })
const scope = (fields: Fields = {}) => struct('Rule.Scope', { current_user: null, extra: null, ...fields })

function user(fields: Fields = {}, state = 'loaded') {
  const schema = atom('Elixir.Rule.User')
  const meta = { state: atom(state), source: 'users', prefix: null, schema, context: null }
  const association = { __field__: atom('posts'), __owner__: schema, __cardinality__: atom('many') }
  return struct('Rule.User', {
    __meta__: struct('Ecto.Schema.Metadata', meta),
    posts: struct('Ecto.Association.NotLoaded', association),
    ...{ id: null, status: null, plan: null, due_on: null, extra: null, ...fields },
  })
}

function enumOf(...names: string[]): Term {
  const mappings = names.map((name) => tuple(atom(name), name))
  return tuple(atom('parameterized'), tuple(atom('Elixir.Ecto.Enum'), map({ mappings })))
}

// The client is older than the schema: it knows neither `plan` and `due_on`, nor the `banned` status.
const userType = t.struct('Rule.User', { id: t.integer, status: t.nullable(t.literal('active')), extra: t.term })
const COLUMNS: Fields = {
  status: enumOf('active', 'banned'),
  plan: enumOf('free', 'pro'),
  due_on: atom('date'),
  settings: atom('map'),
}
const DEFAULTS: Fields = {
  'Elixir.MapSet': struct('MapSet', { map: new Map() }),
  'Elixir.Rule.Login': struct('Rule.Login', { name: null, secret: 'default' }),
  'Elixir.Rule.Scope': scope(),
  'Elixir.Rule.User': user({}, 'built'),
}

/** Resolves to the argument that Elixir receives. The node has every atom except those that start with `evil` or `new`. */
async function sent(value: unknown, type = t.term, ...params: object[]): Promise<Term> {
  let received: Term
  const call = async (_: unknown, module: string, name: string, [first, second]: Term[]): Promise<Term> => {
    expect(print([first, second])).not.toMatch(/(?<!")evil/)
    if (name === '__struct__') return DEFAULTS[module]
    if (name === '__schema__') return second ? COLUMNS[String(second)] : Object.keys(COLUMNS).map(atom)
    if (name === 'run') received = first
    else if (/evil|new/.test(String(second)))
      throw raised({ node: 'app@host', module: atom(module), name: atom(name), arity: 2 }, 'error', atom('badarg'), [])
    return null
  }
  const node = { [NODE_INTERNALS]: { selectors: { call } } } as unknown as elixir.ClientNode
  await elixir
    .createClient(node, 'app@*', 'Rule', { specs: { run: t.spec('run', [type, t.optional(t.params())]) } })
    .run?.(value, ...params)
  return received
}

const copyOf = (value: unknown) => decode(encodeMarked(value as Term)) as Loose
const copyWithoutOutline = (value: Loose) => setLabel(copyOf(value), labelOf(value) as Label)

function expectSame(actual: Term, expected: Term): void {
  expect(equal(actual, expected) || `${print(actual)}\nis not\n${print(expected)}`).toBe(true)
}

const BERLIN = { time_zone: 'Europe/Berlin', zone_abbr: 'CEST', utc_offset: 3600, std_offset: 3600 }
const instant = fc
  .tuple(
    fc.date({ min: new Date('1900-01-01'), max: new Date('2100-01-01'), noInvalidDate: true }),
    fc.constantFrom(tuple(0, 0), tuple(120_000, 3), tuple(123_456, 6)),
    fc.constantFrom({}, BERLIN),
  )
  .map(
    ([at, microsecond, zone]) =>
      new Map([...(elixir.dateTime(at) as Map<Term, Term>), ...map({ microsecond, ...zone })]),
  )

const leaf = fc.constantFrom<Term>(
  ...[null, true, 1, 2n ** 70n, 0.5, new Float(1), '', 'admin', '10.50', Uint8Array.of(255), atom('admin')],
  ...[elixir.decimal('10.50'), elixir.date('2026-05-17'), elixir.time('09:30:00.120'), elixir.uri('https://a.test/b')],
  elixir.naiveDateTime('2026-05-17T09:30:00'),
)

const { record } = fc.letrec<{ term: Term; record: Term }>((tie) => {
  const few = fc.array(tie('term'), { maxLength: 3 })
  const keyed = (...keys: Term[]) => few.map((items) => new Map(items.map((it, i) => [keys[i], it])))
  const choice = (...names: string[]) => fc.constantFrom(null, ...names.map(atom))
  const columns = { id: fc.option(fc.nat()), status: choice('active', 'banned'), plan: choice('pro') }
  return {
    record: fc.record({ ...columns, extra: tie('term') }).map((fields) => user(fields)),
    term: fc.oneof(
      { maxDepth: 3, depthSize: 'max' },
      leaf,
      instant,
      few,
      few.map((items) => tuple(...items)),
      tie('term').map((it) => tuple(atom('ok'), it)),
      tie('term').map((it) => struct('MapSet', { map: new Map([[it, []]]) })),
      keyed(atom('user_id'), atom('line_1'), atom('userId')),
      keyed('user_id', 'en-US', '__proto__'),
      keyed(1, tuple(atom('a'), 2), 'b'),
      tie('record'),
      fc.record({ current_user: tie('record'), extra: tie('term') }).map(scope),
    ),
  }
})

/** Parameters, each with a way to put a record into it. */
const places = fc.constantFrom<[elixir.Type, (record: unknown) => unknown]>(
  [userType, (it) => it],
  [t.term, (it) => it],
  [t.term, (it) => [{ owner: it }]],
  [t.object({}, t.term), (it) => it],
  [t.keyword(), (it) => ({ actor: it })],
  [t.params(), (it) => it],
  [t.params(), (it) => ({ owner: it })],
  [t.union(t.struct('Rule.Scope'), userType), (it) => it],
)

class Keeper extends Actor {
  override state: { value?: unknown } = {}

  swap(value: unknown) {
    const previous = this.state.value
    this.state.value = value
    return previous
  }
}

describe('a copy of a struct', () => {
  it('reaches Elixir like its original, in any parameter and after the same changes', async () => {
    const changes = fc.constantFrom({}, { id: 7 }, { status: 'active' }, { plan: 'free', dueOn: '2026-01-01' })
    const property = fc.asyncProperty(record, places, changes, async (term, [type, place], change) => {
      const original = fromElixir<Loose>(term, userType)
      expectSame(toElixir(copyOf(original)), term)

      const expected = await sent(place({ ...original, ...change }), type)
      expectSame(await sent(place({ ...copyOf(original), ...change }), type), expected)
      expectSame(await sent(place(copyOf(copyOf({ ...original, ...change }))), type), expected)
    })
    await fc.assert(property, { seed, numRuns: Number(process.env.TSUNAGI_FUZZ_RUNS ?? 150) })
  })

  it('is the same after a call, a stream, the store and the move of an actor', { tags: ['long'] }, async () => {
    const [a, b] = (await clusterOf(2, { instances: 'json' })).nodes
    const copier = {
      echo: (value: unknown) => value,
      async *each(values: unknown[]) {
        yield* values
      },
    }
    b.expose({ copier })
    await b.hostActors({ Keeper })
    const terms = fc.sample(record, { seed, numRuns: 50 })
    const originals = fromElixir<unknown[]>(terms, t.list(userType))

    const streamed: unknown[] = []
    for await (const item of a.proxy<typeof copier>('copier').each(originals)) streamed.push(item)
    await a.store().put('users', originals)
    await a.actor<Keeper>('Keeper', '1').swap(originals)
    const copies = [streamed, await a.proxy<typeof copier>('copier').echo(originals), await a.store().get('users')]
    await a.hostActors({ Keeper })
    await b.leave()
    copies.push(await a.actor<Keeper>('Keeper', '1').swap(null))

    for (const copy of copies) expectSame(await sent(copy), terms)
  })

  it('is the same after the process that stored it has exited', { tags: ['long', 'build'] }, async () => {
    const directory = mkdtempSync(join(tmpdir(), 'tsunagi-copies-'))
    onTestFinished(() => rmSync(directory, { recursive: true }))
    const run = (code: string, input: Uint8Array = new Uint8Array()) => {
      const program = `
        import { readFileSync } from 'node:fs'
        import { fromElixir, toElixir } from 'tsunagi/elixir'
        import { decode, encode } from 'tsunagi/term'
        import { startCluster } from 'tsunagi/testing'
        const cluster = await startCluster(1, { stores: { directory: process.argv[1] } })
        const store = cluster.nodes[0].store()
        ${code}
        await cluster.close()`
      return execFileSync(process.execPath, ['--input-type=module', '-e', program, directory], {
        input,
        timeout: 60_000,
      })
    }

    const terms = fc.sample(record, { seed, numRuns: 50 })
    run(`await store.put('users', fromElixir(decode(readFileSync(0), { floats: 'exact' })))`, encode(terms))
    const restored = run(`process.stdout.write(encode(toElixir(await store.get('users'))))`)
    expectSame(decode(restored, { floats: 'exact' }), terms)
  })

  it('gives a changed collection the types of the one that it replaces', async () => {
    const copy = copyOf(fromElixir(scope({ extra: [atom('read')] })))
    expectSame(await sent({ ...copy, extra: ['read', 'write'] }), scope({ extra: [atom('read'), atom('write')] }))
  })

  it('keeps the types of items when their list is filtered, sorted or edited, or is rejected', async () => {
    const price = fc.constantFrom<Term>(null, 'free', '01234', 2, elixir.decimal('1.50'), new Float(1))
    const line = fc.record({
      n: fc.nat(),
      hold: fc.constantFrom<Term>(null, 'note', atom('age'), atom('gift')),
      price,
      at: instant,
    })
    const edits = fc.constantFrom<(lines: Loose[]) => Loose[]>(
      (lines) => lines.slice(1),
      (lines) => lines.toReversed(),
      (lines) => [...lines, ...lines],
      (lines) => lines.slice(1).map((it) => Object.assign(it, { added: 1 })),
    )
    const property = fc.asyncProperty(fc.array(line, { maxLength: 4 }), edits, async (lines, edit) => {
      const terms = lines.map((it, i) => map({ ...it, at: new Map([...it.at, ...map({ year: 2000 + i * 4 })]) }))
      const original = fromElixir<Loose>(scope({ extra: terms }))
      const edited = (it: Loose) => ({ ...it, extra: edit(it.extra as Loose[]) })
      const copy = copyOf(original)

      const expected = await sent(edited(original))
      for (const value of [edited(copy), copyOf(edited(original))]) {
        await sent(value).then(
          (term) => expectSame(term, expected),
          (error) => expect(error.message).toContain('different Elixir types'),
        )
      }
    })
    await fc.assert(property, { seed, numRuns: Number(process.env.TSUNAGI_FUZZ_RUNS ?? 150) })
  })

  it('keeps the untouched values of a map that gains a key', async () => {
    const pairs: [Term, Term][] = [['tea', map({ hold: atom('age'), rate: new Float(1) })]]
    const copy = copyOf(fromElixir(scope({ extra: new Map(pairs) })))
    const changed = { ...copy, extra: { ...(copy.extra as Loose), gin: 1 } }
    expectSame(await sent(changed), scope({ extra: new Map([...pairs, ['gin', 1]]) }))
  })

  it('follows a column that has become an enum since it was stored', async () => {
    expectSame(await sent(copyOf(fromElixir(user({ status: 'active' })))), user({ status: atom('active') }))
  })

  it('is a struct in a map column, like its original', async () => {
    const type = t.params(t.struct('Rule.Audit', { data: t.record(t.string, t.json) }))
    const original = fromElixir(scope())
    expectSame(await sent({ data: { a: copyOf(original) } }, type), await sent({ data: { a: original } }, type))
  })

  it('survives a deep clone that copies symbols and prototypes, as does its original', async () => {
    const clone = (it: Loose): unknown => {
      if (Object.prototype.toString.call(it) !== '[object Object]') return it
      const pairs = Reflect.ownKeys({ ...it }).map((key) => [key, clone(Reflect.get(it, key))])
      return Object.setPrototypeOf(Object.fromEntries(pairs), Object.getPrototypeOf(it))
    }
    const term = scope({ extra: atom('admin') })
    for (const it of [fromElixir<Loose>(term), copyOf(fromElixir(term))]) expectSame(await sent(clone(it)), term)
  })

  it('is rejected if it has lost the values of a repeated keyword', async () => {
    const filter = t.struct('Rule.Filter', { by: t.keyword() })
    const term = struct('Rule.Filter', { by: ['a', 'b'].map((it) => tuple(atom('tag'), it)) })
    await expect(sent(copyOf(fromElixir(term, filter)))).rejects.toThrow('repeated key tag')
  })

  it('keeps the spelling of the keys in a map column that its client does not know', async () => {
    const original = fromElixir<Loose>(user({ settings: null }))
    for (const it of [original, copyOf(original)]) {
      const expected = user({ settings: new Map([['darkMode', true]]) })
      expectSame(await sent({ ...it, settings: { darkMode: true } }), expected)
      await expect(sent({ ...it, extra: { darkMode: true } })).rejects.toThrow('no schema says')
    }
  })

  it('is rejected if a Map with mixed entries has changed', async () => {
    const term = scope({
      extra: new Map<Term, Term>([
        [1, atom('all')],
        [2, 'all'],
      ]),
    })
    const copy = copyOf(fromElixir(term))
    expectSame(await sent(copy), term)
    await expect(sent({ ...copy, extra: new Map([[2, 'all']]) })).rejects.toThrow('Load the record again')
  })

  it('keeps the types of sorted items that differ only in their atoms', async () => {
    const rows = Array.from({ length: 100 }, (_, i) => map({ state: atom(`s${i}`), on: elixir.date('2026-05-17') }))
    const copy = copyOf(fromElixir(scope({ extra: rows })))
    expectSame(
      await sent({ ...copy, extra: (copy.extra as Loose[]).toReversed() }),
      scope({ extra: rows.toReversed() }),
    )
  })

  it('has dates and maps that are arguments like those of its original', async () => {
    for (const term of [...fc.sample(instant, { seed, numRuns: 10 }), new Map([['textAlign', 'left']])])
      expectSame(await sent(copyOf(fromElixir(scope({ current_user: term }))).currentUser), term)
  })

  it('is rejected if undefined has replaced the value of a field, which would get its default', async () => {
    const copy = copyOf(fromElixir(user({ id: 1, extra: false })))
    await expect(sent({ ...copy, extra: undefined })).rejects.toThrow(/extra is undefined in a copy/)
    const harmless = { ...copy, plan: undefined, posts: undefined, other: undefined }
    expectSame(await sent(harmless), user({ id: 1, extra: false }))

    const login = struct('Rule.Login', { name: 'ada', secret: null })
    expectSame(await sent({ ...copyOf(fromElixir(login)), secret: undefined }), login)
  })

  it('stays a struct without its id, unless it is wrapped in params()', async () => {
    const { id, ...attrs } = copyOf(fromElixir(user({ id: 1, status: atom('active') })))
    for (const type of [t.params(), t.term, userType])
      expectSame(await sent(attrs, type), user({ status: atom('active') }))
    expect(((await sent(elixir.params(attrs), t.params())) as Map<Term, Term>).get('status')).toBe('active')
  })

  it.each([copyOf, copyWithoutOutline])('is rejected in any parameter if it has gained a key (%#)', async (copy) => {
    for (const type of [t.params(), t.term])
      await expect(sent({ ...copy(fromElixir(user())), evil: 1 }, type)).rejects.toThrow(/no field evil.*params\(\)/)
  })

  it('has maps that keep their string keys when they are edited and sent alone', async () => {
    const original = fromElixir<Loose>(scope({ extra: new Map([['taxRate', new Float(20)]]) }))
    const edited = (it: Loose) => Object.assign(it.extra as Loose, { lateFee: 5 })
    expectSame(await sent(edited(copyOf(original))), await sent(edited(original)))
  })

  it('gives the same params as its original', async () => {
    const original = fromElixir(user({ plan: new Map([['fontSize', 1]]), extra: map({ a_b: atom('c') }) }), userType)
    expectSame(await sent(copyOf(original), t.params(userType)), await sent(original, t.params(userType)))
    expectSame(elixir.params(copyOf(original)), elixir.params(original as Loose))
    expect((elixir.params({ ...copyOf(original), reason: 'moved' }) as Map<Term, Term>).get('reason')).toBe('moved')
  })

  it('keeps every key that it arrived with, but only the enum values that the running schema has', async () => {
    expectSame(await sent(copyOf(fromElixir(user({ added: 1 })))), user({ added: 1 }))
    await expect(sent(copyOf(fromElixir(user({ status: atom('removed') }))))).rejects.toThrow("'active' or 'banned'")
  })

  it('takes its types from the running schema if it has no outline', async () => {
    const term = user({ status: atom('banned'), plan: atom('pro'), due_on: elixir.date('2026-05-17') })
    for (const type of [t.term, userType]) expectSame(await sent(copyWithoutOutline(fromElixir(term)), type), term)
  })
})

describe('a copy of a struct with a redacted field', () => {
  t.struct('Rule.Login', undefined, { redact: ['secret'] })
  const login = (secret: Term) => struct('Rule.Login', { name: 'ada', secret })
  const original = fromElixir<Loose>(login('hunter2'))
  const LOST = 'lacks its redacted fields (secret)'

  it('holds neither redacted nor overwritten data', () => {
    const value = { ...fromElixir<Loose>(scope({ current_user: login(atom('hunter2')), extra: 'hunter2' })), extra: '' }
    expect(encodeMarked(value).includes('hunter2')).toBe(false)
  })

  it('is rejected at any depth, however it was made', async () => {
    await expect(sent(copyOf(original))).rejects.toMatchObject({ code: 'ERR_ENCODE' })
    await expect(sent(copyOf(fromElixir(scope({ current_user: login('hunter2') }))))).rejects.toThrow(LOST)
    await expect(sent(copyWithoutOutline(original))).rejects.toThrow(LOST)
    await expect(sent(JSON.parse(JSON.stringify(original)), t.struct('Rule.Login'))).rejects.toThrow(LOST)
    expect(() => toElixir(copyOf(original))).toThrow(LOST)
  })

  it('is sent if the field was nil, or has been set', async () => {
    expectSame(await sent(copyOf(fromElixir(login(null)))), login(null))
    expectSame(await sent({ ...copyOf(original), secret: 'other' }), login('other'))
  })
})

describe.each([
  ['an original', (it: Loose) => it],
  ['a copy', copyOf],
])('a changed collection without a type in %s', (_, prepare) => {
  const edit = (items: Term, change: (items: never) => unknown) => {
    const value = prepare(fromElixir(scope({ extra: items })))
    return sent({ ...value, extra: change(value.extra as never) })
  }
  const rest = (items: unknown[]) => items.slice(1)
  const reverse = (items: unknown[]) => items.toReversed()
  const setOf = (...members: Term[]) => struct('MapSet', { map: new Map(members.map((it) => [it, []])) })

  it.each<[Term, (items: never) => unknown]>([
    [[atom('all'), 'all'], rest],
    [['2', elixir.decimal('1.5')], reverse],
    [[1, new Float(2)], reverse],
    [[map({ a: atom('x') }), map({ a: 'y' })], (items: Loose[]) => items.slice(1).map((it) => ({ ...it }))],
    [setOf('b', atom('a')), () => new Set(['c'])],
  ])('is rejected if its items could have several types (%#)', async (items, change) => {
    await expect(edit(items, change)).rejects.toMatchObject({ code: 'ERR_ENCODE' })
  })

  it.each<[Term, (items: never) => unknown, Term]>([
    [[atom('all'), 'all'], () => [atom('all'), Buffer.from('x'), null], [atom('all'), 'x', null]],
    [[1, 'a', null], reverse, [null, 'a', 1]],
    [[null, atom('a'), atom('b')], rest, [atom('a'), atom('b')]],
    [[user(), scope()], reverse, [scope(), user()]],
  ])('is sent if each item has only one (%#)', async (items, change, expected) => {
    expectSame(await edit(items, change), scope({ extra: expected }))
  })
})

describe('a new atom in a field without a type', () => {
  const original = fromElixir<Loose>(user({ extra: atom('admin') }), userType)

  it.each([(it: Loose) => it, copyOf, copyWithoutOutline])('is sent only if it is explicit (%#)', async (copy) => {
    await expect(sent({ ...copy(original), extra: { evil: 1 } })).rejects.toMatchObject({ code: 'ERR_ENCODE' })
    const roles = [atom('newcomer')]
    expectSame(await sent({ ...copy(original), extra: { roles } }), user({ extra: map({ roles }) }))
  })
})

describe.each([
  ['an original', (it: Loose) => it],
  ['a copy', copyOf],
  ['a copy without an outline', copyWithoutOutline],
])('a request body that is spread over %s', (_, prepare) => {
  const original = fromElixir<Loose>(user({ plan: atom('pro'), extra: atom('admin') }), userType)

  it.each([
    { status: 'evil' },
    { plan: 'evil' },
    { __struct__: 'Elixir.Rule.Scope' },
    { __meta__: { prefix: 'other' } },
  ])('is rejected if it is %j', async (body) => {
    await expect(sent({ ...prepare(original), ...body })).rejects.toMatchObject({ code: 'ERR_ENCODE' })
  })

  it('is rejected by a struct parameter if it has an unknown key', async () => {
    await expect(sent({ ...prepare(original), evil: 1 }, userType)).rejects.toThrow('has no field evil')
  })

  it('cannot supply the outline', async () => {
    const body = { [labelKey(labelOf(original) as Label).name]: '{"id":":evil"}', id: 'evil' }
    await expect(sent(copyOf({ ...prepare(original), ...body }))).rejects.toThrow('expected an integer')
  })
})
