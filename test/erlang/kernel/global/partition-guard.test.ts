import { expect, it } from 'vitest'
import { PartitionGuard } from '../../../../src/erlang/kernel/global/partitions.ts'
import { type Atom, atom } from '../../../../src/erlang/term/index.ts'
import { FakeClock } from '../../../../src/testing/fake-clock.ts'

const [A, B, C, D] = [atom('a'), atom('b'), atom('c'), atom('d')]

/** The guard of `a`, which is connected to `b` and `c`. */
function setUp({ connectAll = true, hasPeerFeatures = true, leaving = false } = {}) {
  const [clock, events, nodes] = [new FakeClock(), [] as string[], new Set([B, C])]
  const links = new Map([B, C].map((node) => [node, { hasPeerFeatures }]))
  const known = {
    get nodes() {
      return [...nodes]
    },
    pending: new Map(),
    removing: new Set(),
    has: (node: Atom) => nodes.has(node),
    isKnownOrPending: (node: Atom) => nodes.has(node),
    remove: (node: Atom) => nodes.delete(node),
    versionOf: () => 8,
  }
  const peers = { leaving, linkTo: (node: Atom) => links.get(node), find() {} }
  const state = {
    clock,
    connectAll,
    known,
    self: A,
    core: { creation: 1, options: { setupTimeout: 1000 }, peers },
    syncers: { call() {} },
    later: (ms: number, run: () => void) => clock.after(ms, run),
    send: (to: Atom, { kind }: { kind: string }) => events.push(`${kind} to ${to.name}`),
    disconnect: ({ name }: Atom) => events.push(`disconnect ${name}`),
    log: (level: string) => events.push(level),
    logOccasionally: (level: string) => events.push(level),
  }
  const join = { nodeDown() {}, restartAllStale() {} }
  const guard = new PartitionGuard(...([state, join] as unknown as ConstructorParameters<typeof PartitionGuard>))
  const report = (from: Atom, to: Atom): void =>
    guard.lostConnection({ kind: 'lost_connection', from, creation: 1, operation: 1, to })
  return { clock, events, guard, links, nodes, report }
}

it.each(['stays', 'reconnects', 'rejoins'])(
  'a node that is asked to disconnect is cut later only if it stays: it %s',
  (how) => {
    const { clock, events, links, nodes, report } = setUp()
    report(B, C)
    expect(events.splice(0)).toEqual(['lost_connection to c', 'remove_connection to c', 'warn'])
    if (how === 'reconnects') links.set(C, { hasPeerFeatures: true })
    if (how === 'rejoins') nodes.add(C)
    clock.advance(5000)
    expect(events).toEqual(how === 'stays' ? ['disconnect c'] : [])
  },
)

it('a report about an unknown node is only passed on, and a report from this node is ignored', () => {
  const { events, report } = setUp()
  report(B, D)
  report(A, C)
  expect(events).toEqual(['lost_connection to c'])
})

it('without connectAll, lost connections are neither reported nor acted on', () => {
  const { events, guard, report } = setUp({ connectAll: false })
  report(B, C)
  guard.nodeDown(B, true)
  expect(events).toEqual([])
})

it('a disconnect that this node chose is not reported as a lost connection, and a leaving node does not warn', () => {
  const { events, guard } = setUp({ leaving: true })
  guard.disconnectAll([B])
  guard.nodeDown(B, true)
  expect(events.splice(0)).toEqual(['disconnect b'])
  guard.removeConnection({ kind: 'remove_connection', node: C })
  expect(events).toEqual(['disconnect c'])
})

it('removing a node that is not connected does not hide the loss of its next connection', () => {
  const { events, guard, links } = setUp()
  links.delete(C)
  guard.disconnectAll([C])
  guard.nodeDown(C, true)
  expect(events).toEqual(['disconnect c', 'lost_connection to b'])
})

it.each(['waits', 'goes down', 'closes'])(
  'an unreachable newcomer is retried once, and only if nothing else ends the wait: %s',
  (how) => {
    const { clock, guard, report } = setUp({ hasPeerFeatures: false })
    let retries = 0
    for (let i = 0; i < 2; i++) guard.unreachable(D, false, () => retries++)
    expect(clock.pending).toBe(1)
    if (how === 'goes down') guard.nodeDown(D, true)
    if (how === 'closes') {
      report(B, D)
      guard.close()
    }
    clock.advance(3000)
    expect([retries, clock.pending, guard.stopWaitingFor(D)]).toEqual([how === 'waits' ? 1 : 0, 0, undefined])
  },
)
