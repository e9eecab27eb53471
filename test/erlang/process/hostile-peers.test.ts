/** @module-tag slow */
import { beforeEach, describe, expect, it } from 'vitest'
import { atom } from '../../../src/erlang/term/atom.ts'
import { Pid, Reference } from '../../../src/erlang/term/identifiers.ts'
import { ImproperList, tuple } from '../../../src/erlang/term/term.ts'
import { FakeNetwork, type FakeNode } from './network.ts'
import { settled, within } from './observe.ts'

const BOOM = atom('boom')
const GEN_CALL = atom('$gen_call')

let a: FakeNode

beforeEach(() => {
  a = new FakeNetwork().node('a@host')
})

describe('short-lived peers', () => {
  it(
    'leak nothing, even 10,000 of them, regardless of the signals they send',
    { tags: ['long'] },
    async () => {
      const server = await a.system.start({ handleCall: () => 1 }, { name: 'server' })
      const self = await within(a.system, { trapExit: true })
      const before = a.system.counts
      for (let i = 0; i < 10_000; i++) {
        const peer = atom(`peer${i}@host`)
        const theirs = new Pid(peer, 1, 0, 7)
        const refs = Array.from({ length: 4 }, (_, n) => new Reference(peer, [n, i, 3], 7))
        const [first, second, third, fourth] = refs as [Reference, Reference, Reference, Reference]
        const inbound = a.system.signalsFrom(peer)
        // Signals from the peer. Some are for processes that never existed, or reuse a reference.
        inbound.monitor(theirs, server.pid, first)
        inbound.monitor(theirs, server.pid, first)
        inbound.monitor(theirs, atom('server'), second)
        inbound.monitor(theirs, new Pid(a.name, 9, 9, 7), third)
        inbound.monitor(theirs, atom('nobody'), fourth)
        inbound.link(theirs, self.pid)
        inbound.link(theirs, new Pid(a.name, 9, 9, 7))
        inbound.unlinkAck(5, theirs, self.pid)
        inbound
          .receiverByPid(server.pid.id, server.pid.serial, 7)
          ?.deliver(tuple(GEN_CALL, tuple(theirs, first), 1), 10)
        inbound.receiverByAlias(third)?.deliver('forged', 10)
        // Signals to the peer.
        self.monitor(theirs)
        self.monitor({ name: 'x', node: peer })
        self.link(theirs)
        const call = self.call(theirs, 1)
        call.catch(() => {})
        a.system.linkDown(peer)
      }
      await settled()
      expect(a.system.counts).toEqual({ ...before, peers: 0, references: 0 })
      expect(a.clock.pending).toBe(0)
      expect(a.system.isAlive(server.pid)).toBe(true)
      // One message each: two DOWNs, and one EXIT for the link that both sides requested.
      expect(self.mailboxLength).toBe(30_000)
    },
    120_000,
  )

  it('cannot fire monitors, break links or answer calls that belong to other peers', async () => {
    const self = await within(a.system, { trapExit: true })
    const [good, bad] = [atom('good@host'), atom('bad@host')]
    const inbound = a.system.signalsFrom(bad)
    const theirs = new Pid(good, 1, 0, 7)
    const forger = new Pid(bad, 1, 0, 7)
    const ref = self.monitor(theirs)
    self.link(theirs)
    inbound.exit(forger, self.pid, BOOM)
    inbound.monitorExit(forger, self.pid, ref, BOOM)
    inbound.demonitor(forger, self.pid, ref)
    inbound.unlink(1, forger, self.pid)
    a.system.linkDown(bad)
    expect(self.mailboxLength).toBe(0)
    // A forged reference is accepted neither as a reply nor as an alias.
    const guess = new Reference(a.name, [1, 0, 12345], 7)
    expect(inbound.receiverByAlias(guess)).toBeUndefined()
    a.system.send(self.pid, tuple(new ImproperList([atom('alias')], guess), 'forged'))
    expect(self.mailboxLength).toBe(1)
    expect(await self.receive()).toEqual(tuple(new ImproperList([atom('alias')], guess), 'forged'))
  })
})
