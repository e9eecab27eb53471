import { expect, it } from 'vitest'
import { deferred } from '../../../src/base/wait.ts'
import { atom, type Term, tuple } from '../../../src/erlang/term/index.ts'
import { KnownNode } from '../../../src/observe/model/known-node.ts'
import { NodePoller } from '../../../src/observe/model/node-poller.ts'
import { REPORTER } from '../../../src/observe/report/report-service.ts'
import { makeReport } from '../fake-report.ts'
import { openScene } from '../fake-time-scene.ts'

const reportOf = (name: string): Term => tuple(atom('ok'), JSON.stringify(makeReport(name, [])))
const refusal = (reason: string): Term => tuple(atom('error'), atom(reason))

/** Polls a peer whose report service is a script. */
async function setUp(onReport = (): void => {}) {
  const scene = await openScene({ observable: false })
  const { a, b } = scene
  const peer = { requests: [] as string[], response: reportOf(b.name) as Term | Promise<Term> }
  const handleCall = (request: Term): Term | Promise<Term> => {
    peer.requests.push((request as string[])[2] as string)
    return peer.response
  }
  await b.start({ handleCall }, { name: REPORTER })

  const poller = new NodePoller(a, () => 0, { isRedacted: false, onReport, onPeerChange() {} })
  const known = new KnownNode(b.name, false, 0)
  known.setState('connected', 0)
  const poll = () => poller.poll(known, { parts: [], watched: false, beamInterval: 5000 })
  return { ...scene, known, peer, poll, poller }
}

it('has one request to a node in flight at a time, and none to a node that is down', async () => {
  const { known, peer, poll } = await setUp()
  await Promise.all([poll(), poll()])
  await poll()
  known.setState('down', 0)
  await poll()
  expect([peer.requests.length, known.answer.state]).toEqual([2, 'answers'])
})

it('asks for all parts of the first report after each connect', async () => {
  const { known, peer, poll } = await setUp()
  await poll()
  await poll()
  known.disconnected()
  await poll()
  expect(peer.requests.map((request) => request.includes('"stores"'))).toEqual([true, false, true])
})

it.for(['the node has disconnected', 'the poller has closed'])('ignores a response after %s', async (event) => {
  const { b, known, peer, poll, poller } = await setUp()
  const reply = deferred<Term>()
  peer.response = reply.promise
  const polled = poll()
  if (event === 'the poller has closed') poller.close()
  else known.setState('down', 0)
  reply.resolve(reportOf(b.name))
  await polled
  expect(known.answer.state).toBe('waiting')
})

it.for([
  ['refused', refusal('version'), 1],
  ['invalid', reportOf('other@h'), 1],
  ['late', refusal('busy'), 2],
] as const)('backs off only from a node that rejects or garbles its requests: %s', async ([state, response, count]) => {
  const { elapse, known, peer, poll } = await setUp()
  peer.response = response
  await poll()
  await elapse(26)
  await poll()
  expect([known.answer.state, peer.requests.length]).toEqual([state, count])
  await elapse(4)
  await poll()
  expect(peer.requests).toHaveLength(count + 1)
})

it('opens no connection, and waits for a node whose connection is gone', async () => {
  const { a, b, elapseUntil, known, peer, poll } = await setUp()
  await poll()
  await elapseUntil(a.disconnect(b.name))
  await poll()
  expect([known.answer, peer.requests.length]).toMatchObject([{ state: 'waiting', reason: 'it is not connected' }, 1])
})

it('logs an unexpected error instead of rejecting', async () => {
  const { b, errors, known, poll } = await setUp(() => {
    throw new Error('bug')
  })
  await poll()
  expect([known.answer.state, errors]).toEqual(['invalid', [`could not read the report of ${b.name}`]])
})

it('asks a node for a report again after a reconnect, even if a BEAM node had its name', async () => {
  const { known, poll } = await setUp()
  known.responded({ facts: { runtime: 'erlang' }, links: [], processes: undefined }, 0)
  known.disconnected()
  await poll()
  expect(known.isTsunagi).toBe(true)
})
