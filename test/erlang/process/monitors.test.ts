/** @module-tag slow */
import { beforeEach, describe, expect, it } from 'vitest'
import type { Process } from '../../../src/erlang/process/process.ts'
import { atom } from '../../../src/erlang/term/atom.ts'
import { Pid, Reference } from '../../../src/erlang/term/identifiers.ts'
import { type Term, tuple } from '../../../src/erlang/term/term.ts'
import { FakeNetwork, type FakeNode } from './network.ts'
import { settled, within } from './observe.ts'

const BOOM = atom('boom')
const NOPROC = atom('noproc')
const NOCONNECTION = atom('noconnection')

let network: FakeNetwork
let a: FakeNode
let b: FakeNode
let self: Process

beforeEach(async () => {
  network = new FakeNetwork()
  a = network.node('a@host')
  b = network.node('b@host')
  self = await within(a.system)
})

function down(ref: Reference, object: Term, reason: Term): Term {
  return tuple(atom('DOWN'), ref, atom('process'), object, reason)
}

describe.each(['local', 'remote'])('a monitor on a %s process', (where) => {
  let node: FakeNode
  let other: Process

  beforeEach(async () => {
    node = where === 'local' ? a : b
    other = await within(node.system, { name: 'other' })
  })

  it('fires once, with the pid and the reason', async () => {
    const ref = self.monitor(other.pid)
    await settled()
    node.system.exit(other.pid, BOOM)
    expect(await self.receive()).toEqual(down(ref, other.pid, BOOM))
    await settled()
    expect(self.mailboxLength).toBe(0)
    expect([a.system.counts.references, b.system.counts.references]).toEqual([0, 0])
  })

  it('fires with the name and node if it was set by name', async () => {
    const ref = self.monitor({ name: 'other', node: node.name.name })
    await settled()
    node.system.exit(other.pid, BOOM)
    expect(await self.receive()).toEqual(down(ref, tuple(atom('other'), node.name), BOOM))
  })

  it('follows the process even if its name moves to another process', async () => {
    const ref = self.monitor({ name: 'other', node: node.name })
    await settled()
    node.system.unregister('other')
    const heir = await within(node.system, { name: 'other' })
    node.system.exit(heir.pid, BOOM)
    await settled()
    expect(self.mailboxLength).toBe(0)
    node.system.exit(other.pid, atom('late'))
    expect(await self.receive()).toEqual(down(ref, tuple(atom('other'), node.name), atom('late')))
  })

  it('fires once for each time it was set', async () => {
    const refs = [self.monitor(other.pid), self.monitor(other.pid)]
    await settled()
    node.system.exit(other.pid, BOOM)
    expect(await self.receive()).toEqual(down(refs[0] as Reference, other.pid, BOOM))
    expect(await self.receive()).toEqual(down(refs[1] as Reference, other.pid, BOOM))
  })

  it('does not fire after demonitor', async () => {
    const ref = self.monitor(other.pid)
    await settled()
    self.demonitor(ref)
    await settled()
    node.system.exit(other.pid, BOOM)
    await settled()
    expect(self.mailboxLength).toBe(0)
    expect(a.system.counts.references).toBe(0)
  })

  it('can flush a DOWN message that has already arrived', async () => {
    const [kept, flushed] = [self.monitor(other.pid), self.monitor(other.pid)]
    await settled()
    node.system.exit(other.pid, BOOM)
    await settled()
    self.demonitor(flushed, { flush: true })
    self.demonitor(kept)
    expect(self.mailboxLength).toBe(1)
    expect(await self.receive()).toEqual(down(kept, other.pid, BOOM))
  })

  it('is removed when its owner exits', async () => {
    self.monitor(other.pid)
    await settled()
    a.system.exit(self.pid, BOOM)
    await settled()
    expect(a.system.counts.references).toBe(0)
    if (where === 'remote') expect(a.sent.at(-1)).toBe('demonitor')
    node.system.exit(other.pid, BOOM)
    await settled()
    expect(node.sent).toEqual([])
  })

  it('fires with noproc if the process does not exist', async () => {
    node.system.exit(other.pid, BOOM)
    const byPid = self.monitor(other.pid)
    const byName = self.monitor({ name: 'nobody', node: node.name })
    expect(await self.receive()).toEqual(down(byPid, other.pid, NOPROC))
    expect(await self.receive()).toEqual(down(byName, tuple(atom('nobody'), node.name), NOPROC))
    await settled()
    expect(a.system.counts.references).toBe(0)
  })
})

describe('a monitor', () => {
  it('fires with noconnection only when the connection to its own node is lost', async () => {
    const c = network.node('c@host')
    const [other, third] = [await within(b.system), await within(c.system)]
    const ref = self.monitor(other.pid)
    self.monitor(third.pid)
    await settled()
    network.cut(a, b)
    expect(await self.receive()).toEqual(down(ref, other.pid, NOCONNECTION))
    expect(self.mailboxLength).toBe(0)
    expect(a.system.counts).toMatchObject({ references: 1, peers: 1 })
  })

  it('on a node that cannot be reached fires with noconnection', async () => {
    const ref = self.monitor({ name: 'x', node: 'nowhere@host' })
    expect(await self.receive()).toEqual(down(ref, tuple(atom('x'), atom('nowhere@host')), NOCONNECTION))
    expect(a.system.counts).toMatchObject({ references: 0, peers: 0 })
  })

  it('on its own process never fires', () => {
    self.monitor(self.pid)
    a.system.exit(self.pid, BOOM)
    expect(a.system.counts.references).toBe(0)
    expect(a.sent).toEqual([])
  })

  it('held by a lost peer is removed', async () => {
    const other = await within(b.system)
    other.monitor(self.pid)
    other.monitor({ name: 'nobody', node: a.name })
    await settled()
    network.cut(a, b)
    network.heal(a, b)
    a.sent.length = 0
    a.system.exit(self.pid, BOOM)
    await settled()
    expect(a.sent).toEqual([])
    expect(a.system.counts.peers).toBe(0)
  })

  it('fires only for a signal from the monitored peer', async () => {
    const other = await within(b.system)
    const ref = self.monitor(other.pid)
    const liar = atom('c@host')
    a.system.signalsFrom(liar).monitor(new Pid(liar, 1, 0, 1), self.pid, new Reference(liar, [1, 2, 3], 1))
    a.system.signalsFrom(liar).monitorExit(atom('x'), self.pid, ref, BOOM)
    a.system.signalsFrom(b.name).monitorExit(other.pid, self.pid, new Reference('a@host', [1, 2, 3], 7), BOOM)
    expect(self.mailboxLength).toBe(0)
  })

  it('is answered for a pid from an earlier incarnation or from another node', async () => {
    const from = new Pid(b.name, 1, 0, 7)
    network.hold(a, b)
    const { id, serial } = self.pid
    a.system.signalsFrom(b.name).monitor(from, new Pid(a.name, id, serial, 6), new Reference(b.name, [1, 1, 1], 7))
    a.system.signalsFrom(b.name).monitor(from, new Pid('c@host', id, serial, 7), new Reference(b.name, [2, 1, 1], 7))
    expect(a.sent).toEqual(['monitorExit', 'monitorExit'])
  })

  it('can only be removed by the process that set it', async () => {
    const ref = new Reference(b.name, [1, 1, 1], 7)
    const from = new Pid(b.name, 1, 0, 7)
    network.hold(a, b)
    a.system.signalsFrom(b.name).monitor(from, self.pid, ref)
    a.system.signalsFrom(b.name).demonitor(new Pid(b.name, 2, 0, 7), self.pid, ref)
    a.system.signalsFrom(b.name).demonitor(from, self.pid, new Reference(b.name, [9, 9, 9], 7))
    a.system.exit(self.pid, BOOM)
    expect(a.sent).toEqual(['monitorExit'])
  })
})

it('100,000 monitors held by a peer are removed with its connection, without leaks', async () => {
  const other = await within(b.system)
  for (let i = 0; i < 100_000; i++) self.monitor(other.pid)
  await settled()
  network.cut(a, b)
  expect(self.mailboxLength).toBe(100_000)
  expect([a.system.counts, b.system.counts]).toMatchObject([
    { references: 0, peers: 0 },
    { references: 0, peers: 0 },
  ])
})

describe('demonitor', () => {
  it('has no effect on the monitor of another process', async () => {
    const [stranger, target] = [await within(a.system), await within(a.system)]
    const ref = self.monitor(target.pid)
    stranger.demonitor(ref)
    a.system.exit(target.pid, BOOM)
    expect(self.mailboxLength).toBe(1)
    expect(await self.receive()).toEqual(down(ref, target.pid, BOOM))
  })

  it('flushes only the DOWN message of its monitor', async () => {
    const target = await within(a.system)
    const [other, ref] = [self.monitor(target.pid), self.monitor(target.pid)]
    const lookalikes = [[atom('DOWN'), ref, 1, 2, 3], tuple(atom('DOWN'), ref), tuple(atom('UP'), ref, 1, 2, 3)]
    for (const message of lookalikes) self.send(self.pid, message)
    a.system.exit(target.pid, BOOM)
    self.demonitor(ref, { flush: true })

    for (const kept of [...lookalikes, down(other, target.pid, BOOM)]) expect(await self.receive()).toEqual(kept)
    expect(self.mailboxLength).toBe(0)
  })
})

it('a monitor that has fired is released on both nodes, and does not fire again when the connection is lost', async () => {
  const other = await within(b.system)
  self.monitor(other.pid)
  await settled()
  b.system.exit(other.pid, BOOM)
  await settled()
  expect(b.system.signalsFrom(a.name).ties).toBe(0)
  network.cut(a, b)
  expect(self.mailboxLength).toBe(1)
})

it('a monitor that a peer sends twice is answered once', () => {
  const [from, ref] = [new Pid(b.name, 1, 0, 7), new Reference(b.name, [1, 1, 1], 7)]
  for (let i = 0; i < 2; i++) a.system.signalsFrom(b.name).monitor(from, self.pid, ref)
  a.system.exit(self.pid, BOOM)
  expect(a.sent).toEqual(['monitorExit'])
})

it('the monitor of an answered request is not answered when the server exits', () => {
  const [from, ref] = [new Pid(b.name, 1, 0, 7), new Reference(b.name, [1, 1, 1], 7)]
  a.system.signalsFrom(b.name).monitor(from, self.pid, ref, true)
  self.send(ref, tuple(ref, 'reply'))
  a.system.exit(self.pid, BOOM)
  expect(a.sent).toEqual(['aliasSend'])
})

describe('a discarded message', () => {
  const ref = new Reference('b@host', [1, 1, 1], 7)
  const caller = new Pid('b@host', 1, 0, 7)
  const discard = (node: string, label: string): void =>
    a.system.signalsFrom(atom(node)).refused([atom(label), tuple(caller, ref)], new Error('too large'))

  beforeEach(() => a.system.signalsFrom(b.name).monitor(caller, self.pid, ref))

  it('fails its call once', () => {
    for (let i = 0; i < 2; i++) discard('b@host', '$gen_call')
    expect(a.sent).toEqual(['monitorExit'])
    a.system.exit(self.pid, BOOM)
    expect(a.sent).toEqual(['monitorExit'])
  })

  it('fails nothing if it is not a call, or names a caller on another node', () => {
    discard('b@host', 'hello')
    discard('c@host', '$gen_call')
    expect(a.sent).toEqual([])
  })
})
