/** @module-tag slow */
import { Readable } from 'node:stream'
import { describe, expect, it } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import type { ExposeModulesOptions, ModuleProxyOptions, ProviderOption } from '../../../src/calls/modules.ts'
import { atom, type TsunagiNode, withOptions } from '../../../src/index.ts'
import { Cluster } from '../../support/cluster.ts'
import { clusterOf, knowsProviders, roundTrip, toArray } from '../support.ts'

class SoldOut extends Error {}

/** Starts two providers and a caller, whose proxies are pinned to the provider `b`. */
async function start(options: ExposeModulesOptions<object> = {}) {
  const cluster = await clusterOf(3, { types: { SoldOut } })
  const [a, b, caller] = cluster.nodes
  const [started, released] = [deferred<void>(), deferred<void>()]
  const holds: string[] = []
  const shopOn = ({ name }: TsunagiNode) => ({
    where: () => name,
    buy: (): Promise<void> => Promise.reject(new SoldOut()),
    async hold() {
      holds.push(name)
      started.resolve()
      await released.promise
      return name
    },
    async *follow() {
      yield name
      await released.promise
    },
    upload: async (lines: AsyncIterable<string>) => `${await toArray(lines)} on ${name}`,
  })
  type Shop = ReturnType<typeof shopOn>

  const expose = (node: TsunagiNode) => node.expose({ shop: shopOn(node) }, options)
  expose(a)
  const exposure = expose(b)
  await knowsProviders(caller)
  const pin = (more: ModuleProxyOptions<Shop> & ProviderOption = {}, from = caller) =>
    from.proxy<Shop>('shop', { node: b.name, ...more })
  return { cluster, a, b, caller, expose, exposure, holds, pin, started: started.promise, release: released.resolve }
}

describe('a pinned proxy', () => {
  it('sends every kind of call to its node', async () => {
    const { b, pin, release } = await start()
    release()
    const proxies = [pin(), pin({ idempotent: true }), pin({ intercept: (_, next) => next() }), pin({}, b)]

    for (const shop of [...proxies, withOptions(pin(), { meta: { user: 'ada' } })]) {
      expect(await Promise.all([shop.where(), shop.where(), shop.where()])).toEqual([b.name, b.name, b.name])
      await expect(shop.buy()).rejects.toBeInstanceOf(SoldOut)
      expect(await toArray(shop.follow())).toEqual([b.name])
      expect(await shop.upload(Readable.from(['tea']))).toBe(`tea on ${b.name}`)
    }
  })

  it('stays with a provider that other proxies have ejected', async () => {
    const { a, b, caller } = await start()
    a.expose({ prices: { quote: () => 1 } })
    b.expose({ prices: { quote: () => Promise.reject(new Error('broken')) } })
    await knowsProviders(caller)
    type Prices = { quote(): number }

    for (let i = 0; i < 10; i++) {
      await expect(caller.proxy<Prices>('prices', { node: b.name }).quote()).rejects.toThrow('broken')
      expect(await caller.proxy<Prices>('prices', { node: a.name }).quote()).toBe(1)
    }
  })

  it('waits for its node to expose the module', async () => {
    const { b, caller, expose, exposure, pin } = await start()
    await exposure.close()
    const where = pin().where()
    await roundTrip(caller)
    expose(b)
    expect(await where).toBe(b.name)
  })

  it('queues behind a stream, and is rejected by a full queue, although another provider is idle', async () => {
    const { b, pin, release } = await start({ concurrency: 1, queue: 1 })
    const stream = await pin().follow()
    const queued = pin().upload(Readable.from(['tea']))
    await expect(pin().where()).rejects.toMatchObject({ code: 'ERR_OVERLOADED', node: b.name })

    release()
    await toArray(stream)
    expect(await queued).toBe(`tea on ${b.name}`)
  })

  it('retries an idempotent call only on its node, once that reconnects', async () => {
    const { b, cluster, holds, pin, release, started } = await start()
    const held = pin({ idempotent: true, timeout: 30_000 }).hold()
    await started
    cluster.partition([b])
    await expect(pin({ timeout: 50 }).where()).rejects.toMatchObject({ node: b.name })

    await cluster.heal()
    release()
    expect(await held).toBe(b.name)
    expect(holds).toEqual([b.name, b.name])
  })

  it('lets a leaving node call its own module', async () => {
    const { b, pin, release, started } = await start()
    const own = pin({}, b)
    const held = pin().hold()
    await started
    const left = b.leave()
    await expect.poll(() => b.pg('tsunagi').members(atom('shop'))).toHaveLength(1)

    expect(await own.where()).toBe(b.name)
    release()
    await Promise.all([held, left])
  })

  it('rejects a name without a host', async () => {
    const { pin } = await start()
    expect(() => pin({ node: 'b' })).toThrow('node: expected a node name')
  })
})

describe("a pinned call's error names its node", () => {
  it('when the call and the stream lose their connection', async () => {
    const { b, cluster, pin, release, started } = await start()
    const stream = await pin().follow()
    const outcomes = Promise.allSettled([pin().hold(), toArray(stream)])
    await started
    cluster.partition([b])

    const lost = { reason: { code: 'ERR_NOCONNECTION', node: b.name } }
    expect(await outcomes).toMatchObject([lost, lost])
    release()
  })

  it('when the method is slow or missing', async () => {
    const { b, caller, pin, release } = await start()
    await expect(pin({ timeout: 50 }).hold()).rejects.toMatchObject({ code: 'ERR_TIMEOUT', node: b.name })
    const missing = caller.proxy<{ sell(): void }>('shop', { node: b.name }).sell()
    await expect(missing).rejects.toMatchObject({ code: 'ERR_RPC_UNDEF', node: b.name })
    release()
  })

  it('and says why the node is not a provider', async () => {
    const { caller, pin } = await start()
    const causes = { 'typo@127.0.0.1': 'is not connected', [caller.name]: 'has not called expose({ shop })' }

    for (const [node, cause] of Object.entries(causes)) {
      await expect(pin({ node, timeout: 20 }).where()).rejects.toMatchObject({
        node,
        reason: atom('no_provider'),
        message: `rpc to ${node}: shop:where/0 found no provider within 20 ms (${node} ${cause})`,
      })
    }
  })

  it('and its cluster, if the module is not imported from there', async () => {
    await using cluster = await Cluster.create()
    const other = await cluster.start('other', { cluster: 'billing' })
    other.expose({ shop: { where: () => other.name } })
    const caller = await cluster.join('caller', { cluster: 'web' })
    await caller.connect(other.name)

    const where = caller.proxy<{ where(): string }>('shop', { node: other.name, timeout: 50 }).where()
    await expect(where).rejects.toThrow(`${other.name} belongs to the cluster billing`)
  })
})
