import { Readable } from 'node:stream'
import { expect, it } from 'vitest'
import { withOptions } from '../../src/index.ts'
import { toArray } from '../calls/support.ts'
import { Cluster } from '../support/cluster.ts'
import { describeReleased } from './build.ts'

const pricing = { quote: (sku: string, count = 1) => `${count} ${sku}` }

describeReleased('typed calls in a cluster with a released node', (released) => {
  it('let the released node call a module through rpc and its own proxy', async () => {
    await using cluster = await Cluster.create()
    const provider = await cluster.start('provider')
    provider.expose({ pricing })
    const old = await cluster.start('old', {}, released.startNode)

    expect(await old.rpc(provider.name, 'pricing', 'quote', ['tea'])).toBe('1 tea')
    expect(await old.proxy<typeof pricing>(provider.name, 'pricing').quote('tea', 2)).toBe('2 tea')

    await provider.leave()
    expect(cluster.log.filter(({ level }) => level === 'warn' || level === 'error')).toEqual([])
  })

  it('keep a single nameless error class, and do not confuse two of them', async () => {
    const [NotFound, Declined] = [class extends Error {}, class extends Error {}]
    const orders = { pay: (): Promise<void> => Promise.reject(new Declined()) }
    await using cluster = await Cluster.create()
    const old = await cluster.start('old', {}, released.startNode)
    old.expose({ orders })
    const current = await cluster.join('current')
    const classOn = (node: typeof old, errors: (typeof NotFound)[]) =>
      node
        .proxy<typeof orders>('orders', { errors })
        .pay()
        .catch((error: Error) => error.constructor)

    for (const node of [old, current]) {
      expect(await classOn(node, [Declined])).toBe(Declined)
      expect(await classOn(node, [NotFound, Declined])).toBe(Error)
    }
  })

  it('can be pinned to the released node', async () => {
    class SoldOut extends Error {}
    await using cluster = await Cluster.create()
    const old = await cluster.start('old', { types: { SoldOut } }, released.startNode)
    const current = await cluster.join('current', { types: { SoldOut } })
    const shopOn = (name: string) => ({
      where: () => name,
      buy: (): Promise<void> => Promise.reject(new SoldOut()),
      async *sign(lines: AsyncIterable<string>) {
        for await (const line of lines) yield `${line} from ${name}`
      },
    })
    for (const node of [old, current]) node.expose({ shop: shopOn(node.name) }, { concurrency: 2 })
    const shop = current.proxy<ReturnType<typeof shopOn>>('shop', { node: old.name, idempotent: true })

    expect(await Promise.all([shop.where(), shop.where(), shop.where()])).toEqual([old.name, old.name, old.name])
    await expect(shop.buy()).rejects.toBeInstanceOf(SoldOut)
    expect(await toArray(shop.sign(Readable.from(['tea'])))).toEqual([`tea from ${old.name}`])

    await old.leave()
    await expect(withOptions(shop, { timeout: 50 }).where()).rejects.toMatchObject({
      code: 'ERR_TIMEOUT',
      node: old.name,
    })
  })

  it('reach the released node through a selector', async () => {
    await using cluster = await Cluster.create()
    const old = await cluster.start('old', {}, released.startNode)
    old.expose('pricing', pricing)
    const caller = await cluster.join('caller')

    expect(await caller.proxy<typeof pricing>({ nodes: 'old@*' }, 'pricing').quote('tea')).toBe('1 tea')
  })
})
