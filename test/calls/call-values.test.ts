import { describe, expect, it, vi } from 'vitest'
import type { Link } from '../../src/erlang/link/link.ts'
import { Actor, atom, silentLogger, withOptions } from '../../src/index.ts'
import { internalsOf } from '../../src/node/internals.ts'
import type { TestClusterOptions } from '../../src/testing/cluster.ts'
import { startHosts } from '../actors/hosts.ts'
import { failure } from '../erlang/kernel/rpc/failure.ts'
import { knowsProviders, toArray } from './support.ts'

interface Carrier {
  take(value: unknown): void
  give(): unknown
  stream(): AsyncIterable<unknown>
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
    keep(): void {
      this.state = held
    }
  }
  const { caller, host } = await startHosts({ Box }, { node })
  const { give, stream, take } = Box.prototype
  host.expose({ Box: { give, stream, take } })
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
    const { asArgument, asItem, asResult } = await setup(route)
    for (const length of [255, 256, 70_000]) {
      const body = JSON.parse(`{"a":[{"${'k'.repeat(length)}":1,"__proto__":{"b":2}}]}`)
      for (const send of route === 'actor' ? [asArgument, asItem] : [asArgument, asItem, asResult]) {
        expect(JSON.stringify(await send(body))).toBe(JSON.stringify(body))
      }
    }
    expect(await asArgument({ '\ud800': 1 })).toEqual({ '\ufffd': 1 })
  })

  it('excess depth fails on the sender, and keeps the connection', async () => {
    const { asArgument, asItem, asResult, box, caller, host } = await setup(route, { limits: { callMetaBytes: 1e6 } })
    const link = internalsOf(caller).linkTo(atom(host.name))
    const asMeta = async (deep: unknown) => await withOptions(box, { meta: { deep } }).take(0)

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
    const circular = Object.assign(new User(), { friends: [] as unknown[] })
    circular.friends.push(circular)
    await expect(asResult(circular)).rejects.toThrow('contains itself, at .friends[0]')
    for (const mistake of [Promise.resolve(), box, () => {}]) {
      await expect(asArgument([mistake])).rejects.toMatchObject({ code: 'ERR_ENCODE' })
    }
    await expect(asState(new Account())).rejects.toMatchObject({ code: 'ERR_ENCODE' })
  })
})

it('sends no long key to a node that lacks the feature', async () => {
  const { asArgument, asItem, asResult, caller, host } = await setup('remote')
  for (const link of [internalsOf(caller).linkTo(atom(host.name)), internalsOf(host).linkTo(atom(caller.name))]) {
    vi.spyOn(link as Link, 'supports').mockImplementation((feature) => feature !== 'any-keys')
  }

  for (const send of [asArgument, asResult, asItem]) {
    await expect(send({ ['k'.repeat(256)]: 1 })).rejects.toMatchObject({ code: 'ERR_UNSUPPORTED' })
  }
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
