import { once } from 'node:events'
import { describe, expect, it, vi } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import type { TsunagiNode } from '../../../src/index.ts'
import { atom } from '../../../src/index.ts'
import { clusterOf, knowsProviders, roundTrip } from '../support.ts'

const WAIT = { timeout: 10_000 }

function provide(node: TsunagiNode, queue = 10) {
  const orders = {
    where: () => node.name,
    async *watch(signal: AbortSignal) {
      yield node.name
      await once(signal, 'abort')
    },
  }
  node.expose({ orders }, { concurrency: 1, queue })
  return orders
}

const ordersAt = (node: TsunagiNode) => node.proxy<ReturnType<typeof provide>>('orders', WAIT)

/** The first provider's only slot is held by another node's stream, which the caller knows nothing about. */
async function setup(queue?: number) {
  const { nodes } = await clusterOf(4)
  const [caller, watcher, first, second] = nodes
  provide(first, queue)
  const watch = () => ordersAt(watcher).watch(new AbortController().signal)
  const stream = await watch()
  provide(second, queue)
  await Promise.all(nodes.map(knowsProviders))
  return { caller, first, second, stream, watch, orders: ordersAt(caller) }
}

describe('a call to a provider whose slots are held by streams', () => {
  it('goes to an idle provider', async () => {
    const { orders, second, stream } = await setup()
    for (let i = 0; i < 4; i++) expect(await orders.where()).toBe(second.name)
    await stream.return?.()
  })

  it('waits in a queue if no provider is idle, and is rejected if all queues are full', async () => {
    const { first, second, orders, stream, watch } = await setup(1)
    const streams = [stream, await watch()]

    const calls = [1, 2, 3].map(() => orders.where().catch(({ code }) => code))
    expect(await Promise.race(calls)).toBe('ERR_OVERLOADED')
    for (const each of streams) await each.return?.()

    expect((await Promise.all(calls)).sort()).toEqual(['ERR_OVERLOADED', first.name, second.name])
  })
})

it('a call that must wait avoids the provider whose slots are all held by streams', async () => {
  const [caller, first, second] = (await clusterOf(3)).nodes
  const gate = deferred()
  const orders = {
    count: () => gate.promise.then(() => 1),
    async *watch(signal: AbortSignal) {
      await once(signal, 'abort')
      yield 'closed'
    },
  }
  const remote = caller.proxy<typeof orders>('orders', { timeout: 20_000 })
  const watch = () => remote.watch(new AbortController().signal)
  first.expose({ orders }, { concurrency: 2 })
  const streams = [await watch(), await watch()]
  second.expose({ orders }, { concurrency: 2 })
  await vi.waitUntil(() => caller.pg('tsunagi').members(atom('orders')).length === 2, { timeout: 20_000 })
  streams.push(await watch())

  const calls = [1, 2, 3, 4].map(() => remote.count())
  for (let attempt = 0; attempt < 3; attempt++) await Promise.all([first, second].map(({ name }) => caller.ping(name)))
  gate.resolve()

  expect(await Promise.all(calls)).toEqual([1, 1, 1, 1])
  for (const stream of streams) await stream.return?.()
})

it('a burst is still shared if a stream holds one of many slots', async () => {
  const [caller, first, second] = (await clusterOf(3)).nodes
  const gate = deferred()
  const ordersOf = (node: TsunagiNode) => ({
    where: () => gate.promise.then(() => node.name),
    async *watch(signal: AbortSignal) {
      await once(signal, 'abort')
      yield 'closed'
    },
  })
  const remote = caller.proxy<ReturnType<typeof ordersOf>>('orders', WAIT)
  first.expose({ orders: ordersOf(first) }, { concurrency: 20, queue: 100 })
  const stream = await remote.watch(new AbortController().signal)
  second.expose({ orders: ordersOf(second) }, { concurrency: 20, queue: 100 })
  await knowsProviders(caller)

  const calls = Array.from({ length: 140 }, () => remote.where())
  for (let attempt = 0; attempt < 3; attempt++) await roundTrip(caller)
  gate.resolve()

  expect((await Promise.all(calls)).filter((name) => name === first.name).length).toBeGreaterThan(60)
  await stream.return?.()
})
