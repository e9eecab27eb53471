import { describe, expect, it } from 'vitest'
import { deferred } from '../../src/base/wait.ts'
import { CallStats, MAX_MEASURED_METHODS, type MethodCounts } from '../../src/calls/protocol/call-stats.ts'
import { Actor, type TsunagiNode } from '../../src/index.ts'
import { internalsOf } from '../../src/node/internals.ts'
import { openDashboard } from '../../src/observe/dashboard.ts'
import { buildCalls } from '../../src/observe/sections/calls-section.ts'
import { FakeClock } from '../../src/testing/fake-clock.ts'
import { range, startHosts } from '../actors/hosts.ts'
import { clusterOf, schema, toArray } from '../calls/support.ts'
import { FakeCluster } from './fake-cluster.ts'
import { parseMetrics } from './http/prometheus.ts'

const NO_CALLS = { ok: 0, expected: 0, error: 0, rejected: 0, canceled: 0 }
const countsOf = (node: TsunagiNode) => internalsOf(node).calls.stats.report()

describe('a provider', () => {
  it.each(['proxy', 'rpc'])('counts each call through %s once, by its result', async (route) => {
    class Declined extends Error {}
    const [node] = (await clusterOf(1, { types: { Declined } })).nodes
    const [started, unblocked] = [deferred(), deferred()]
    const shop = {
      async pay(how: string) {
        if (how === 'declined') throw new Declined()
        if (how === 'broken') throw new Error('down')
        started.resolve()
        await unblocked.promise
      },
    }
    const args = schema((given) => (String(given) === 'invalid' ? undefined : (given as [string])))
    node.expose({ shop }, { concurrency: 1, queue: 0, schemas: { shop: { pay: { args } } } })
    const remote = route === 'rpc' ? node.proxy<typeof shop>(node.name, 'shop') : node.proxy<typeof shop>('shop')

    for (const how of ['declined', 'invalid', 'broken']) await remote.pay(how).catch(() => {})
    const running = remote.pay('cash')
    await started.promise
    await remote.pay('cash').catch(() => {})
    unblocked.resolve()
    await running
    expect(countsOf(node)).toMatchObject([{ ok: 1, expected: 2, error: 1, rejected: 1, canceled: 0 }])
  })

  it('counts a call that hangs when its caller gives up, and a stream by how it ends', async () => {
    const [node] = (await clusterOf(1)).nodes
    const controller = new AbortController()
    const feed = {
      hang: () => new Promise<void>(() => controller.abort()),
      async *read(fails: boolean) {
        yield 1
        if (fails) throw new Error('down')
        await deferred().promise
      },
    }
    node.expose({ feed })

    await Promise.allSettled([node.proxy<typeof feed>('feed', { signal: controller.signal }).hang()])
    for await (const _ of node.proxy<typeof feed>('feed').read(false)) break
    await Promise.allSettled([toArray(node.proxy<typeof feed>('feed').read(true))])
    expect(countsOf(node)).toMatchObject([
      { ...NO_CALLS, canceled: 1 },
      { ...NO_CALLS, ok: 1, error: 1 },
    ])
  })

  it('times every slow call after a burst, even one that blocks the event loop', async () => {
    const timers = new FakeClock()
    let blockedMs = 0
    const clock = { now: () => timers.now() + blockedMs, after: timers.after.bind(timers) }
    const [node] = (await clusterOf(1, { clock })).nodes
    const { durations, responseTimes } = internalsOf(node).calls.core.processes
    for (const each of Object.values(durations)) each.enable()
    const shop = { pay: (ms: number) => (blockedMs += ms) }
    node.expose({ shop })

    const remote = node.proxy<typeof shop>('shop')
    for (const i of range(600)) await remote.pay(i >= 200 && i % 10 === 0 ? 75 : 0)
    const reports = [countsOf(node), responseTimes.report(), durations.served.report(), durations.outgoing.report()]
    for (const [counts] of reports) expect([counts?.totalMs, counts?.latency.at(-1)]).toEqual([3000, 40])
  })

  it('bounds the names of methods, even if modules come and go', () => {
    const stats = new CallStats()
    for (const i of range(MAX_MEASURED_METHODS)) {
      stats.add(`tenant${i}`, ['run'], false)
      stats.removeModule(`tenant${i}`)
    }
    for (const module of ['tenant0', 'new', 'newer']) stats.add(module, ['run'], false)
    expect(stats.report().map(({ module }) => module)).toEqual(['tenant0', '(other)'])
  })

  it('exports metrics by method, without ids or names that a caller has made up', async () => {
    class Cart extends Actor {
      add() {}
      unused() {}
    }
    const { caller, host } = await startHosts({ Cart })
    const cart = caller.actor<Cart & { secret(): void }>('Cart', 'secret')
    await cart.add()
    await cart.secret().catch(() => {})

    await using dashboard = await openDashboard(host, { processMetrics: false })
    const text = await (await fetch(`${dashboard.url}metrics`)).text()
    const labels = { kind: 'actor', module: 'Cart', method: 'add' }
    const samples = (name: string) => parseMetrics(text).get(name)?.samples ?? []
    expect(samples('tsunagi_method_calls_total')[0]).toMatchObject({ labels: { ...labels, result: 'ok' }, value: 1 })
    expect(samples('tsunagi_method_duration_seconds').at(-1)).toMatchObject({ labels, value: 1 })
    expect(text).not.toMatch(/secret|unused/)
  })
})

it('the calls section merges providers, and shows the broken one', () => {
  const pay = (counts: Partial<MethodCounts>) => {
    const method = { module: 'shop', method: 'pay', isActor: false, ...NO_CALLS, latency: [], totalMs: 0 }
    return { calls: { seconds: 10, targets: [{ ...method, ...counts }] } }
  }
  const cluster = new FakeCluster()
  cluster.report('a@h', ['b@h'], pay({ ok: 80, expected: 10, latency: [0, 90], totalMs: 90 }))
  cluster.report('b@h', ['a@h'], pay({ error: 10, latency: [0, 0, 0, 0, 10], totalMs: 100 }))
  expect(buildCalls(cluster.model).modules[0]).toMatchObject({
    methods: [{ name: 'pay', providers: 2, rate: 10, errors: 0.1, meanMs: 1.9, p99Ms: 10 }],
    providers: [
      { node: 'a@h', rate: 9, errors: 0, p99Ms: 1 },
      { node: 'b@h', rate: 1, errors: 1 },
    ],
  })

  cluster.report('a@h', ['b@h'], pay({}))
  cluster.report('b@h', ['a@h'], pay({}))
  expect(buildCalls(cluster.model).modules[0]?.methods).toMatchObject([{ rate: 0, errors: null, p99Ms: null }])
})
