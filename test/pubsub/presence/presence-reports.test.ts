import { EventEmitter } from 'node:events'
import { describe, expect, it, vi } from 'vitest'
import { NODE_INTERNALS } from '../../../src/base/node-argument.ts'
import type { Diff, Entry } from '../../../src/pubsub/presence/entry.ts'
import type { ResolvedPresenceOptions } from '../../../src/pubsub/presence/presence-options.ts'
import { type PresenceEvents, PresenceReports } from '../../../src/pubsub/presence/presence-reports.ts'
import type { Views } from '../../../src/pubsub/presence/present.ts'
import { type PresenceHost, shardNumber } from '../../../src/pubsub/presence/tracker.ts'

const joinOf = (key: string) => ({ joins: [{ topic: 'room', key, replica: '1 b' }], leaves: [] }) as unknown as Diff

function presenceReports(chosen: Partial<ResolvedPresenceOptions> = {}) {
  const emitter = new EventEmitter<PresenceEvents>()
  const warn = vi.fn()
  const host = { node: { [NODE_INTERNALS]: { logger: { warn }, limits: { mailboxBytes: 1_000_000 } } } }
  const options = { name: 'main', poolSize: 1, broadcastDiffs: false, ...chosen } as ResolvedPresenceOptions
  const views = { present: (entry: Entry) => entry, diff: (diff: Diff) => diff } as unknown as Views
  const reports = new PresenceReports(emitter, options, host as unknown as PresenceHost, views)
  const shard = reports.ofShard(0)
  return { emitter, join: (key: string) => shard.changed(joinOf(key)), reports, shard, warn }
}

describe('a change', () => {
  it('that a listener makes is emitted once, after all events of the current change', () => {
    const { emitter, join } = presenceReports()
    const events: string[] = []
    emitter.once('join', () => join('b'))
    emitter.on('join', ({ key }) => events.push(`join ${key}`))
    emitter.on('diff', ({ joins }) => events.push(`diff ${joins[0]?.key}`))
    join('a')
    join('c')
    expect(events).toEqual(['join a', 'diff a', 'join b', 'diff b', 'join c', 'diff c'])
  })

  it('is emitted after its operation, even if that throws, and does not hold back later changes', () => {
    const { emitter, join, reports } = presenceReports()
    const events: unknown[] = []
    emitter.on('join', ({ key }) => events.push(key))
    const failHalfway = (): void => {
      join('a')
      events.push('operation')
      throw new Error('failed')
    }
    expect(() => reports.change(failHalfway)).toThrow('failed')
    expect(events).toEqual(['operation', 'a'])
    join('b')
    expect(events).toEqual(['operation', 'a', 'b'])
  })

  it('is not emitted once the presence has closed', () => {
    const { emitter, join, reports } = presenceReports()
    const onJoin = vi.fn()
    emitter.on('join', onJoin)
    reports.closed()
    join('a')
    expect(onJoin).not.toHaveBeenCalled()
  })
})

it('feeds a watch after another watch of its topic has closed, until the presence closes', async () => {
  const { join, reports } = presenceReports()
  const [first, second] = [reports.watch('room', [], {}), reports.watch('room', [], {})]
  first.close()
  join('a')
  reports.closed()

  const keys: unknown[] = []
  for await (const { joins } of second) keys.push(joins[0]?.key)
  expect(keys).toEqual(['a'])
})

it('warns once per node about failed sends, but emits each failure', () => {
  const { emitter, shard, warn } = presenceReports()
  const onFailed = vi.fn()
  emitter.on('send-failed', onFailed)
  for (const node of ['b', 'b', 'c']) shard.failed(new Error('too large'), node)
  expect([warn.mock.calls.length, onFailed.mock.calls.length]).toEqual([2, 3])
})

it('reports the state of a node for the first shard only, and its synchronization for every shard', () => {
  const { emitter, reports } = presenceReports({ poolSize: 2 })
  const events: string[] = []
  for (const name of ['nodeup', 'nodedown', 'nodegone', 'synced'] as const) emitter.on(name, () => events.push(name))
  for (const what of ['up', 'synced', 'down', 'permdown'] as const) {
    for (const shard of [0, 1]) reports.ofShard(shard).replica(what, 'b')
  }
  expect(events).toEqual(['nodeup', 'synced', 'synced', 'nodedown', 'nodegone'])
})

it('hides entries from the wrong shard, and reports the mismatch once until their node is gone', () => {
  const { emitter, reports, shard, warn } = presenceReports({ poolSize: 2 })
  const events: string[] = []
  for (const name of ['join', 'mismatch', 'nodegone'] as const) emitter.on(name, () => events.push(name))
  for (const what of ['down', 'permdown', 'up'] as const) {
    reports.ofShard(1 - shardNumber('room', 2)).changed(joinOf('a'))
    shard.replica(what, 'b')
  }
  expect([events, warn.mock.calls.length]).toEqual([['mismatch', 'nodegone', 'mismatch'], 2])
})

it('counts and emits each refused message, but warns once per node', () => {
  const { emitter, reports, shard, warn } = presenceReports()
  const onRefused = vi.fn()
  emitter.on('refused', onRefused)
  for (const node of ['b', 'b', 'c']) shard.refused('flood', node)
  expect([reports.refused, onRefused.mock.calls.length, warn.mock.calls.length]).toEqual([{ flood: 3 }, 3, 2])
})

it('emits the leave of an update before its join', () => {
  const { emitter, reports, shard } = presenceReports()
  const events: string[] = []
  for (const name of ['join', 'leave', 'closed'] as const) emitter.on(name, () => events.push(name))
  shard.changed({ joins: joinOf('a').joins, leaves: joinOf('a').joins })
  reports.closed()
  expect(events).toEqual(['leave', 'join', 'closed'])
})
