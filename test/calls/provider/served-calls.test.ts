import { setImmediate as turn } from 'node:timers/promises'
import { expect, it, onTestFinished } from 'vitest'
import { silentLogger } from '../../../src/base/logger.ts'
import { deferred } from '../../../src/base/wait.ts'
import { MethodCall } from '../../../src/calls/provider/method-call.ts'
import { ServedCalls, type ServedEntry } from '../../../src/calls/provider/served-calls.ts'
import type { NodeCore } from '../../../src/erlang/peers/node-core.ts'
import type { ExposeModulesOptions, Interceptor } from '../../../src/index.ts'
import { internalsOf } from '../../../src/node/internals.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { EVENTUALLY } from '../../actors/hosts.ts'
import { LogBook } from '../../erlang/process/network.ts'
import { randomRuns, takeAny } from '../../support/random-runs.ts'
import { nodeOnFakeClock } from '../support.ts'

it('a leaving node waits for exactly the calls that are open, in whatever order the others have closed', async () => {
  for (const random of randomRuns(15)) {
    const clock = new FakeClock()
    const served = new ServedCalls({ options: { clock, logger: silentLogger } } as unknown as NodeCore)
    const [open, closed]: [ServedEntry[], ServedEntry[]] = [[], []]

    for (let i = 0; i < 40; i++) {
      if (open.length === 0 || random.chance(0.6)) {
        open.push(served.add({ module: 'worker', method: `${i}` } as ServedEntry['call']))
      } else {
        const entry = takeAny(random, open) as ServedEntry
        closed.push(entry)
        served.watchClosing(entry)
        served.remove(entry)
        served.remove(random.pick(closed))
      }
      expect(served.list().map(({ method }) => method)).toEqual(open.map(({ call }) => call.method))
    }

    const openWhenClosed = served.whenClosed().then(() => open.length)
    while (open.length > 0) {
      await turn()
      served.remove(takeAny(random, open) as ServedEntry)
    }
    clock.advance(1000)
    expect([await openWhenClosed, clock.pending]).toEqual([0, 0])
  }
})

/** A node with methods that ignore their signal, and run until the test ends. */
async function setUp(options: ExposeModulesOptions<object> = {}) {
  const log = new LogBook()
  const { clock, node } = await nodeOnFakeClock({ logger: log })
  const gate = deferred()
  onTestFinished(() => gate.resolve())
  const hang = (): Promise<void> => gate.promise
  node.expose({ worker: { first: hang, second: hang } }, options)

  /** Makes a call, and gives up on it once it has arrived. */
  const abandon = async (method: string, route: 'proxy' | 'rpc' = 'proxy'): Promise<void> => {
    const controller = new AbortController()
    const { signal } = controller
    const result =
      route === 'rpc' ? node.rpc(node.name, 'worker', method, [], { signal }) : node.proxy('worker')[method]?.(signal)
    result?.catch(() => {})
    const find = () => calls.served.list().find((call) => call.method === method)
    await expect.poll(find, EVENTUALLY).toBeDefined()
    controller.abort()
    await expect.poll(() => find()?.isCanceled, EVENTUALLY).toBe(true)
  }
  const { calls } = internalsOf(node)
  const logged = (): string[] => log.lines.flatMap(({ level, message }) => (level === 'warn' ? message : []))
  const stuck = (): string[] => node.conditions.list().flatMap((it) => (it.kind === 'stuck-call' ? it.subject : []))
  return { abandon, calls, clock, logged, node, stuck }
}

it('reports a call that holds its slot 10 seconds after its end, but not one that is still wanted', async () => {
  const { abandon, clock, logged, node, stuck } = await setUp({ concurrency: 2 })
  node
    .proxy('worker', { timeout: 60_000 })
    .second?.()
    .catch(() => {})
  await abandon('first')

  clock.advance(9999)
  expect([stuck(), logged()]).toEqual([[], []])
  clock.advance(1001)
  expect([stuck(), logged()]).toEqual([
    ['worker.first'],
    [expect.stringMatching(/canceled call to worker.first .* slot/)],
  ])
})

it('logs canceled calls that keep running, and stops waiting for one that no limit bounds', async () => {
  const { abandon, calls, clock, logged, stuck } = await setUp()
  await abandon('first')
  await abandon('second', 'rpc')
  expect(calls.running).toEqual(['worker.first', 'worker.second'])

  clock.advance(10_000)
  expect([stuck(), logged().length, calls.running]).toEqual([[], 2, ['worker.first']])
})

it('does not log a method that an interceptor has left running', async () => {
  const intercept: Interceptor = (_, next) => {
    void next()
    return 'early' as never
  }
  const { calls, clock, logged, node } = await setUp({ intercept })
  await node.proxy('worker').first?.()
  expect(calls.running).toEqual(['worker.first'])
  clock.advance(10_000)
  expect(logged()).toEqual([])
})

it('logs an overload once per minute, and reports it for as long as calls are rejected', async () => {
  const { abandon, clock, logged, node } = await setUp({ concurrency: 1, queue: 0 })
  await abandon('first')
  for (let ms = 0; ms <= 60_000; ms += 500) {
    await expect(node.proxy('worker').second?.()).rejects.toMatchObject({ code: 'ERR_OVERLOADED' })
    clock.advance(500)
  }
  expect(logged().filter((line) => line.includes('overloaded'))).toHaveLength(2)
  expect(node.conditions.isReported('overloaded-module', 'worker')).toBe(true)
  clock.advance(10_000)
  expect(node.conditions.isReported('overloaded-module', 'worker')).toBe(false)
})

it('neither waits for nor watches a call whose code has not started', async () => {
  const { clock, node } = await nodeOnFakeClock()
  const { served } = internalsOf(node).calls
  const timers = clock.pending
  const arrival = { caller: node.name, target: 0, method: 'first', arrivedAt: 0, stats: undefined }
  const call = new MethodCall(served, { ...arrival, delaysLeave: false, isCounted: true }, [], 0)
  call.cancel()
  expect([clock.pending, await Promise.race([served.whenClosed(), turn('waiting')])]).toEqual([timers, undefined])
  call.returned()
})
