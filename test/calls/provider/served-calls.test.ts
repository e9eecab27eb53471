import { setImmediate as turn } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { silentLogger } from '../../../src/base/logger.ts'
import { ServedCalls, type ServedEntry } from '../../../src/calls/provider/served-calls.ts'
import type { NodeCore } from '../../../src/erlang/peers/node-core.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { randomRuns, takeAny } from '../../support/random-runs.ts'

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

it('reports a call that holds its slot 10 seconds after its end, and drops one that no limit bounds', () => {
  const clock = new FakeClock()
  const [reported, logged]: [string[], string[]] = [[], []]
  const logger = { warn: ({ method }: { method: string }) => logged.push(method) }
  const conditions = { report: ({ subject }: { subject: string }) => reported.push(subject) }
  const served = new ServedCalls({ options: { clock, logger }, processes: { conditions } } as unknown as NodeCore)
  const add = (method: string, more: object) => served.add({ module: 'm', method, ...more } as ServedEntry['call'])
  const ended = [add('slot', { holdsSlot: true }), add('counted', { countsTowardLimit: true }), add('unbounded', {})]
  add('running', { holdsSlot: true })
  for (const entry of ended) served.watchClosing(entry)

  clock.advance(9999)
  expect([reported, served.list().length, clock.pending]).toEqual([[], 4, 1])
  clock.advance(1001)
  expect([reported, logged]).toEqual([['m.slot', 'm.slot'], ['m.slot']])
  expect(served.list().map(({ method }) => method)).toEqual(['slot', 'counted', 'running'])
})

it('neither waits for nor watches a call whose code has not started', async () => {
  const clock = new FakeClock()
  const served = new ServedCalls({ options: { clock } } as unknown as NodeCore)
  served.watchClosing(served.add({ module: '' } as ServedEntry['call']))
  expect([clock.pending, await Promise.race([served.whenClosed(), turn('waiting')])]).toEqual([0, undefined])
})

it('logs a canceled call that keeps running, but not a finished one that holds no slot', () => {
  const clock = new FakeClock()
  const logged: string[] = []
  const logger = { warn: ({ method }: { method: string }) => logged.push(method) }
  const served = new ServedCalls({ options: { clock, logger } } as unknown as NodeCore)
  for (const method of ['canceled', 'finished']) {
    served.watchClosing(served.add({ module: 'm', method, isCanceled: method === 'canceled' } as ServedEntry['call']))
  }
  clock.advance(10_000)
  expect(logged).toEqual(['m.canceled'])
})
