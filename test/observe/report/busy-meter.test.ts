/** @module-tag slow */
import { expect, it, onTestFinished } from 'vitest'
import { BusyMeter } from '../../../src/observe/report/busy-meter.ts'
import { range } from '../../actors/hosts.ts'
import { nodeOnFakeClock } from '../../calls/support.ts'

/** A watched node, with methods that take as long as their argument says. */
async function setUp(methods: readonly string[]) {
  const { clock, node } = await nodeOnFakeClock()
  node.expose({ work: Object.fromEntries(methods.map((name) => [name, (ms: number) => void clock.advance(ms)])) })
  const meter = new BusyMeter(node)
  meter.start()
  onTestFinished(() => meter.stop())
  const call = (method: string, ms: number) => node.proxy('work')[method]?.(ms)
  return { call, clock, meter, node }
}

it("computes a method's percentile from its last 200 calls", async () => {
  const { call, meter } = await setUp(['a'])
  for (let ms = 300; ms > 0; ms--) await call('a', ms)
  expect(meter.servers(1)).toEqual([{ server: 'work:a/1', p99: 198, calls: 200 }])
})

it('tracks 200 servers, and makes room when one has been idle for over a minute', async () => {
  const methods = range(201).map((i) => `m${i}`)
  const { call, clock, meter } = await setUp([...methods, 'new'])
  for (const method of methods) await call(method, 0)
  clock.advance(60_000)
  expect(meter.servers(1000)).toHaveLength(200)
  await call('m0', 1)
  meter.servers(1000)
  await call('new', 2)
  expect(meter.servers(1000).map(({ server }) => server)).toEqual(['work:new/1', 'work:m0/1'])
})

it('measures topics between two readings, and measures nothing while it is stopped', async () => {
  const { call, clock, meter, node } = await setUp(['a'])
  const chat = node.pubsub('chat')
  const ratesAfter = (ms: number): number[] => {
    for (const i of range(10)) chat.broadcast('lobby', i)
    clock.advance(ms)
    return meter.topics(5).map(({ rate }) => rate)
  }
  meter.start()
  await call('a', 1)
  expect(meter.servers(5)).toMatchObject([{ calls: 1 }])
  expect([1000, 2000, 1000].map(ratesAfter)).toEqual([[], [5], [10]])

  meter.stop()
  await call('a', 1)
  expect([meter.servers(5), ratesAfter(1000)]).toEqual([[], []])
  meter.start()
  expect([1000, 1000].map(ratesAfter)).toEqual([[], [10]])
})
