import { describe, expect, it } from 'vitest'
import { KnownNode } from '../../../src/observe/model/known-node.ts'
import { makeReport } from '../fake-report.ts'

const counted = (bytes: number) => ({ bytesIn: bytes, bytesOut: bytes, messagesIn: bytes, messagesOut: bytes })
const trafficOf = (node: KnownNode) => node.links.find((link) => link.to === 'b@h')?.traffic

describe('the data of a node', () => {
  it('has no rates before the second report', () => {
    const node = new KnownNode('a@h', false, 0)
    const reportAt = (at: number, bytes: number) => makeReport('a@h', [{ to: 'b@h', totals: counted(bytes) }], { at })
    node.applyReport(reportAt(10_000, 5_000), 10_000)
    expect([node.facts.traffic, trafficOf(node)]).toEqual([null, null])
    node.applyReport(reportAt(11_000, 5_010), 11_000)
    expect([node.facts.traffic, trafficOf(node)]).toEqual([counted(10), counted(10)])
  })

  it('counts all traffic of a new link', () => {
    const node = new KnownNode('a@h', false, 0)
    node.applyReport(makeReport('a@h', [{ to: 'b@h', ups: 1, totals: counted(5_000) }], { at: 10_000 }), 10_000)
    node.applyReport(makeReport('a@h', [{ to: 'b@h', ups: 2, totals: counted(70) }], { at: 11_000 }), 11_000)
    expect(trafficOf(node)).toEqual(counted(70))
  })

  it('still counts the other links after one closes', () => {
    const node = new KnownNode('a@h', false, 0)
    const others = (bytes: number) => ({ to: 'b@h', totals: counted(bytes) })
    node.applyReport(makeReport('a@h', [others(1_000), { to: 'c@h', totals: counted(9_000) }], { at: 10_000 }), 10_000)
    node.column()
    node.applyReport(makeReport('a@h', [others(1_040)], { at: 11_000 }), 11_000)
    expect(node.column()).toMatchObject(counted(40))
  })
})

describe('a node that has reported', () => {
  function reported(): KnownNode {
    const node = new KnownNode('a@h', false, 0)
    for (const at of [1000, 2000]) node.applyReport(makeReport('a@h', [{ to: 'b@h', totals: counted(at) }], { at }), at)
    return node
  }

  it('keeps its connections while it is only late, but not after another failure', () => {
    const node = reported()
    expect(node).toMatchObject({ confirmed: true, answeredAt: 2000, answer: { state: 'answers' } })
    node.fail('late', 'slow')
    expect([node.answer, node.sees]).toEqual([{ state: 'late', at: 2000, reason: 'slow' }, new Set(['b@h'])])
    node.fail('refused', 'no')
    expect([node.sees, node.column()]).toEqual([undefined, undefined])
  })

  it('loses its connections and rates when it disconnects, and computes no rate across the gap', () => {
    const node = reported()
    node.rtt = { last: 1 } as KnownNode['rtt']
    node.disconnected()
    node.markAsTsunagi()
    expect(node).toMatchObject({ sees: undefined, rtt: undefined, confirmed: false })
    expect(node.facts).toEqual({ ...reported().facts, traffic: null, cpu: null })

    node.applyReport(makeReport('a@h', [{ to: 'b@h', totals: counted(3000) }], { at: 3000 }), 3000)
    expect(node.facts.traffic).toBeNull()
  })

  it('gets a new clock correction only if the offset changes by over a second, or the node restarts', () => {
    const node = reported()
    const correct = (at: number, run = 'run') => node.compareClocks({ at, run }, 10_000, 8000)
    // A time between the request and its response is no sign of an offset.
    expect([correct(8500), correct(11_000), correct(11_001), correct(10_500)]).toEqual([0, 0, 1001, 1001])
    expect([correct(10_500, 'new'), correct(5000)]).toEqual([500, -3000])
    expect(node.ahead).toEqual({ least: -5000, most: -3000 })
  })
})

it('a state dates from when the node entered it', () => {
  const node = new KnownNode('a@h', false, 0)
  for (const now of [1000, 2000]) node.setState('connected', now)
  expect(node).toMatchObject({ state: 'connected', since: 1000, isBeam: false, isTsunagi: false })
})
