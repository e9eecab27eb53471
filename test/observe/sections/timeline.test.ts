/** @module-tag slow */
import { describe, expect, it } from 'vitest'
import type { EventReport } from '../../../src/observe/schema/report.ts'
import { Timeline } from '../../../src/observe/sections/timeline.ts'

function eventReport(id: number, more: Partial<EventReport> = {}): EventReport {
  const at = more.at ?? 1000
  const event = { id, revision: id, at, lastAt: at, count: 1, kind: 'node-down', severity: 'error' } as const
  return { ...event, peer: 'x@h', text: 'x@h is down', reason: 'net_tick_timeout', ...more }
}

describe('a timeline', () => {
  it('merges reports of the same event from several nodes', () => {
    const timeline = new Timeline(5)
    timeline.add('a@h', 'run', eventReport(1))
    timeline.add('b@h', 'run', eventReport(7, { at: 900, reason: 'connection_closed' }))
    timeline.add('b@h', 'run', eventReport(7, { at: 900, reason: 'connection_closed' }))
    expect(timeline.view.events).toEqual([
      {
        id: 5001,
        cursor: 5002,
        at: 900,
        lastAt: 1000,
        count: 1,
        nodes: ['a@h', 'b@h'],
        peer: 'x@h',
        peers: ['x@h'],
        kind: 'node-down',
        severity: 'error',
        text: 'a@h and b@h lost x@h',
        reason: 'net_tick_timeout',
      },
    ])
  })

  it('keeps repeated events of one node separate', () => {
    const timeline = new Timeline(5)
    for (let i = 0; i < 30; i++) timeline.add(`n${i}@h`, 'run', eventReport(1))
    timeline.add('n29@h', 'run', eventReport(2))
    expect(timeline.view.events.map(({ nodes }) => nodes.length)).toEqual([20, 1])
  })

  it('keeps events separate that differ in time, node or kind', () => {
    const timeline = new Timeline(5)
    timeline.add('a@h', 'run', eventReport(1))
    timeline.add('b@h', 'run', eventReport(2, { at: 60_000 }))
    timeline.add('c@h', 'run', eventReport(3, { peer: 'y@h' }))
    timeline.add('d@h', 'run', eventReport(4, { kind: 'store', peer: null, text: 'store s has no loader' }))
    timeline.add('e@h', 'run', eventReport(5, { kind: 'store', peer: null, text: 'store t has no loader' }))
    timeline.add('a@h', 'another run', eventReport(1, { at: 2000 }))
    expect(timeline.view.events).toHaveLength(6)
  })

  it('has one event for a node that is killed, leaves or joins, however many connections that changes', () => {
    const nodes = ['a@h', 'b@h', 'c@h', 'd@h']
    for (const [change, more, text] of [
      ['lost', {}, '3 nodes lost d@h'],
      ['left', { severity: 'info', reason: 'connection_closed' }, 'd@h left'],
      ['joined', { kind: 'node-up', severity: 'good', reason: null }, '3 nodes connected to d@h'],
    ] as const) {
      const timeline = new Timeline(5)
      for (const [id, node] of nodes.slice(0, 3).entries()) {
        timeline.add(node, 'run', eventReport(id, { ...more, peer: 'd@h' }))
        // The node's own journal has an entry for each of its peers.
        timeline.add('d@h', 'run', eventReport(id, { ...more, peer: node }))
      }
      expect(timeline.view.events, change).toMatchObject([{ text, nodes: nodes.slice(0, 3), peers: ['d@h'] }])
    }
  })

  it('has one event for a node that finds its cluster, and one for a partition', () => {
    const timeline = new Timeline(5)
    const up = { kind: 'node-up', severity: 'good', reason: null } as const
    for (const [id, peer] of ['b@h', 'c@h', 'd@h'].entries()) {
      timeline.add('a@h', 'run', eventReport(id, { ...up, peer }))
      timeline.add(peer, 'run', eventReport(id, { ...up, peer: 'a@h' }))
    }
    for (const [id, node] of ['a@h', 'b@h'].entries()) {
      timeline.add(node, 'run', eventReport(10 + id, { at: 90_000, peer: 'c@h' }))
      timeline.add(node, 'run', eventReport(20 + id, { at: 92_000, peer: 'd@h' }))
    }
    timeline.add('c@h', 'run', eventReport(30, { at: 95_000, peer: 'a@h' }))
    expect(timeline.view.events.map(({ text }) => text)).toEqual([
      'a@h connected to b@h, c@h and d@h',
      'a@h and b@h lost c@h and d@h',
    ])
  })

  it('has one event for a node that starts before its peers', () => {
    const timeline = new Timeline(5)
    for (const [id, name] of ['b', 'c', 'd'].entries()) {
      const reason = `${name}@10.0.0.${id}: no node named "${name}" runs on 10.0.0.${id} (EPMD port 4369)`
      timeline.add('a@h', 'run', eventReport(id, { kind: 'dial-failed', peer: `${name}@10.0.0.${id}`, reason }))
    }
    timeline.add('a@h', 'run', eventReport(9, { kind: 'dial-failed', peer: 'e@h', reason: 'it has another cookie' }))
    expect(timeline.view.events.map(({ text }) => text)).toEqual([
      'a@h could not connect to b@10.0.0.0, c@10.0.0.1 and d@10.0.0.2',
      'a@h could not connect to e@h',
    ])
  })

  it('has one event for a fact that several nodes report', () => {
    const timeline = new Timeline(5)
    const entry = { kind: 'store', peer: null, reason: null, text: 'store s now has a@h as its loader' } as const
    for (const [id, node] of ['a@h', 'b@h', 'c@h'].entries()) {
      timeline.add(node, 'run', eventReport(id, { ...entry, at: id * 5000 }))
    }
    timeline.add('a@h', 'run', eventReport(9, { ...entry, at: 15_000 }))
    expect(timeline.view.events.map(({ nodes }) => nodes)).toEqual([['a@h', 'b@h', 'c@h'], ['a@h']])
  })

  it('merges changes that are detected later on nodes without a journal, and keeps the earlier time', () => {
    const timeline = new Timeline(5)
    timeline.add('a@h', 'run', eventReport(1, { at: 1000 }))
    timeline.note('beam@h', 14_000, { kind: 'node-down', severity: 'error', peer: 'x@h', text: 'x@h is down' })
    timeline.note('beam@h', 60_000, { kind: 'node-down', severity: 'error', peer: 'x@h', text: 'x@h is down' })
    expect(timeline.view.events.map(({ lastAt, nodes }) => [lastAt, nodes])).toEqual([
      [1000, ['a@h', 'beam@h']],
      [60_000, ['beam@h']],
    ])
  })

  it('prefers a report of a graceful shutdown over reports of a loss', () => {
    const timeline = new Timeline(5)
    timeline.note('beam@h', 1000, { kind: 'node-down', severity: 'error', peer: 'x@h', text: 'x@h is down' })
    timeline.add('a@h', 'run', eventReport(1, { severity: 'info', reason: 'connection_closed' }))
    expect(timeline.view.events).toMatchObject([{ severity: 'info', text: 'x@h left' }])
  })

  it('stays bounded if a node keeps reporting new peers', () => {
    const timeline = new Timeline(5)
    for (let i = 0; i < 5000; i++) timeline.add('a@h', 'run', eventReport(i, { peer: `n${i}@h` }))
    expect(timeline.view.events).toHaveLength(3)
    expect(timeline.view.events.every(({ peers }) => peers.length === 20)).toBe(true)
  })

  it('returns a changed event again, with the same id and a greater cursor', () => {
    const timeline = new Timeline(5)
    timeline.add('a@h', 'run', eventReport(1, { kind: 'dial-failed' }))
    const [first] = timeline.takeChanges()
    timeline.add('a@h', 'run', eventReport(1, { kind: 'dial-failed', count: 2, lastAt: 3000, revision: 9 }))
    const [again] = timeline.takeChanges()
    expect(again).toEqual({ ...first, cursor: (first?.cursor ?? 0) + 1, count: 2, lastAt: 3000 })
    expect(timeline.since(first?.cursor ?? 0)).toEqual([again])
    expect(timeline.takeChanges()).toEqual([])
  })

  it('drops the oldest events, and its cursors keep growing after a restart', () => {
    const timeline = new Timeline(5, 10)
    for (let i = 1; i <= 1000; i++) timeline.add('a@h', 'run', eventReport(i, { at: i * 60_000, peer: `n${i}@h` }))
    expect(timeline.view.events.map(({ peer }) => peer)).toEqual(Array.from({ length: 10 }, (_, i) => `n${991 + i}@h`))
    const last = timeline.view.events.at(-1)?.cursor ?? 0
    const next = new Timeline(6)
    next.add('a@h', 'run', eventReport(1))
    expect(next.view.events[0]?.cursor).toBeGreaterThan(last)
  })
})
