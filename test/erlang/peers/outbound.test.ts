import { expect, it } from 'vitest'
import type { Link } from '../../../src/erlang/link/link.ts'
import type { QueuedSignal } from '../../../src/erlang/peers/connector.ts'
import { Outbound } from '../../../src/erlang/peers/outbound.ts'
import type { Peers } from '../../../src/erlang/peers/peers.ts'
import { type Atom, atom, Pid, Reference, type Term } from '../../../src/erlang/term/index.ts'

const [A, B] = [atom('a@host'), atom('b@host')]
const SELF = new Pid(A, 1, 0, 1)
const REF = new Reference(A, [1, 2, 3], 1)
const [CURRENT, STALE] = [new Pid(B, 1, 0, 7), new Pid(B, 1, 0, 6)]

/** An object whose methods record their names and arguments. */
const recorder = (calls: unknown[][]): object =>
  new Proxy(
    {},
    {
      get:
        (_, name) =>
        (...args: unknown[]) =>
          calls.push([name, ...args]) > 0,
    },
  )

function setUp({ isConnected = true, peerCreation = 7, hasCalls = true } = {}) {
  const [sent, received]: [unknown[][], unknown[][]] = [[], []]
  const held: { signal: QueuedSignal; how: string }[] = []
  const connector = { isQueueFull: false, ours: true }
  const link = { peer: B, peerCreation, send: recorder(sent), supports: () => hasCalls, supportsBareCalls: hasCalls }
  const peers = {
    linkTo: () => (isConnected ? link : undefined),
    find: () => connector,
    hold: (_: Atom, signal: QueuedSignal, isVital: boolean) =>
      held.push({ signal, how: isVital ? 'vital' : 'limited' }),
    holdIfDialing: (_: Atom, signal: QueuedSignal) => held.push({ signal, how: 'without dial' }),
    snapshot(term: Term) {
      const copy = structuredClone(term)
      return { size: 1, read: () => copy }
    },
    processes: { signalsFrom: () => recorder(received) },
  }
  const connect = (): void => {
    for (const { signal } of held) signal(link as unknown as Link)
  }
  return { router: new Outbound(A, 1, peers as unknown as Peers), connect, connector, held, received, sent }
}

const SIGNALS = ['link', 'exit2', 'monitor', 'unlink', 'unlinkAck', 'exit', 'demonitor', 'monitorExit']

function sendSignals(router: Outbound, to: Pid): void {
  router.link(SELF, to)
  router.exit2(SELF, to, 'boom')
  router.monitor(SELF, to.nodeAtom, to, REF)
  router.unlink(1, SELF, to)
  router.unlinkAck(1, SELF, to)
  router.exit(SELF, to, 'boom')
  router.demonitor(SELF, to.nodeAtom, to, REF)
  router.monitorExit(SELF, to, REF, 'boom')
}

it.each([true, false])(
  'a pid from before a restart gets no signal, and its links and monitors fire (connected: %s)',
  (isConnected) => {
    const { router, connect, received, sent } = setUp({ isConnected })
    sendSignals(router, STALE)
    connect()
    expect([router.call(SELF, B, STALE, REF, 1), router.bareCall(SELF, B, STALE, REF, 1), sent]).toEqual([
      false,
      false,
      [],
    ])
    expect(received).toEqual([
      ['exit', STALE, SELF, atom('noconnection')],
      ['monitorExit', STALE, SELF, REF, atom('noconnection')],
    ])
  },
)

it.each([7, 0])('a peer whose creation is %i gets every signal to a pid with creation 7', (peerCreation) => {
  const { router, received, sent } = setUp({ peerCreation })
  sendSignals(router, CURRENT)
  router.monitor(SELF, B, atom('name'), REF)
  expect([sent.map(([name]) => name), received]).toEqual([[...SIGNALS, 'monitor'], []])
})

it('only signals that start something dial a node, and they bypass the queue limit', () => {
  const { router, connect, held, sent } = setUp({ isConnected: false })
  sendSignals(router, CURRENT)
  expect(held.map(({ how }) => how)).toEqual(SIGNALS.map((_, i) => (i < 3 ? 'vital' : 'without dial')))
  connect()
  expect(sent.map(([name]) => name)).toEqual(SIGNALS)
})

it('a node never dials itself', () => {
  const { router, held } = setUp({ isConnected: false })
  router.link(SELF, SELF)
  router.sendToPid(SELF, SELF, 'hello')
  expect(held).toEqual([])
})

it('queued messages and exit reasons are sent as they were, and a full queue signals backpressure', () => {
  const { router, connect, connector, held, sent } = setUp({ isConnected: false })
  const value = ['before']
  expect(router.sendToPid(SELF, CURRENT, value)).toBe(true)
  connector.isQueueFull = true
  expect(router.sendToName(SELF, B, atom('name'), value)).toBe(false)
  router.exit2(SELF, CURRENT, value)
  value[0] = 'after'
  connect()
  expect(sent.map((call) => call[3])).toEqual([['before'], ['before'], ['before']])
  expect(held.map(({ how }) => how)).toEqual(['limited', 'limited', 'vital'])
})

it('the short forms of calls and replies are used only if the peer supports them', () => {
  const { router, sent } = setUp({ hasCalls: false })
  expect(router.call(SELF, B, CURRENT, REF, 1)).toBe(false)
  expect(router.bareCall(SELF, B, CURRENT, REF, 1)).toBe(false)
  expect([router.bareReply(SELF, REF, 1, CURRENT), sent]).toEqual([undefined, []])
})
