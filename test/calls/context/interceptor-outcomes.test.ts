import { describe, expect, it } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { Actor, guardCall } from '../../../src/index.ts'
import { startHosts } from '../../actors/hosts.ts'
import { clusterOf, toArray } from '../support.ts'

class Shop extends Actor {
  price() {
    return 5
  }
  fail() {
    throw new Error('sold out')
  }
  async *items() {
    yield* [1, 2]
  }
  async *broken() {
    yield 1
    throw new Error('a secret')
  }
}

const { price, fail, items, broken } = Shop.prototype
const shop = { price, fail, items, broken }

async function moduleWith(provider, proxy, methods = shop) {
  const [node] = (await clusterOf(1)).nodes
  node.expose({ shop: methods }, provider)
  return node.proxy('shop', { timeout: 60_000, ...proxy })
}

async function actorWith(host, proxy) {
  const { caller } = await startHosts({ Shop }, host)
  return caller.actor('Shop', 'a', { timeout: 60_000, ...proxy })
}

const MODULE_SIDES = [
  ['a provider', (intercept, methods) => moduleWith({ intercept }, {}, methods)],
  ['a provider with a context', (intercept, methods) => moduleWith({ intercept, context: true }, {}, methods)],
  ['a proxy', (intercept, methods) => moduleWith({}, { intercept }, methods)],
]
const ACTOR_SIDES = [
  ['an actor host', (intercept) => actorWith({ intercept }, {})],
  ["an actor's proxy", (intercept) => actorWith({}, { intercept })],
]

describe.each([...MODULE_SIDES, ...ACTOR_SIDES])('an interceptor that returns nothing on %s', (_side, open) => {
  it('keeps the result, the stream or the error of next()', async () => {
    const awaits = async (_call, next) => void (await next())
    const catches = async (_call, next) => void (await next().catch(() => {}))
    const starts = (_call, next) => void next()
    const proxy = await open([awaits, catches, starts])

    expect(await proxy.price()).toBe(5)
    expect(await toArray(await proxy.items())).toEqual([1, 2])
    await expect(proxy.fail()).rejects.toThrow('sold out')
  })

  it('keeps the guard of a stream', async () => {
    const cleaned = deferred()
    const guard = { mapError: () => new Error('hidden'), cleanup: cleaned.resolve }
    const proxy = await open(async (_call, next) => void (await guardCall(next, guard)))

    await expect(toArray(await proxy.broken())).rejects.toThrow('hidden')
    await cleaned.promise
  })
})

describe.each(MODULE_SIDES)('an interceptor on %s', (_side, open) => {
  it('hides a result with null', async () => {
    const proxy = await open((_call, next) => next().then(() => null))
    expect(await proxy.price()).toBeNull()
  })

  it('keeps the outcome of its last attempt', async () => {
    let attempts = 0
    const flaky = () => (++attempts === 1 ? Promise.reject(new Error('busy')) : attempts)
    const proxy = await open(async (_call, next) => void (await next().catch(next)), { flaky })
    expect(await proxy.flaky()).toBe(2)
  })

  it('does not wait for the loser of a race, if the method has no result', async () => {
    const loser = deferred()
    let attempts = 0
    const save = () => (++attempts === 1 ? undefined : loser.promise)
    const proxy = await open((_call, next) => Promise.any([next(), next()]), { save })

    expect(await proxy.save()).toBeUndefined()
    loser.resolve()
  })

  it('fails the call if it returns nothing without calling next(), and cannot run the method later', async () => {
    const nexts: (() => unknown)[] = []
    let runs = 0
    const intercept = (_call, next) => (nexts.push(next) === 1 ? undefined : next())
    const proxy = await open(intercept, { count: () => ++runs })

    await expect(proxy.count()).rejects.toThrow('shop.count was not called: an interceptor returned nothing')
    nexts[0]()
    expect(await proxy.count()).toBe(1)
  })
})
