/** @module-tag slow */
import { setImmediate, setTimeout } from 'node:timers/promises'
import { describe, expect, it, vi } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import type { TsunagiNode } from '../../../src/index.ts'
import { internalsOf } from '../../../src/node/internals.ts'
import type { ServiceState } from '../../../src/store/index.ts'
import { Cluster } from '../../support/cluster.ts'
import { openStores } from '../stores.ts'

const seen = (check: () => unknown) => vi.waitFor(check, { timeout: 20_000, interval: 10 })

/** A service that counts calls per key and reports its current node. */
const counter = (node: TsunagiNode) => (state: ServiceState) => ({
  handleCall({ add, key = 'n' }: { add: number; key?: string }) {
    const sum = (state.get<number>(key) ?? 0) + add
    state.set(key, sum)
    if (sum < 0) throw new Error('too few')
    return { sum, at: node.name }
  },
})

describe('a service', () => {
  it('handles calls from all nodes with one instance, and keeps its state across a failover', async () => {
    await using cluster = await Cluster.create()
    const { nodes, stores } = await openStores(cluster, ['a', 'b', 'c'])
    const services = stores.map((store, i) => store.service('count', counter(nodes[i] as TsunagiNode)))
    const client = (await cluster.join('d')).service('count')
    const { at } = await client.call<{ sum: number; at: string }>({ add: 1 })
    expect(at).toBe(stores[0].status.loader)
    expect(client.node).toBe(at)
    expect(services.filter(({ isRunning }) => isRunning)).toHaveLength(1)
    const first = nodes.find(({ name }) => name === at) as TsunagiNode
    const sums = Array.from({ length: 300 }, async () => (await client.call<{ sum: number }>({ add: 1 })).sum)
    await setImmediate()
    await first.close()
    expect((await Promise.all(sums)).sort((x, y) => x - y)).toEqual(Array.from({ length: 300 }, (_, i) => i + 2))
    const next = await client.call<{ sum: number; at: string }>({ add: 1 })
    expect(next).toEqual({ sum: 302, at: expect.not.stringContaining(at) })
  })

  it('answers while its node is leaving, until a successor takes over', async () => {
    await using cluster = await Cluster.create()
    const { nodes, stores } = await openStores(cluster, ['a', 'b'])
    for (const [i, store] of stores.entries()) store.service('count', counter(nodes[i] as TsunagiNode))
    const [a, b] = nodes as [TsunagiNode, TsunagiNode]
    const { at } = await a.service('count').call<{ at: string }>({ add: 1 })
    const [leaving, staying] = a.name === at ? [a, b] : [b, a]

    // The node stays until this call has finished.
    let left: Promise<void> | undefined
    const order = async () => {
      left = leaving.leave()
      await seen(() => expect(leaving.isReady()).toBe(false))
      return [await leaving.service('count').call({ add: 1 }), await staying.service('count').call({ add: 1 })]
    }
    leaving.expose({ shop: { order } })

    expect(await staying.rpc(at, 'shop', 'order', [])).toEqual([
      { sum: 2, at },
      { sum: 3, at },
    ])
    await left
    expect(await staying.service('count').call({ add: 1 })).toEqual({ sum: 4, at: staying.name })
  })

  it('does not repeat the handlers that are running when its node leaves', async () => {
    await using cluster = await Cluster.create()
    const { nodes, stores } = await openStores(cluster, ['a', 'b'])
    const sent: number[] = []
    for (const store of stores) {
      store.service('mail', (state) => ({
        async handleCall(id: number) {
          sent.push(id)
          await setTimeout(50)
          state.set('last', id)
        },
      }))
    }
    const client = (await cluster.join('c')).service('mail')
    await client.call(0)

    let next = 1
    const leaving = nodes.find(({ name }) => name === client.node) as TsunagiNode
    const callers = Array.from({ length: 10 }, async () => {
      while (!leaving.closed) await client.call(next++)
    })
    await Promise.all([leaving.leave(), ...callers])

    expect(sent.toSorted((x, y) => x - y)).toEqual(Array.from({ length: next }, (_, id) => id))
  })

  it('lets those handlers call the other services of their node', async () => {
    await using cluster = await Cluster.create()
    const { nodes, stores } = await openStores(cluster, ['a'])
    const [host] = nodes as [TsunagiNode]
    const { shutdown } = internalsOf(host)
    const [entered, proceed] = [deferred(), deferred()]
    stores[0].service('count', counter(host))
    stores[0].service('shop', () => ({
      async handleCall() {
        entered.resolve()
        await proceed.promise
        return await host.service('count').call({ add: 1 })
      },
    }))
    await host.service('count').call({ add: 1 })
    const reply = (await cluster.join('b')).service('shop').call(null, { timeout: 5000 })
    await entered.promise

    const left = host.leave()
    await seen(() => expect(shutdown.hasReached('drain')).toBe(true))
    proceed.resolve()

    expect(await reply).toMatchObject({ sum: 2 })
    await left
  })

  it('lets its node leave while a long poll waits', async () => {
    await using cluster = await Cluster.create()
    const { nodes, stores } = await openStores(cluster, ['a', 'b'])
    const entered = deferred<TsunagiNode>()
    let runs = 0
    for (const [i, store] of stores.entries()) {
      store.service('poll', () => ({
        longPolls: true,
        handleCall() {
          entered.resolve(nodes[i] as TsunagiNode)
          return ++runs === 1 ? new Promise(() => {}) : runs
        },
      }))
    }
    const reply = (await cluster.join('c')).service('poll').call(null)

    await (await entered.promise).leave({ deadline: Number.POSITIVE_INFINITY })

    expect(await reply).toBe(2)
  })

  it('reports a thrown error to the caller and rolls back its state', async () => {
    await using cluster = await Cluster.create()
    const { nodes, stores } = await openStores(cluster, ['a'])
    const [node] = nodes as [TsunagiNode]
    stores[0].service('count', counter(node))
    const service = node.service('count')
    await service.call({ add: 2 })
    const failed = service.call({ add: -3 })
    await expect(failed).rejects.toMatchObject({ code: 'ERR_SERVICE', message: expect.stringContaining('too few') })
    await expect(service.call({ add: 0 })).resolves.toMatchObject({ sum: 2 })
    expect([...stores[0].keys()]).toEqual([])
  })

  it('can wait for a later call with `longPolls`', async () => {
    await using cluster = await Cluster.create()
    const { nodes, stores } = await openStores(cluster, ['a'])
    const waiting: ((value: string) => void)[] = []
    stores[0].service('mail', (state) => ({
      longPolls: true,
      async handleCall(request) {
        if (request === 'wait') return new Promise<string>((resolve) => waiting.push(resolve))
        await setImmediate()
        for (const resolve of waiting) resolve(request as string)
        state.set('last', request)
        return [...state]
      },
    }))
    const service = (nodes[0] as TsunagiNode).service('mail')
    const answer = service.call('wait')
    await seen(() => expect(waiting).toHaveLength(1))
    expect(await service.call('hello')).toEqual([['last', 'hello']])
    expect(await answer).toBe('hello')
  })

  it('can be called by its registered name on any candidate node, as Elixir does', async () => {
    await using cluster = await Cluster.create()
    const { nodes, stores } = await openStores(cluster, ['a', 'b'])
    const [a, b] = nodes as [TsunagiNode, TsunagiNode]
    for (const [i, node] of [a, b].entries()) stores[i]?.service('count', counter(node))
    await seen(() => expect(a.service('count').node).toBeDefined())
    for (const { name } of nodes) await a.call({ name: 'count', node: name }, { add: 1 })
    await expect(b.service('count').call({ add: 0 })).resolves.toMatchObject({ sum: 2 })
    expect(stores[0].roles).toMatchObject([{ kind: 'singleton', name: 'service count' }])
    expect(() => a.store({ name: 'count' })).toThrow('the name count is already registered for a service')
  })

  it('rejects values that cannot be sent or stored, without affecting other calls', async () => {
    await using cluster = await Cluster.create()
    const { nodes, stores } = await openStores(cluster, ['a'])
    const [node] = nodes as [TsunagiNode]
    stores[0].service('x', (state) => ({
      handleCall(request) {
        if (request === 'answer') return () => {}
        state.set('key', request === 'store' ? ((() => {}) as never) : 1)
        return 'fine'
      },
    }))
    const service = node.service('x')
    const calls = ['answer', 'store', 'other', (() => {}) as never].map((request) => service.call(request))
    const results = await Promise.allSettled(calls)
    const codes = results.map((result) => (result.status === 'fulfilled' ? result.value : result.reason.code))
    expect(codes).toEqual(['ERR_SERVICE', 'ERR_SERVICE', 'fine', 'ERR_ENCODE'])
  })

  it('reports that no node is running it, and waits for an instance', async () => {
    await using cluster = await Cluster.create()
    const { nodes, stores } = await openStores(cluster, ['a'])
    const [node] = nodes as [TsunagiNode]
    const late = node.service('count').call({ add: 1 }, { timeout: 100 })
    await expect(late).rejects.toMatchObject({
      code: 'ERR_TIMEOUT',
      message: expect.stringContaining('no reachable node runs it'),
    })
    const answer = node.service('count').call({ add: 1 })
    stores[0].service('count', counter(node))
    await expect(answer).resolves.toMatchObject({ sum: 1 })
    const small = node.store({ name: 'small', maxEntries: 5 })
    expect(() => small.service('x', counter(node))).toThrow("without `keep: 'used'`, `maxEntries` and `maxBytes`")
  })
})
