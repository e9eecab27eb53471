import { expect, it, vi } from 'vitest'
import { NODE_INTERNALS } from '../../../src/base/node-argument.ts'
import { deferred } from '../../../src/base/wait.ts'
import { atom, type Term, tuple } from '../../../src/erlang/term/index.ts'
import { KnownNode } from '../../../src/observe/model/known-node.ts'
import { NodePoller } from '../../../src/observe/model/node-poller.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { makeReport } from '../fake-report.ts'

const reportOf = (name: string): Term => tuple(atom('ok'), JSON.stringify(makeReport(name, [])))
const refusal = (reason: string): Term => tuple(atom('error'), atom(reason))

function setUp() {
  const clock = new FakeClock()
  const call = vi.fn(async (_to: unknown, _request: Term) => reportOf('b@h'))
  const internals = { clock, isConnected: vi.fn(() => true), logger: { error: vi.fn() } }
  const onReport = vi.fn()
  const poller = new NodePoller({ call, [NODE_INTERNALS]: internals } as never, () => 0, {
    filter: (report) => report,
    onReport,
    onPeerChange() {},
  })
  const known = new KnownNode('b@h', false, 0)
  known.setState('connected', 0)
  const poll = () => poller.poll(known, { parts: [], watched: false, beamInterval: 5000 })
  return { call, clock, known, onReport, poll, poller, internals }
}

it('has one request to a node in flight at a time, and none to a node that is down', async () => {
  const { call, known, onReport, poll } = setUp()
  await Promise.all([poll(), poll()])
  await poll()
  known.setState('down', 0)
  await poll()
  expect([call.mock.calls.length, onReport.mock.calls.length]).toEqual([2, 2])
})

it('asks for all parts of the first report after each connect', async () => {
  const { call, known, poll } = setUp()
  await poll()
  await poll()
  known.disconnected()
  await poll()
  const asksForStores = call.mock.calls.map(([, request]) => (request as string[])[2]?.includes('"stores"'))
  expect(asksForStores).toEqual([true, false, true])
})

it.for([
  ['the node has disconnected', reportOf('b@h'), false],
  ['the poller has closed', reportOf('b@h'), true],
  ['the poller has closed, even if it is an error', refusal('version'), true],
] as const)('ignores a response that arrives after %s', async ([, response, closes]) => {
  const { call, known, onReport, poll, poller } = setUp()
  const reply = deferred<Term>()
  call.mockReturnValue(reply.promise)
  const polled = poll()
  if (closes) poller.close()
  else known.setState('down', 0)
  reply.resolve(response)
  await polled
  expect([known.answer.state, onReport.mock.calls]).toEqual(['waiting', []])
})

it.for([
  ['refused', refusal('version'), 1],
  ['invalid', reportOf('other@h'), 1],
  ['late', refusal('busy'), 2],
] as const)('backs off only from a node that rejects or garbles its requests: %s', async ([state, response, calls]) => {
  const { call, clock, known, poll } = setUp()
  call.mockResolvedValue(response)
  await poll()
  clock.advance(26_000)
  await poll()
  expect([known.answer.state, call.mock.calls.length]).toEqual([state, calls])
  clock.advance(4000)
  await poll()
  expect(call).toHaveBeenCalledTimes(calls + 1)
})

it('opens no connection, and waits for a node whose connection is gone', async () => {
  const { call, known, poll, internals } = setUp()
  await poll()
  internals.isConnected.mockReturnValue(false)
  await poll()
  expect([known.answer.state, call.mock.calls.length]).toEqual(['waiting', 1])
})

it('logs an unexpected error instead of rejecting', async () => {
  const { known, onReport, poll, internals } = setUp()
  onReport.mockImplementation(() => {
    throw new Error('bug')
  })
  await poll()
  expect([known.answer.state, internals.logger.error.mock.calls.length]).toEqual(['invalid', 1])
})

it('asks a node for a report again after a reconnect, even if a BEAM node had its name', async () => {
  const { known, poll } = setUp()
  known.responded({ facts: { runtime: 'erlang' }, links: [] } as never, 0)
  known.disconnected()
  await poll()
  expect(known.isTsunagi).toBe(true)
})
