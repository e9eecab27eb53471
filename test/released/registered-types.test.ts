/** @module-tag long */
import { expect, it } from 'vitest'
import { RpcError, type StartOptions } from '../../src/index.ts'
import { Money, NotFound, types } from '../calls/backend/domain.ts'
import { Cluster } from '../support/cluster.ts'
import { describeRelease } from './build.ts'

const price = new Money(5n)

describeRelease('0.4.0', 'a node without registered types', (released) => {
  async function pair(cluster: Cluster, options: StartOptions = {}) {
    const old = await cluster.start('old', options, released.startNode)
    const node = await cluster.start('new', { types })
    await node.connect(old.name)
    return { old, node }
  }

  it.each<StartOptions>([
    {},
    { keys: 'strings', maps: 'map', binaries: 'buffer' },
    { values: 'json', binaries: 'string' },
  ])('preserves them when it updates a key, with %o', async (options) => {
    await using cluster = await Cluster.create()
    const { old, node } = await pair(cluster, options)
    await Promise.all([old.store().ready(), node.store().ready()])
    await node.store().put('list', [price, new NotFound('tea')])
    await old.store().update<unknown[]>('list', (list = []) => [...list, 1])

    const { value } = await node.store().update<unknown[]>('list', (list = []) => list)
    expect(value).toMatchObject([{ constructor: Money, cents: 5n }, { constructor: NotFound, status: 404 }, 1])
  })

  it('gets the fields of thrown errors, but no registered arguments or results', async () => {
    await using cluster = await Cluster.create()
    const { old, node } = await pair(cluster)
    const shop = { echo: (it: unknown) => it, price: () => price, find: () => Promise.reject(new NotFound('tea')) }
    old.expose({ before: shop })
    node.expose({ after: shop })
    const before = node.proxy<typeof shop>('before')
    const after = old.proxy<typeof shop>('after', { errors: [NotFound] })
    const unsupported = { code: 'ERR_UNSUPPORTED', message: expect.stringContaining('Money') }

    await expect(before.echo({ price })).rejects.toMatchObject(unsupported)
    await expect(after.price()).rejects.toMatchObject(unsupported)
    await expect(after.find()).rejects.toMatchObject({ constructor: NotFound, status: 404 })
    expect([await before.echo(1n), await after.echo(1n)]).toEqual([1n, 1n])

    await expect(before.find()).rejects.not.toBeInstanceOf(NotFound)
    expect(cluster.lines('warn', 'NotFound lost its class')).toHaveLength(1)
  })

  it("neither causes nor suffers a mix-up with a nested call's failure", async () => {
    await using cluster = await Cluster.create()
    const { old, node } = await pair(cluster)
    old.expose({ before: { pay: () => old.proxy('before').missing?.() } })
    node.expose({ after: { pay: () => node.proxy('after').missing?.() } })
    const nested = { code: 'ERR_RPC_EXCEPTION', cause: { code: 'ERR_RPC_UNDEF' } }

    await expect(node.proxy('before', { errors: [RpcError] }).pay?.()).rejects.toMatchObject(nested)
    await expect(old.proxy('after').pay?.()).rejects.toMatchObject(nested)
  })
})
