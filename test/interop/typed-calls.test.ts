import { expect, it } from 'vitest'
import { currentCall } from '../../src/calls/context/current-call.ts'
import { Money, NotFound, types } from '../calls/backend/domain.ts'
import { schema } from '../calls/support.ts'
import { describeOtp } from '../support/releases.ts'
import { Scene } from '../support/scene.ts'

describeOtp('typed calls', (release) => {
  it('give Elixir a map for a registered value, and an exception for a registered error', async () => {
    await using scene = await Scene.open(release)
    const [elixir, node] = await scene.connected('elixir', { types })
    node.expose({ shop: { quote: () => [new Set([new Money(5n), new Money(5n)]), new NotFound('gin')] } })

    const quote = `[prices, error] = :erpc.call(:"${node.name}", :shop, :quote, [])
      [%{__type__: "Money", value: %{cents: cents}}] = MapSet.to_list(prices)
      {cents, Exception.message(error), error.value.fields.status}`
    expect(await elixir.eval(quote)).toBe('{5, "no such gin", 404}')
  })

  it('let Elixir call the methods of an exposed instance through erpc', async () => {
    await using scene = await Scene.open(release)
    const [elixir, node] = await scene.connected('elixir')
    class Pricing {
      readonly #price = 3
      quote(sku: string, count = 1) {
        return { sku, total: count * this.#price, caller: currentCall().caller }
      }
      async *skus() {
        yield* ['tea', 'rice']
      }
    }
    const args = schema((given) => (typeof (given as unknown[])[0] === 'string' ? (given as [string]) : undefined))
    node.expose({ pricing: new Pricing() }, { schemas: { pricing: { quote: { args } } } })
    const call = (rest: string): string => `:erpc.call(:"${node.name}", :pricing, ${rest})`
    const caught = (rest: string) => elixir.eval(`try do ${call(rest)} catch _, reason -> reason end`)

    expect(await elixir.eval(`${call(':quote, ["tea"]')}.total`)).toBe('3')
    expect(await elixir.eval(`${call(':quote, ["tea", 2]')}.total`)).toBe('6')
    expect(await elixir.eval(`${call(':quote, ["tea"]')}.caller`)).toBe(`"${elixir.name}"`)
    expect(await elixir.eval(call(':skus, []'))).toBe('["tea", "rice"]')
    expect(await caught(':quote, [1]')).toContain('{:SchemaError, "pricing.quote: args: invalid"}')
    expect(await caught(':constructor, []')).toContain(':undef')
  })

  it('spread over the BEAM nodes that match a selector, and continue when one stops', async () => {
    await using scene = await Scene.open(release)
    const [first, node] = await scene.connected('erl')
    const second = await scene.erl()
    const options = { timeout: 30_000, terms: { atoms: 'strings' } } as const
    const erlang = node.proxy<{ node(): string }>({ nodes: '*@*' }, 'erlang', options)

    // A selector dials a node that it names in full.
    expect(await node.proxy({ nodes: second.name }, 'erlang', options).node?.()).toBe(second.name)
    expect((await Promise.all([erlang.node(), erlang.node()])).sort()).toEqual([first.name, second.name].sort())

    await first[Symbol.asyncDispose]()
    await expect.poll(() => node.nodes(), { timeout: 20_000 }).toEqual([second.name])
    expect(await Promise.all([erlang.node(), erlang.node()])).toEqual([second.name, second.name])
  })
})
