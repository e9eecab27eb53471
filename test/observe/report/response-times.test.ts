/** @module-tag slow */
import { describe, expect, it } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { busiestLines } from '../../../src/cli/top-table.ts'
import { MAX_TARGETS_PER_KIND, ResponseTimes } from '../../../src/erlang/process/response-times.ts'
import { Actor, type TsunagiNode } from '../../../src/index.ts'
import { internalsOf } from '../../../src/node/internals.ts'
import { openDashboard } from '../../../src/observe/dashboard.ts'
import { openObservatory } from '../../../src/observe/index.ts'
import { getReporter } from '../../../src/observe/report/reporter.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { EVENTUALLY, range, startHosts } from '../../actors/hosts.ts'
import { clusterOf, nodeOnFakeClock, schema } from '../../calls/support.ts'
import { openScene } from '../fake-time-scene.ts'
import { parseMetrics } from '../http/prometheus.ts'

const responsesOf = (node: TsunagiNode) => internalsOf(node).calls.core.processes.responseTimes.report()

async function scrape(url: string) {
  const families = parseMetrics(await (await fetch(`${url}metrics`)).text())
  return (family: string, suffix: string, labels: Record<string, string>): number | undefined => {
    const hasLabels = (given: Record<string, string>) => Object.entries(labels).every(([key, it]) => given[key] === it)
    return families.get(family)?.samples.find((it) => it.name === family + suffix && hasLabels(it.labels))?.value
  }
}

describe('the response time', () => {
  it('includes queueing and timeouts, and is the same in the overview, the Calls page, top and the metrics', async () => {
    const { a, b, elapse, elapseUntil } = await openScene()
    const shop = { pay: () => new Promise<void>((resolve) => b.clock.after(2000, resolve)) }
    b.expose({ shop }, { concurrency: 1 })
    const remote = a.proxy<typeof shop>('shop')
    await elapse(1)

    // The calls take 2 s and 4 s, and the last two time out after 5 s.
    await elapseUntil(Promise.allSettled(range(4).map(() => remote.pay())))
    const observatory = openObservatory(b)
    observatory.follow(() => {}, ['overview', 'calls'])
    await elapse(2)

    const { busiest } = observatory.section('overview')
    const { responses } = observatory.section('calls')
    expect(responses).toMatchObject([{ kind: 'module', name: 'shop.pay', errors: 0, timeouts: 0.5, p99Ms: 5000 }])
    expect(responses[0]?.meanMs).toBeGreaterThanOrEqual(4000)
    expect(busiest.calls).toEqual(responses)
    const seconds = Number(((responses[0]?.meanMs ?? 0) / 1000).toPrecision(3))
    expect(busiestLines(busiest, 200)).toEqual([`RESPONSE TIME shop.pay ${seconds} s (p99 ≤ 5 s, 50% timeouts)`])

    const dashboard = await openDashboard(a, { processMetrics: false })
    const read = await scrape(dashboard.url)
    const labels = { kind: 'module', module: 'shop', method: 'pay' }
    expect(read('tsunagi_responses_total', '', { ...labels, result: 'timeout' })).toBe(2)
    expect(read('tsunagi_response_time_seconds', '_count', labels)).toBe(4)
    expect(read('tsunagi_response_time_seconds', '_sum', labels)).toBeCloseTo((4 * (responses[0]?.meanMs ?? 0)) / 1000)
  })

  it('counts each typed call once, by how it ends for the caller', async () => {
    class Declined extends Error {}
    const [node] = (await clusterOf(1, { types: { Declined } })).nodes
    const controller = new AbortController()
    const shop = {
      async pay(how: string) {
        if (how === 'declined') throw new Declined()
        if (how === 'broken') throw new Error('down')
        if (how === 'aborted') controller.abort(new Error('gone'))
        if (how !== 'cash') await deferred().promise
      },
    }
    const args = schema((given) => (String(given) === 'invalid' ? undefined : (given as [string])))
    node.expose({ shop }, { schemas: { shop: { pay: { args } } } })

    await node
      .proxy<typeof shop>('shop', { signal: controller.signal })
      .pay('aborted')
      .catch(() => {})
    for (const how of ['cash', 'declined', 'invalid', 'broken'])
      await node
        .proxy<typeof shop>('shop')
        .pay(how)
        .catch(() => {})
    await node
      .proxy<typeof shop>('shop', { timeout: 5 })
      .pay('slow')
      .catch(() => {})
    await node
      .proxy<typeof shop>('shop', { signal: AbortSignal.timeout(5) })
      .pay('slow')
      .catch(() => {})
    await node
      .proxy<{ secret(): void }>('shop')
      .secret()
      .catch(() => {})
    expect(responsesOf(node)).toMatchObject([
      { method: 'pay', ok: 1, expected: 2, error: 1, timeout: 2, canceled: 1 },
      { method: '(undefined)', error: 1 },
    ])
  })

  it("covers actors, RPCs, selectors and GenServers, but not Tsunagi's own calls", async () => {
    class Cart extends Actor {
      add() {}
    }
    const { caller, host } = await startHosts({ Cart })
    host.expose('math', { one: () => 1 })
    await host.start({ handleCall: () => 1 }, { name: 'bank' })
    await using observatory = openObservatory(caller)
    observatory.follow(() => {})
    for (const node of [caller, host]) node.pubsub('news').subscribe('topic', { onMessage() {} })

    await caller.actor<Cart>('Cart', 'secret').add()
    await caller.rpc(host.name, 'math', 'one', [])
    await caller.proxy<{ one(): number }>({ nodes: host.name }, 'math').one()
    await caller.call({ name: 'bank', node: host.name }, 'balance')
    await caller.call({ name: 'nobody', node: host.name }, 'balance').catch(() => {})
    await caller.ping(host.name)
    await expect.poll(() => observatory.section('calls').responses, EVENTUALLY).toHaveLength(4)
    expect(responsesOf(caller)).toMatchObject([
      { kind: 'actor', module: 'Cart', method: 'add', ok: 1 },
      { kind: 'rpc', module: 'math', method: 'one', ok: 2 },
      { kind: 'server', module: 'bank', ok: 1 },
      { kind: 'server', module: 'nobody', error: 1 },
    ])
    expect(responsesOf(host)).toEqual([])
  })

  it('reports a rare timeout, and forgets it after a minute', async () => {
    const { clock, node } = await nodeOnFakeClock()
    const reporter = getReporter(node)
    const responses = () => reporter.report({ parts: [], run: null, revision: 0, watched: false }).responses
    const times = internalsOf(node).calls.core.processes.responseTimes
    for (const _ of range(1000)) times.record('module', 'shop', 'pay', 1, 'ok')
    times.record('module', 'shop', 'pay', 5000, 'timeout')
    expect(responses().targets).toMatchObject([{ ok: 1000, timeout: 1, totalMs: 6000 }])

    for (const _ of range(14)) clock.advance(5000)
    expect(responses()).toEqual({ seconds: 60, targets: [] })
  })

  it('counts every call with ten times as many targets as it can name', () => {
    const times = new ResponseTimes(new FakeClock())
    for (const i of range(10 * MAX_TARGETS_PER_KIND)) times.record('server', `user${i}`, '', 0, 'ok')
    times.record('module', 'shop', 'pay', 0, 'ok')

    const report = times.report()
    expect(report).toHaveLength(MAX_TARGETS_PER_KIND + 2)
    expect(report[0]).toMatchObject({ module: 'shop' })
    expect(report.at(-1)).toMatchObject({ module: '(other)', ok: 9 * MAX_TARGETS_PER_KIND })
  })
})

it('counts calls exactly in the older duration histograms', async () => {
  const [node] = (await clusterOf(1)).nodes
  const feed = {
    one: async () => 1,
    async *read() {
      yield 1
      throw new Error('down')
    },
  }
  node.expose({ feed })
  await using dashboard = await openDashboard(node, { processMetrics: false })
  await scrape(dashboard.url)

  const remote = node.proxy<typeof feed>('feed')
  await Promise.all(range(300).map(() => remote.one()))
  const stream = remote.read()[Symbol.asyncIterator]()
  await stream.next()
  await expect(stream.next()).rejects.toThrow('down')

  const read = await scrape(dashboard.url)
  for (const family of ['tsunagi_call_duration_seconds', 'tsunagi_served_call_duration_seconds']) {
    expect(['ok', 'error'].map((result) => read(family, '_count', { kind: 'rpc', result }))).toEqual([300, 1])
  }
})
