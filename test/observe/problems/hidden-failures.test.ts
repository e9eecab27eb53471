/** @module-tag long */
import { describe, expect, it } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { Actor, type TsunagiNode } from '../../../src/index.ts'
import { openObservatory } from '../../../src/observe/index.ts'
import type { Store } from '../../../src/store/store.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { EVENTUALLY, Log, range } from '../../actors/hosts.ts'
import { startObservedHost } from '../../actors/observed-host.ts'
import { clusterOf, knowsProviders, roundTrip } from '../../calls/support.ts'

/** Leaves out the warning about a store with one copy. */
const reported = ({ conditions }: TsunagiNode): string[] =>
  conditions.list().flatMap(({ kind, message }) => (kind === 'single-copy' ? [] : [message]))

describe('healthy work does not hide', () => {
  it('a provider whose calls time out', async () => {
    const clock = new FakeClock()
    const [caller, broken] = (await clusterOf(2, { clock })).nodes
    const fixed = deferred()
    caller.expose({ pricing: { quote() {} } })
    broken.expose({ pricing: { quote: () => fixed.promise } })
    await knowsProviders(caller)
    const pricing = caller.proxy('pricing', { timeout: 500 })

    async function callFor(seconds: number): Promise<void> {
      for (const _ of range(seconds)) {
        const calls = Promise.allSettled([pricing.quote?.(), pricing.quote?.()])
        for (const _ of range(4)) await roundTrip(caller).then(() => clock.advance(250))
        await calls
      }
    }

    await callFor(25)
    const whileBroken = reported(caller)
    fixed.resolve()
    // An ejected provider gets its next trial call within four seconds.
    await callFor(5)
    expect(whileBroken).toEqual([`calls to pricing:quote/0 on ${broken.name} keep timing out`])
    expect(reported(caller)).toEqual([])
  })

  it('an actor that is too slow or cannot start, unless its error is registered', async () => {
    class NotFound extends Error {}
    let isBroken = true
    class Cart extends Actor {
      override onStart() {
        if (this.id === 'unknown') throw new NotFound()
        if (this.id === 'corrupt' && isBroken) throw new Error('bad state')
      }

      async add() {
        if (this.id === 'slow' && isBroken) await new Promise<void>((resolve) => this.node.clock.after(1500, resolve))
      }
    }
    const { node, pass } = await startObservedHost({ Cart }, {}, { types: { NotFound } })

    async function callFor(seconds: number, ids: string[]): Promise<string[]> {
      for (const _ of range(seconds / 2)) {
        void Promise.allSettled(
          ids.map((id) => node.actor<Cart>('Cart', id || `${node.clock.now()}`, { timeout: 1000 }).add()),
        )
        await pass(2000)
      }
      return reported(node)
    }

    expect(await callFor(24, ['unknown'])).toEqual([])
    expect(await callFor(24, ['corrupt', 'slow', ''])).toEqual([
      'calls to Cart:add/0 of actor Cart:slow keep timing out',
      'actor Cart:corrupt fails at every start',
    ])
    isBroken = false
    expect(await callFor(2, ['corrupt', 'slow'])).toEqual([])
  })

  it('a method that a module or an actor class lacks', async () => {
    class Cart extends Actor {
      add() {}
    }
    const { node, pass } = await startObservedHost({ Cart })
    node.expose({ pricing: { add() {} } })
    const proxies = [node.proxy('pricing'), node.actor<Cart & { remove(): void }>('Cart', 'a')]

    async function callFor(seconds: number): Promise<string[]> {
      for (const _ of range(seconds / 2)) {
        void Promise.allSettled(proxies.flatMap((proxy) => [proxy.add?.(), proxy.remove?.()]))
        await pass(2000)
      }
      return reported(node).sort()
    }

    expect(await callFor(10)).toEqual([])
    expect(await callFor(14)).toEqual([
      'calls to Cart:remove/0 find no provider with that method',
      'calls to pricing:remove/0 find no provider with that method',
    ])
    node.expose({ pricing: { add() {}, remove() {} } }, { replace: true })
    expect(await callFor(2)).toEqual(['calls to Cart:remove/0 find no provider with that method'])
  })

  it('the alarms of a class that nobody hosts or calls', async () => {
    const { node, pass, passUntil } = await startObservedHost({ Log })
    const store = node.stores()[0] as Store
    const at = Date.UTC(2100, 0)
    await passUntil(store.put('actor:Retired:a', [1, null, null, [1], []]))
    await passUntil(store.put('actor:Renamed:a', [1, null, at, [1], []]))
    await passUntil(store.put('alarm:Renamed:a', at))

    await pass(35_000)
    expect(reported(node)).toEqual(['actor class Renamed has alarms, but no host'])
    await passUntil(node.hostActors({ Renamed: Log }))
    expect(reported(node)).toEqual([])
  })
})

it('names the node where a method fails, even behind more stuck actors than a report holds', async () => {
  const [node] = (await clusterOf(1)).nodes
  const raise = (kind: string, subject: string) =>
    node.conditions.raise({ kind, subject, message: subject, advice: 'Fix it.', after: 0 })
  for (const i of range(100)) raise('stuck-actor', `Room:${i}`)
  raise('failing-method', 'pay() fails')

  await using observatory = openObservatory(node)
  observatory.follow(() => {}, ['overview'])
  const texts = () => observatory.section('overview').verdict.problems.map(({ text }) => text)
  await expect.poll(texts, EVENTUALLY).toContain(`pay() fails (on ${node.name.split('@')[0]})`)
})
