/** @module-tag long */
import { describe, expect, it } from 'vitest'
import { createClient, struct, t } from '../../../src/elixir/client/index.ts'
import { Actor, atom, type Term } from '../../../src/index.ts'
import { clusterOf } from '../../calls/support.ts'

interface Order {
  number: number | null
  note: string | null
}

interface Orders {
  get(prefix: string | null): Promise<Order>
  locate(order: unknown): Promise<string>
  locateUntyped(order: unknown): Promise<string>
}

class Basket extends Actor {
  override state: { order?: Order } = {}

  keep(order?: Order) {
    this.state.order ??= order as Order
    return this.state.order
  }
}

let schemas = 0

/** Starts two nodes, and a third that answers like an Ecto application. A process remembers prefixes by schema. */
async function setUp(schemaPrefix: string | null = null) {
  const [a, b, app] = (await clusterOf(3)).nodes
  const name = `Copies.Order${++schemas}`
  const row = (number: number | null, state: string, source: string, prefix: Term) => ({
    __struct__: atom(`Elixir.${name}`),
    __meta__: { __struct__: atom('Elixir.Ecto.Schema.Metadata'), state: atom(state), source, prefix },
    number,
    note: null,
  })
  const locate = ({ __meta__: it }: ReturnType<typeof row>) => `${it.state.name} ${it.prefix}.${it.source}`
  app.expose(`Elixir.${name}`, {
    __struct__: () => row(null, 'built', 'orders', schemaPrefix),
    __schema__: (_) => [atom('number')],
  })
  app.expose('Elixir.Orders', { get: (prefix) => row(1, 'loaded', 'archive', prefix), locate, locate_untyped: locate })

  const specs = { locate: t.spec('locate', [t.struct(name)], t.string) }
  b.expose({ copier: { copy: (order: Order) => order } })
  const { copy } = a.proxy<{ copy(order: Order): Order }>('copier')
  return { a, b, name, copy, orders: createClient<Orders>(a, app.name, 'Orders', { specs }) }
}

describe('a copy of an Ecto struct', () => {
  it.each(['acme\t"é"', null])(
    'keeps its state, source and the prefix %j in calls, topics, stores and actors',
    async (prefix) => {
      const { a, b, copy, orders } = await setUp()
      const order = await orders.get(prefix)

      const messages = b.pubsub('Shop').subscribe('orders')
      await a.pubsub('Shop').ready()
      a.pubsub('Shop').broadcast('orders', order, { retain: true })

      const store = a.store({ values: 'json' })
      await store.put('order', order)
      await Promise.all(
        ['a', 'b', 'c'].map((note) => store.update<Order>('order', (it) => ({ ...(it as Order), note }))),
      )

      await b.hostActors({ Basket })
      await a.actor<Basket>('Basket', '1').keep(order)
      const copies = [
        await copy({ ...(await copy(order)), note: 'changed' }),
        (await messages.next()).value,
        (await b.pubsub('Shop').subscribe('orders', { replay: true }).next()).value,
        await store.get('order'),
      ]
      await a.hostActors({ Basket })
      await b.leave()
      copies.push(await a.actor<Basket>('Basket', '1').keep())

      for (const each of copies) {
        expect(Object.keys(each as Order)).toEqual(['number', 'note'])
        expect(await orders.locate(each)).toBe(`loaded ${prefix}.archive`)
      }
    },
  )

  it('with a prefix is a struct for a function without a spec', async () => {
    const { copy, orders } = await setUp()
    expect(await orders.locateUntyped(await copy(await orders.get('acme')))).toBe('loaded acme.archive')
  })

  it('is rejected without its origin, once its schema has had a prefix', async () => {
    const { name, copy, orders } = await setUp()
    expect(await orders.locate(structuredClone(await orders.get(null)))).toBe('built null.orders')

    const lost = structuredClone(await orders.get('acme'))
    const labeled = { [`__meta__\tElixir.${name}\tloaded\tnil\t<<"other">>`]: undefined, ...lost }
    for (const order of [lost, struct(name, lost), await copy(labeled)]) {
      await expect(orders.locate(order)).rejects.toThrow(`struct('${name}', fields, { prefix: 'tenant' })`)
    }
    expect(await orders.locate({ note: 'new' })).toBe('built null.orders')
    expect(await orders.locate(struct(name, lost, { prefix: 'acme' }))).toBe('built acme.orders')
    expect(await orders.locate(struct(name, lost, { prefix: null }))).toBe('built null.orders')
  })

  it("needs no origin if the only prefix is the schema's own", async () => {
    const { orders } = await setUp('sales')
    expect(await orders.locate(structuredClone(await orders.get('sales')))).toBe('built sales.orders')
  })
})
