import { setImmediate as turn } from 'node:timers/promises'
import { expect, it, vi } from 'vitest'
import { type ConnectionChange, CustomConnections, NodeConnections } from '../../src/cluster/connections.ts'
import type { TopologyReports } from '../../src/cluster/topology-reports.ts'
import { atom } from '../../src/erlang/term/index.ts'
import type { NodeInternals } from '../../src/node/node-internals.ts'
import { FakeClock } from '../../src/testing/fake-clock.ts'

const [B, C, D] = ['b@host', 'c@host', 'd@host']
const { signal } = new AbortController()

function change(names: string[], gone: string[] = []): ConnectionChange {
  return { nodes: new Map(names.map((name) => [name, { name }])), changed: new Set(names), gone, immediate: false }
}

function setup(state: 'connecting' | 'waiting' | 'idle' | 'barred') {
  const [clock, wanted, ended, dialNow, stopFollowing] = [new FakeClock(), new Set<string>(), vi.fn(), vi.fn(), vi.fn()]
  const host = {
    clock,
    dialNow,
    name: { full: 'a@host' },
    follow: () => stopFollowing,
    filterLearned() {},
    retryNow() {},
    linkState: () => ({ state }),
    want: (name: string) => wanted.add(name),
    unwant: (name: string) => wanted.delete(name),
  } as unknown as NodeInternals
  const settings = { accepts: () => true, intent: vi.fn(), kind: () => 'discovered' as const }
  const connections = new NodeConnections(host, 'app', { ended } as unknown as TopologyReports, settings)
  return { clock, connections, dialNow, ended, stopFollowing, wanted }
}

it('settles when every dial has succeeded, failed or become unnecessary, and releases its nodes on close', async () => {
  const { connections, stopFollowing, wanted } = setup('connecting')
  await connections.apply(change([B, C, D]))
  const onSettled = vi.fn()
  void connections.settled(signal).then(onSettled)
  connections.up(atom(B))
  connections.failed(atom(C), new Error('refused'))
  await turn()
  expect(onSettled).not.toHaveBeenCalled()

  await connections.apply(change([B, C], [D]))
  await turn()
  expect([onSettled.mock.calls.length, [...wanted]]).toEqual([1, [B, C]])
  connections.close()
  expect([stopFollowing.mock.calls.length, [...wanted]]).toEqual([1, []])
})

it('times each dial from the last failure or disconnect, and only while the node is listed', async () => {
  const { clock, connections, ended } = setup('connecting')
  const steps = [
    () => connections.apply(change([B])),
    () => connections.apply(change([B])),
    () => connections.failed(atom(B), new Error('refused')),
    () => connections.up(atom(B)),
    () => connections.down(atom(B)),
    () => connections.up(atom(B)),
    () => connections.apply(change([], [B])),
    () => connections.down(atom(B)),
    () => connections.up(atom(B)),
  ]
  for (const step of steps) {
    await step()
    clock.advance(10)
  }
  expect(ended.mock.calls.map(([, , durationMs]) => durationMs)).toEqual([20, 10, 10])
})

it("answers each node's heartbeats once a second, and immediately after it connects or is gone", async () => {
  const { clock, connections, dialNow } = setup('waiting')
  const isAnswered = (name: string, afterMs = 0): boolean => {
    clock.advance(afterMs)
    dialNow.mockClear()
    connections.answerHeartbeat(name)
    return dialNow.mock.calls.length > 0
  }
  expect([isAnswered(B), isAnswered(B, 999), isAnswered(C), isAnswered(B, 1)]).toEqual([true, false, true, true])
  connections.up(atom(B))
  expect([isAnswered(B), isAnswered(C)]).toEqual([true, false])
  await connections.apply(change([], [C]))
  expect([isAnswered(B), isAnswered(C)]).toEqual([false, true])
})

it('custom connections forget the error and the queued dial of a node that is gone', async () => {
  const clock = new FakeClock()
  const dialed: string[] = []
  const connect = ({ name }: { name: string }) => new Promise<void>(() => dialed.push(name))
  const reports = { ended() {} } as unknown as TopologyReports
  const functions = { connect, disconnect: undefined, list: () => [] }
  const connections = new CustomConnections(functions, clock, () => 1000, reports)
  const names = Array.from({ length: 32 }, (_, i) => `n${i}@host`)
  await connections.apply(change([...names, B, C]), signal)
  await connections.apply(change([], [B]), signal)
  clock.advance(1000)
  await turn()
  expect(dialed).toEqual([...names, C])

  await connections.apply(change([], names.slice(1)), signal)
  expect(await connections.states(names, signal)).toMatchObject({ failed: [{ node: names[0] }] })
  connections.close()
  await turn()
  expect(clock.pending).toBe(0)
})

it.each(['idle', 'barred'] as const)(
  'a node that is %s is not connecting, and its heartbeats start no dial',
  async (state) => {
    const { connections, dialNow, ended } = setup(state)
    connections.answerHeartbeat(B)
    connections.failed(atom(B), new Error('refused'))
    expect([(await connections.states([B])).connecting, dialNow.mock.calls, ended.mock.calls]).toEqual([[], [], []])
  },
)

it('custom connections disconnect only members, count queued dials, and report nothing after they close', async () => {
  const [ended, disconnect, connect] = [vi.fn(), vi.fn(), vi.fn(() => new Promise<void>(() => {}))]
  const functions = { connect, disconnect, list: () => [C] }
  const connections = new CustomConnections(functions, new FakeClock(), () => 1000, {
    ended,
  } as unknown as TopologyReports)
  expect([await connections.cut(B, signal), await connections.cut(C, signal)]).toEqual(['absent', 'cut'])
  expect(disconnect).toHaveBeenCalledOnce()

  const names = Array.from({ length: 33 }, (_, i) => `n${i}@host`)
  await connections.apply(change(names), signal)
  expect((await connections.states([...names, B], signal)).connecting).toEqual(names)
  connections.close()
  await turn()
  expect([connect.mock.calls.length, ended.mock.calls]).toEqual([32, []])
})
