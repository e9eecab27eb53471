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
