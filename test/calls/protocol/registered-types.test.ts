/** @module-tag slow */
import { once } from 'node:events'
import { describe, expect, it } from 'vitest'
import { createLogger } from '../../../src/base/logger.ts'
import { atom, decode, encode, StorageActor, type TsunagiNode, type Types } from '../../../src/index.ts'
import type { TestClusterOptions } from '../../../src/testing/cluster.ts'
import { ApiError, Money, NotFound, OverLimit, types } from '../backend/domain.ts'
import { clusterOf, knowsProviders, toArray } from '../support.ts'

const price = new Money(5n)
const service = {
  echo: (value: unknown) => value,
  price: () => ({ all: new Set([price]) }),
  raise: (error: unknown) => Promise.reject(error),
  async *prices() {
    yield 1
    yield price
  },
}
const remote = (node: TsunagiNode) => node.proxy<typeof service>('service')

class Account extends StorageActor {
  override state = { balance: new Money(0n) }

  deposit(amount: Money): Money {
    this.state.balance = this.state.balance.plus(amount)
    if (amount.cents > 100n) throw new OverLimit(new Money(100n))
    void this.storage.put('last', amount)
    return this.state.balance
  }

  async *balances() {
    yield await this.storage.get<Money>('last')
  }
}

/** Starts a provider with the backend's types, and a caller with `options`. */
async function pair(options: TestClusterOptions = {}, provided: Types = types) {
  const warnings: string[] = []
  // Entries with a `method` are the errors that it has thrown.
  const logger = createLogger((level, data, text) => level === 'warn' && !('method' in data) && warnings.push(text))
  const cluster = await clusterOf(1, { logger, types: provided })
  const [provider] = cluster.nodes
  provider.expose({ service })
  return { cluster, provider, caller: await cluster.add(options), warnings }
}

function expectMoney(value: unknown, cents = 5n): void {
  expect(value).toBeInstanceOf(Money)
  expect((value as Money).cents).toBe(cents)
}

describe('a registered value', () => {
  it('is an argument, a result or an item, on any route', async () => {
    const { provider, caller, warnings } = await pair()

    for (const node of [caller, provider]) {
      expectMoney(await remote(node).echo(price))
      expectMoney((await toArray(remote(node).prices()))[1])
    }
    expectMoney(await caller.rpc(provider.name, 'service', 'echo', [price]))
    expectMoney(await caller.proxy<typeof service>({ nodes: provider.name }, 'service').echo(price))
    expect(warnings).toEqual([])
  })

  it('is a member of a Set or a key of a Map', async () => {
    const { caller } = await pair()
    const set = new Set([price, new Money(5n), new Money(6n)])
    const map = new Map([
      [price, 1],
      [new Money(6n), 2],
    ])
    const copies = (await remote(caller).echo([set, map])) as [typeof set, typeof map]

    expect(copies.map((it) => Array.from(it.keys(), ({ cents }) => cents))).toEqual([
      [5n, 5n, 6n],
      [5n, 6n],
    ])
  })

  it('is broadcast, retained and stored, whatever the conversion options', async () => {
    const { provider, caller } = await pair({ keys: 'strings', maps: 'map', binaries: 'bytes', atoms: 'strings' })
    const [from, to] = [provider.pubsub('Shop'), caller.pubsub('Shop')]
    const live = to.subscribe('prices')
    await from.ready()
    from.broadcast('prices', price, { retain: true })
    expectMoney((await live.next()).value)
    expectMoney((await to.subscribe('prices', { replay: true }).next()).value)

    await provider.store().put('total', price)
    await caller.store().update<Money>('total', (total) => (total as Money).plus(price))
    expectMoney(await provider.store().get('total', { consistent: 'strict' }), 10n)
  })

  it("is an actor's state, which is rolled back and moves to another host", async () => {
    const { provider, caller } = await pair()
    await provider.hostActors({ Account })
    const account = caller.actor<Account>('Account', 'ada')

    expectMoney(await account.deposit(price))
    expectMoney((await account.deposit(new Money(500n)).catch((error) => error)).limit, 100n)
    expectMoney((await toArray(account.balances()))[0])
    await caller.hostActors({ Account })
    await provider.leave()
    expectMoney(await account.deposit(price), 10n)
  })

  it('may have a codec that uses the term codec itself', async () => {
    const codec = {
      ...types.Money,
      encode: (it: Money) => encode(it.cents),
      decode: (it: Buffer) => new Money(BigInt(decode(it) as number)),
    }
    const { provider } = await pair({}, { Money: codec })
    await provider.store().put('prices', [price, price])
    expectMoney(provider.store().peek<Money[]>('prices')?.[1])
  })
})

describe('a registered error', () => {
  it('keeps its class and listed fields when it is thrown, returned, nested or stored', async () => {
    const { caller, warnings } = await pair()
    const error = Object.assign(new ApiError(401, 'no'), { password: 'secret' })
    const { echo, raise } = remote(caller)
    const thrown = (value: unknown) => raise(value).catch((it) => it)
    await caller.store().put('error', error)

    const copies = [
      await thrown(error),
      await echo(error),
      (await thrown(new Error('outer', { cause: error }))).cause,
      (await thrown(new AggregateError([error], 'all'))).errors[0],
      await caller.store().get('error'),
    ]
    for (const copy of copies)
      expect([copy.constructor, copy.message, { ...copy }]).toEqual([ApiError, 'no', { status: 401 }])
    expect(await thrown(new NotFound('tea'))).toMatchObject({ constructor: NotFound, status: 404 })
    expect(warnings).toEqual([])
  })

  it('is constructed by its codec', async () => {
    const codec = {
      is: (it: unknown) => it instanceof NotFound,
      encode: () => 'gin',
      decode: (it: string) => new NotFound(it),
    }
    const { caller } = await pair({}, { NotFound: codec })
    await expect(remote(caller).raise(new NotFound('tea'))).rejects.toMatchObject({
      constructor: NotFound,
      status: 404,
    })
  })

  it('falls back to a superclass, with a warning, if the caller lacks it', async () => {
    const { provider, caller, warnings } = await pair({ types: { ApiError: types.ApiError } })
    provider.expose({ shop: { find: () => Promise.reject(new NotFound('tea')) } })

    await expect(caller.proxy('shop').find?.()).rejects.toMatchObject({ constructor: ApiError, status: 404 })
    expect(warnings).toEqual([expect.stringContaining('the type NotFound is not registered on node2')])
  })

  it('throws when a field that could not be sent is read', async () => {
    class ImportError extends Error {
      readonly file = 'users.csv'
      readonly rows = 'x'.repeat(70_000)
    }
    const { provider, caller } = await pair({ types: { ImportError } }, { ImportError })
    provider.expose({ shop: { fail: () => Promise.reject(new ImportError()) } })
    const error = await caller
      .proxy('shop')
      .fail?.()
      .catch((it) => it)

    expect(error).toBeInstanceOf(ImportError)
    expect({ ...error }).toEqual({ file: 'users.csv' })
    expect(() => error.rows).toThrow(/the field rows of types.ImportError was not sent.*65536 bytes/)
  })

  it('cannot have #private members, unless its fields are listed', async () => {
    class Sealed extends Error {
      readonly #status = 1
      status = () => this.#status
    }
    await expect(pair({}, { Sealed })).rejects.toThrow(/types.Sealed.*#private members/)
    class Wrapped extends Sealed {}
    await expect(pair({}, { Wrapped, Sealed: { class: Sealed, fields: [] } })).resolves.toBeDefined()
  })

  it('keeps its fields by default, and causes one warning if it loses one', async () => {
    const { provider, caller, warnings } = await pair(
      { types: { ApiError, OverLimit } },
      { ApiError, OverLimit: types.OverLimit },
    )
    provider.expose({
      shop: { fail: (i: number) => Promise.reject(i < 2 ? new ApiError(401, '') : new OverLimit(price)) },
    })
    for (let i = 0; i < 4; i++) await expect(caller.proxy('shop').fail?.(i)).rejects.toBeInstanceOf(ApiError)
    await expect(caller.proxy('shop').fail?.(0)).rejects.toMatchObject({ status: 401 })

    expect(warnings).toEqual([expect.stringContaining('the field limit of types.OverLimit was not sent')])
  })
})

describe.each<[string, Types, string]>([
  ['lacks a type', {}, 'the type Money is not registered on node2'],
  [
    'has a decode that throws',
    { Money: { ...types.Money, decode: () => BigInt('x') } },
    'types.Money failed to decode',
  ],
])('a node that %s', (_, own, message) => {
  const failure = { code: 'ERR_DECODE', message: expect.stringContaining(message) }

  it('fails only the calls whose result has it', async () => {
    const { provider, caller, warnings } = await pair({ types: own })

    await expect(remote(caller).price()).rejects.toMatchObject(failure)
    await expect(toArray(remote(caller).prices())).rejects.toMatchObject(failure)
    await expect(caller.rpc(provider.name, 'service', 'price')).rejects.toMatchObject(failure)
    expect(await remote(caller).echo(1)).toBe(1)
    expect(warnings).toEqual([failure.message])
  })

  it('leaves the calls whose arguments have it to other providers', async () => {
    const { cluster, provider: a, caller: b } = await pair({ types: own })
    b.expose({ till: { take: () => 'b' } })
    await expect(a.proxy('till').take?.(price)).rejects.toMatchObject(failure)
    await expect(a.rpc(b.name, 'till', 'take', [price])).rejects.toThrow(message)

    const c = await cluster.add()
    c.expose({ till: { take: () => 'c' } })
    await knowsProviders(a)
    const till = a.proxy('till')
    expect(await Promise.all([till.take?.(price), till.take?.(price)])).toEqual(['c', 'c'])
  })

  it('drops and reports only the broadcasts that have it', async () => {
    const { provider, caller } = await pair({ types: own })
    const [from, to] = [provider.pubsub('Shop'), caller.pubsub('Shop')]
    const messages = to.subscribe('prices')
    const dropped = once(to, 'dropped')
    await from.ready()
    from.broadcast('prices', price, { retain: true })
    from.broadcast('prices', 1)

    expect((await messages.next()).value).toBe(1)
    expect(await dropped).toMatchObject([{ cause: 'undecodable', error: failure }])
  })

  it('fails only the keys that have it, and keeps their values', async () => {
    const { cluster, provider, caller } = await pair({ types: own })
    const store = caller.store()
    await Promise.all([store.ready(), provider.store().ready()])
    const watch = store.watch({ snapshot: false })
    const first = watch.next()
    await provider.store().put('total', price)
    await provider.store().put('count', 1)

    const event = (await first).value
    expect(() => event?.type === 'put' && event.value).toThrow(message)
    expect((await watch.next()).value).toMatchObject({ key: 'count', value: 1 })
    expect(await toArray(store.scan())).toHaveLength(2)
    await expect(store.get('total', () => 0)).rejects.toMatchObject(failure)
    await expect(store.update('total', () => 0)).rejects.toMatchObject(failure)
    await expect(store.take('total')).rejects.toMatchObject(failure)

    await provider.leave()
    expectMoney(await (await cluster.add()).store().get('total', { consistent: 'strict' }))
  })

  it('passes it on to a process that watches the store', async () => {
    const { provider, caller } = await pair({ types: own })
    await Promise.all([caller.store().ready(), provider.store().put('total', price)])
    await caller.store().catchUp({ consistent: 'strict' })

    const message = await new Promise((resolve) => {
      provider.spawn(async (self) => {
        await self.call({ name: caller.store().name, node: caller.name }, atom('watch'))
        resolve(await self.receive())
      })
    })
    expectMoney((message as unknown[][])[2]?.[2])
  })

  it('does not start an actor whose state has it, and keeps the state', async () => {
    const { cluster, provider, caller } = await pair({ types: own })
    await provider.hostActors({ Account })
    await provider.actor<Account>('Account', 'ada').deposit(price)
    await caller.hostActors({ Account })
    await provider.leave()
    await expect(caller.actor<Account>('Account', 'ada').balances()).rejects.toMatchObject(failure)

    const next = await cluster.add()
    await next.hostActors({ Account })
    await caller.leave()
    expectMoney(await next.actor<Account>('Account', 'ada').deposit(price), 10n)
  })
})

describe('the types option', () => {
  it.each([
    [[NotFound]],
    [{ Money }],
    [{ Money: undefined }],
    [{ Money: { encode: String } }],
    [{ E: { class: NotFound, fields: 'status' } }],
  ])('rejects the mistake number %#', async (given) => {
    await expect(clusterOf(1, { types: given as never })).rejects.toMatchObject({ code: 'ERR_INVALID_OPTION' })
  })

  it('does not apply to other nodes in the process, or to JSON that looks like a registered value', async () => {
    const { provider, caller } = await pair({ types: {} })
    const json = { __js__: 'tsunagi', __type__: 'Money', value: { cents: 1 } }

    await expect(remote(caller).echo({ price })).rejects.toMatchObject({ code: 'ERR_ENCODE', path: '[0].price' })
    expect(await remote(provider).echo(json)).toEqual(json)
  })

  it('reports the path to a value whose encode throws', async () => {
    const { caller } = await pair({ types: { Money: { ...types.Money, encode: () => BigInt('x') } } })
    await expect(remote(caller).echo({ price })).rejects.toThrow(/types.Money failed to encode.*, at \[0\].price$/)
  })
})
