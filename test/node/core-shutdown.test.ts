import { expect, it, onTestFinished, vi } from 'vitest'
import { createShutdown } from '../../src/node/core-shutdown.ts'
import { Shutdown, type ShutdownParticipant } from '../../src/node/shutdown.ts'
import { FakeClock } from '../../src/testing/fake-clock.ts'
import { LogBook } from '../erlang/process/network.ts'

const KINDS = ['call', 'output', 'transfer', 'accepted-call', 'earlier-call'] as const
const LOCAL = { caller: 'a@host', delaysLeave: true, scopeState: 'running' }

function setUp() {
  const add = vi.spyOn(Shutdown.prototype, 'add')
  onTestFinished(() => add.mockRestore())
  const [clock, logger, suspects, running] = [new FakeClock(), new LogBook(), new Set<string>(), [] as object[]]
  const stats = { queuedBytes: 0 }
  const core = {
    busy: false,
    self: { name: 'a@host' },
    options: { clock, logger },
    peers: { links: ['b@host', 'c@host'].map((name) => ({ peer: { name }, stats })) },
    health: { probe() {}, isSuspect: (peer: string) => suspects.has(peer) },
  }
  const served = { list: () => [...running], some: (test: (call: object) => boolean) => running.some(test) }
  const calls = { hasCalls: false, hasTransfers: false, served, moveQueued() {} }
  createShutdown(...([core, {}, calls] as unknown as Parameters<typeof createShutdown>))

  const participants: ShutdownParticipant[] = add.mock.calls.map(([participant]) => participant)
  const work = (): string[] => KINDS.filter((kind) => participants.some((participant) => participant.has(kind)))
  const advance = (ms = 0): void => {
    clock.advance(ms)
    for (const participant of participants) participant.advance?.('withdraw')
  }
  return { advance, calls, core, logger, running, stats, suspects, work }
}

it.each<[string, (node: ReturnType<typeof setUp>) => unknown, string[]]>([
  ['nothing', () => {}, []],
  ['a busy server', ({ core }) => (core.busy = true), ['call', 'accepted-call']],
  ['a pending call', ({ calls }) => (calls.hasCalls = true), ['call']],
  ['a transfer', ({ calls }) => (calls.hasTransfers = true), ['transfer']],
  ['unsent bytes', ({ stats }) => (stats.queuedBytes = 1), ['output']],
  ['a running call', ({ running }) => running.push(LOCAL), ['accepted-call', 'earlier-call']],
  ['a stream', ({ running }) => running.push({ ...LOCAL, scopeState: 'streaming' }), ['accepted-call']],
  ['a call that does not delay it', ({ running }) => running.push({ ...LOCAL, delaysLeave: false }), []],
])('a shutdown that starts with %s waits for the matching kinds of work', (_, prepare, expected) => {
  const node = setUp()
  prepare(node)
  node.advance()
  expect(node.work()).toEqual(expected)
})

it('of the calls that start during a shutdown, only those from other nodes count as accepted', () => {
  const { advance, running, work } = setUp()
  running.push({ ...LOCAL })
  advance()
  running[0] = LOCAL
  advance()
  expect(work()).toEqual([])
  running.push({ ...LOCAL, caller: 'b@host' })
  expect(work()).toEqual(['accepted-call'])
})

it('a shutdown that keeps waiting names each silent peer once', () => {
  const { advance, logger, suspects } = setUp()
  suspects.add('c@host')
  for (const ms of [0, 1499]) advance(ms)
  expect(logger.messages('warn')).toEqual([])
  for (const ms of [1, 1500]) advance(ms)
  expect(logger.messages('warn')).toEqual([expect.stringContaining('c@host does not respond')])
})
