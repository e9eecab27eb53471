import { expect, it } from 'vitest'
import { KnownReports } from '../../../src/observe/model/known-reports.ts'
import type { Report } from '../../../src/observe/schema/report.ts'
import { makeReport } from '../fake-report.ts'

function setUp() {
  const known = new KnownReports('a@h')
  /** Applies a report from a node that has received `bytesIn` so far, and returns the rate of those bytes. */
  function apply(at: number, parts: Partial<Record<keyof Report, unknown>> = {}, bytesIn = 0): number | undefined {
    const totals = { bytesIn, bytesOut: 0, messagesIn: 0, messagesOut: 0 }
    const report = { ...makeReport('a@h', [{ to: 'b@h', totals }], { at }), ...parts } as Report
    return known.apply(report, at).facts.traffic?.bytesIn
  }
  return { apply, known }
}

it('computes no rate across a restart or a disconnect, or from a report that is not newer', () => {
  const { apply, known } = setUp()
  expect([apply(0), apply(1000, {}, 10), apply(1000, {}, 500)]).toEqual([undefined, 10, 10])
  expect([apply(2000, { run: 'new' }, 600), known.column()]).toEqual([undefined, undefined])
  expect([apply(3000, { run: 'new' }, 620), known.column()?.bytesIn, known.column()]).toEqual([20, 20, undefined])
  known.disconnected()
  expect([apply(4000, { run: 'new' }, 700), known.column()]).toEqual([undefined, undefined])
})

it('remembers the last event until the node restarts', () => {
  const { apply, known } = setUp()
  apply(0, { events: [{ revision: 5 }] })
  apply(1000)
  expect(known.lastEvent).toEqual({ run: 'run', revision: 5 })
  apply(2000, { run: 'new', events: [{ revision: 1 }] })
  expect(known.lastEvent).toEqual({ run: 'new', revision: 1 })
})

it('keeps the parts that were not requested, with their age', () => {
  const { apply, known } = setUp()
  apply(1000, { stores: [{ name: 's' }], topologies: [{ name: 't' }] })
  known.disconnected()
  apply(2000)
  expect(known).toMatchObject({ stores: [{ name: 's' }], storesAt: 1000, topologies: [{ name: 't' }] })
})

it('a mailbox grows only if it is longer than in the previous report', () => {
  const { apply, known } = setUp()
  const grows = (messages: number) => {
    apply(0, { mailboxes: [{ process: 'p', messages }] })
    return known.mailboxes[0]?.grows
  }
  expect([5, 5, 4, 5].map(grows)).toEqual([true, false, false, true])
})

it('keeps pub/sub and actor rates through a repeated report, and drops pub/sub rates after a disconnect', () => {
  const { apply, known } = setUp()
  const rates = (at: number, count: number) => {
    const pubsubs = [{ name: 'chat', published: count, received: 0, delivered: 0, droppedBy: {} }]
    apply(at, { pubsubs, actors: { classes: [{ name: 'Cart', turns: count }] } })
    return [known.pubsubs[0]?.counts.published, known.actors.classes[0]?.turns]
  }
  rates(0, 100)
  expect([...rates(2000, 120), ...rates(2000, 120)]).toEqual([10, 10, 10, 10])
  known.disconnected()
  expect(rates(3000, 200)[0]).toBe(0)
})

it.for([
  [{ verifiedAt: 9 }, true],
  [{ verifiedAt: 10 }, false],
  [{ verifiedAt: 9, silentSince: 5 }, false],
] as const)('a link is unverified until it answers a ping or is found silent: %j', ([link, expected]) => {
  const known = new KnownReports('a@h')
  known.apply(makeReport('a@h', [{ to: 'b@h', ...link }]), 0)
  expect(known.hasUnverifiedLink(10)).toBe(expected)
})

it('keeps the calls that a node has served until it restarts', () => {
  const { apply, known } = setUp()
  apply(0, { calls: { seconds: 5, targets: [] } })
  apply(1000)
  expect(known.calls?.seconds).toBe(5)
  apply(2000, { run: 'new' })
  expect(known.calls).toBeNull()
})
