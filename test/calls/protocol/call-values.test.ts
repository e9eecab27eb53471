/** @module-tag slow */
import { Readable } from 'node:stream'
import { describe, expect, it, vi } from 'vitest'
import type { CallHeader } from '../../../src/actors/protocol/wire.ts'
import { ReplyCache, type StoredReplies } from '../../../src/actors/records/reply-cache.ts'
import { AnyKeysTerm, encodeCallValue } from '../../../src/calls/protocol/call-values.ts'
import { decodeValue, encodeValue } from '../../../src/calls/protocol/wire.ts'
import { Actor, atom, currentCall, silentLogger, withOptions } from '../../../src/index.ts'
import { internalsOf } from '../../../src/node/internals.ts'
import type { TestClusterOptions } from '../../../src/testing/cluster.ts'
import { startHosts } from '../../actors/hosts.ts'
import { failure } from '../../erlang/kernel/rpc/failure.ts'
import { knowsProviders, toArray } from '../support.ts'

interface Carrier {
  take(value: unknown): void
  give(): unknown
  stream(): AsyncIterable<unknown>
  takeMeta(): void
  takeUpload(items: AsyncIterable<unknown>): void
  raise(): void
}

const ROUTES = ['remote', 'local', 'actor'] as const

/** Returns functions that send a value in each kind of envelope, and resolve to what has arrived. */
async function setup(route: (typeof ROUTES)[number], node: TestClusterOptions = {}) {
  let held: unknown
  class Box extends Actor {
    take(value: unknown): void {
      held = value
    }
    give(): unknown {
      return held
    }
    async *stream() {
      yield held
    }
    takeMeta(): void {
      held = currentCall().meta.value
    }
    raise(): void {
      throw Object.assign(new Error('raised'), { value: held })
    }
    keep(): void {
      this.state = held
    }
  }
  const { caller, host } = await startHosts({ Box }, { node, errors: { fields: true } })
  const { give, raise, stream, take, takeMeta } = Box.prototype
  const takeUpload = async (items: AsyncIterable<unknown>) => take((await toArray(items))[0])
  host.expose({ Box: { give, raise, stream, take, takeMeta, takeUpload } }, { errors: { fields: true } })
  await knowsProviders(caller)
  const from = route === 'local' ? host : caller
  const box = (route === 'actor' ? caller.actor<Box>('Box', 'a') : from.proxy<Carrier>('Box')) as never as Carrier

  function holding(call: () => unknown): (value: unknown) => Promise<unknown> {
    return async (value) => {
      held = value
      return await call()
    }
  }
  return {
    box,
    caller,
    host,
    asArgument: (value: unknown) => Promise.resolve(box.take(value)).then(() => held),
    asResult: holding(() => box.give()),
    asItem: holding(async () => (await toArray(box.stream()))[0]),
    asMeta: (value: unknown) => Promise.resolve(withOptions(box, { meta: { value } }).takeMeta()).then(() => held),
    asUpload: (value: unknown) => Promise.resolve(box.takeUpload(Readable.from([value]))).then(() => held),
    asErrorField: holding(async () => {
      const error = await failure(Promise.resolve(box.raise()))
      if (error.message !== 'raised') throw error
      return Reflect.get(error, 'value')
    }),
    asState: holding(() => caller.actor<Box>('Box', 'a').keep()),
  }
}

class User {
  name = 'ada'
  since = new Date(1)
  greet = () => {}
}

describe.each(ROUTES)('in a %s call', (route) => {
  it('an object can have any key', async () => {
    const { asArgument, asErrorField, asItem, asMeta, asResult, asUpload, box } = await setup(route)
    for (const length of [255, 256, 15_000]) {
      const body = JSON.parse(`{"a":[{"${'k'.repeat(length)}":1,"__proto__":{"b":2}}]}`)
      for (const send of [asArgument, asItem, asMeta, asResult, ...(route === 'actor' ? [] : [asUpload])]) {
        expect(JSON.stringify(await send(body))).toBe(JSON.stringify(body))
      }
      expect(await asErrorField({ ['k'.repeat(length)]: 1 })).toEqual({ ['k'.repeat(length)]: 1 })
    }
    await withOptions(box, { meta: { ['k'.repeat(256)]: 1 } }).take(0)
    expect(await asResult({ ['k'.repeat(70_000)]: 1 })).toEqual({ ['k'.repeat(70_000)]: 1 })
    expect(await asArgument({ '\ud800': 1 })).toEqual({ '\ufffd': 1 })
  })

  it('excess depth fails on the sender, and keeps the connection', async () => {
    const { asArgument, asItem, asMeta, asResult, caller, host } = await setup(route, {
      limits: { callMetaBytes: 1e6 },
    })
    const link = internalsOf(caller).linkTo(atom(host.name))

    for (const wrap of [(it: unknown) => [it], (it: unknown) => ({ it })]) {
      const nested = (depth: number): unknown => Array.from({ length: depth }).reduce(wrap, 'x')
      for (const [send, limit] of [
        [asArgument, 1967],
        [asMeta, 1967],
        [asResult, 1968],
        [asItem, 1968],
      ] as const) {
        await send(nested(limit))
        for (const depth of [limit + 1, 1999, 2000])
          expect((await failure(send(nested(depth)))).code).toBe('ERR_ENCODE')
      }
    }
    expect(internalsOf(caller).linkTo(atom(host.name))).toBe(link)
  })

  it('the error for an instance names the method, the field and the fix', async () => {
    const warn = vi.fn()
    const { asArgument, asResult } = await setup(route, { logger: { ...silentLogger, warn } })

    await expect(asArgument({ user: new User() })).rejects.toThrow(
      /^Box.take was not called.* at \[0\].user.*instances:/,
    )
    const ran = /^Box.give has run.*User.* at .user.*instances:/
    await expect(asResult({ user: new User() })).rejects.toThrow(ran)
    expect(warn).toHaveBeenCalledWith({}, expect.stringMatching(ran))
  })

  it("instances: 'json' converts what could not be sent, except in an actor's state", async () => {
    const { asArgument, asItem, asResult, asState, box } = await setup(route, { instances: 'json' })
    class Account {
      owners = new Set([new User()])
      password = 'secret'
      toJSON() {
        return { owners: this.owners, balance: 1n }
      }
    }

    const plain = [{ owners: new Set([{ name: 'ada', since: new Date(1) }]), balance: 1n }]
    for (const send of [asArgument, asResult, asItem]) expect(await send([new Account()])).toStrictEqual(plain)
    expect(await asResult([3, 'a', false, 1n].map(Object))).toStrictEqual([3, 'a', false, 1n])
    const circular = Object.assign(new User(), { friends: [] as unknown[] })
    circular.friends.push(circular)
    await expect(asResult(circular)).rejects.toThrow('contains itself, at .friends[0]')
    for (const mistake of [Promise.resolve(), box, () => {}, { onItem() {} }]) {
      await expect(asArgument([mistake])).rejects.toMatchObject({ code: 'ERR_ENCODE' })
    }
    await expect(asState(new Account())).rejects.toMatchObject({ code: 'ERR_ENCODE' })
  })
})

describe.each(ROUTES)('in the untrusted values of a %s call', (route) => {
  it("instances: 'json' honors the toJSON of a value that could be sent without it", async () => {
    class Users extends Array<{ name: string; hash: string }> {
      toJSON() {
        return Array.from(this, ({ name }) => ({ name }))
      }
    }
    const hidden = Object.defineProperty({ hash: 'secret' }, 'toJSON', { value: () => 'hidden' })
    const { asArgument, asItem, asResult } = await setup(route, { instances: 'json' })
    for (const send of [asArgument, asItem, asResult]) {
      expect(await send(Users.from([{ name: 'ada', hash: 'secret' }]))).toEqual([{ name: 'ada' }])
      expect(await send({ hidden })).toEqual({ hidden: 'hidden' })
    }
  })

  it('objects with keys that cannot be atoms fail on the sender before they can overflow the receiver', async () => {
    const nested = (levels: number): unknown =>
      JSON.parse(`${`{"${'k'.repeat(300)}":`.repeat(levels)}1${'}'.repeat(levels)}`)
    const { asArgument } = await setup(route)
    expect(await asArgument(nested(240))).toEqual(nested(240))
    await expect(asArgument(nested(250))).rejects.toMatchObject({ code: 'ERR_ENCODE' })
  })
})

describe.each(['remote', 'actor'] as const)("at the receiver's limit, a %s call", (route) => {
  const text = (length: number): unknown => 'x'.repeat(length)

  // The last column is the most that an envelope takes of the limit.
  it.each([
    ['termDepth', 100, (depth: number): unknown => Array.from({ length: depth }).reduce((it) => [it], 'x'), 8],
    ['termCount', 5000, (length: number): unknown => new Array(length).fill(1), 64],
    ['frameBytes', 20_000, text, 512],
    // A message of this size ends with a short fragment.
    ['fragmentedBytes', 2 * 65_536 + 200, text, 512],
  ] as const)('arrives or fails alone: %s', async (name, limit, valueOfSize, envelope) => {
    const { asArgument, asErrorField, asItem, asMeta, asResult, asUpload, caller, host } = await setup(route, {
      limits: { [name]: limit, callMetaBytes: 1e6 },
    })
    const link = internalsOf(caller).linkTo(atom(host.name))
    const envelopes = [asArgument, asItem, asMeta, asResult]
    if (route === 'remote') envelopes.push(asUpload)
    // An error's fields have a separate, lower limit.
    if (name !== 'fragmentedBytes') envelopes.push(asErrorField)

    for (const send of envelopes) {
      let [fits, exceeds] = [limit - envelope - 1, limit + 1]
      while (exceeds - fits > 1) {
        const size = (fits + exceeds) >> 1
        const outcome = await send(valueOfSize(size)).catch((error: unknown) => error)
        if (outcome instanceof Error) expect(outcome).toMatchObject({ code: 'ERR_LIMIT' })
        else expect(JSON.stringify(outcome) === JSON.stringify(valueOfSize(size))).toBe(true)
        ;[fits, exceeds] = outcome instanceof Error ? [fits, size] : [size, exceeds]
      }
      expect(fits).toBeGreaterThanOrEqual(limit - envelope)
      expect(fits).toBeLessThan(limit)
    }
    expect(internalsOf(caller).linkTo(atom(host.name))).toBe(link)
  })
})

it('a local call with too many terms fails instead of timing out', async () => {
  const { asArgument, asResult } = await setup('local')
  // Each character counts as ten terms.
  const costly = new RegExp('a'.repeat(1_600_001))
  for (const send of [asArgument, asResult]) await expect(send(costly)).rejects.toThrow('limits.termCount')
})

it("an actor's stored result keeps its long keys", () => {
  const header = { caller: 1, number: 1, previous: 0, oldest: 1 } as CallHeader
  const result = encodeCallValue({ ['k'.repeat(256)]: 1 }, undefined)
  const cache = new ReplyCache([])
  cache.add(header, false, result as never, true, 0)

  const stored = decodeValue(encodeValue(cache.toStored()).bytes) as StoredReplies[]
  expect(new ReplyCache(stored).check(header)).toStrictEqual([1, false, new AnyKeysTerm(result.bytes, [], [])])
})

it('the error for an instance says how to send it', async () => {
  const { asArgument } = await setup('local')
  await expect(asArgument(Promise.resolve())).rejects.toThrow(/Is an `await` missing\?$/)
  for (const value of [new Headers(), new Error('failed', { cause: new User() })]) {
    await expect(asArgument(value)).rejects.toThrow(/register its class in `types`.*instances: 'json'/)
  }
})

describe('the work for a request body is bounded', () => {
  /** Returns how often encoding reads the innermost part of a value. */
  function readsOf(levels: number, wrap: (inner: unknown) => unknown, last: unknown = 1): number {
    let reads = 0
    const innermost = {
      get counted() {
        return ++reads
      },
      last,
    }
    try {
      encodeCallValue(Array.from({ length: levels }).reduce(wrap, innermost), undefined)
    } catch (error) {
      expect(error).toMatchObject({ code: 'ERR_ENCODE' })
    }
    return reads
  }

  it('if it is too deep, or has a long key', () => {
    const deep = Array.from({ length: 2100 }).reduce((it) => [it], 1)
    expect(readsOf(90, (it) => [it], deep)).toBe(1)
    expect(readsOf(90, (it) => [it], { ['k'.repeat(256)]: 1 })).toBe(2)
  })

  it('if it nests sets', () => {
    expect(readsOf(200, (it) => new Set([it]))).toBe(1)
    expect(readsOf(200, (it) => new Set([it, new Set([1, 2])]))).toBeLessThan(20)
    expect(readsOf(20, (it) => new Set([it, {}, {}]))).toBeLessThan(100)
  })
})

describe("instances: 'json'", () => {
  it('sends an Array subclass that has its own constructor', async () => {
    class Page extends Array<number> {
      constructor(items: number[]) {
        super(...items)
      }
    }
    const { asArgument } = await setup('local', { instances: 'json' })
    expect(await asArgument(new Page([1, 2]))).toStrictEqual([1, 2])
  })

  it('applies to the cause and the fields of a thrown error', async () => {
    class Account {
      id = 1
      password = 'secret'
      code = 'secret'
      toJSON() {
        return { id: this.id }
      }
    }
    const account = new Account()
    const accounts = {
      raise() {
        const errors = [account, { account }]
        throw Object.assign(new AggregateError(errors, 'failed', { cause: account }), { account })
      },
    }
    const { caller, host } = await setup('remote', { instances: 'json' })
    host.expose({ accounts }, { errors: { fields: true } })

    const error = (await failure(caller.proxy<typeof accounts>('accounts').raise())) as Error as AggregateError
    const sent = [error.cause, ...error.errors, error].map((it) => ({ ...it }))
    expect(sent).toEqual([{ id: 1 }, { id: 1 }, { account: { id: 1 } }, { account: { id: 1 } }])
  })

  it('applies to proxies for a named or a selected node', async () => {
    class Account {
      password = 'secret'
      toJSON() {
        return { id: 1 }
      }
    }
    const accounts = {
      echo: (value: unknown) => [value, new Account()],
      async *list(): AsyncIterable<unknown> {
        yield new Account()
      },
    }
    const { caller, host } = await setup('remote', { instances: 'json' })
    host.expose({ accounts })
    type Api = { echo(value: unknown): unknown; list(): unknown }
    for (const proxy of [
      caller.proxy<Api>(host.name, 'accounts'),
      caller.proxy<Api>({ nodes: [host.name] }, 'accounts'),
    ]) {
      expect(await proxy.echo(new Account())).toEqual([{ id: 1 }, { id: 1 }])
      expect(await proxy.list()).toEqual([{ id: 1 }])
    }
  })
})

it('the error for a state that cannot be stored names its actor', async () => {
  const { asState } = await setup('actor')
  await expect(asState({ ['k'.repeat(300)]: 1 })).rejects.toMatchObject({
    code: 'ERR_ENCODE',
    message: expect.stringMatching(/^the state of Box.a cannot be stored: .*255 characters/),
  })
})
