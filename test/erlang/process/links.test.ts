import { beforeEach, describe, expect, it } from 'vitest'
import type { Process } from '../../../src/erlang/process/process.ts'
import { atom } from '../../../src/erlang/term/atom.ts'
import { Pid } from '../../../src/erlang/term/identifiers.ts'
import { type Term, tuple } from '../../../src/erlang/term/term.ts'
import { FakeNetwork, type FakeNode } from './network.ts'
import { settled, within } from './observe.ts'

const EXIT = atom('EXIT')
const BOOM = atom('boom')
const NOPROC = atom('noproc')
const NOCONNECTION = atom('noconnection')

let network: FakeNetwork
let a: FakeNode
let b: FakeNode

beforeEach(() => {
  network = new FakeNetwork()
  a = network.node('a@host')
  b = network.node('b@host')
})

function exitStatus(self: Process): Term {
  return (self.signal.reason as { reason: Term } | undefined)?.reason ?? 'alive'
}

describe.each(['the same node', 'two nodes'])('a link between processes on %s', (where) => {
  let one: Process
  let two: Process

  beforeEach(async () => {
    one = await within(a.system)
    two = await within(where === 'two nodes' ? b.system : a.system)
  })

  it('propagates the exit reason in both directions', async () => {
    one.link(two.pid)
    await settled()
    a.system.exit(one.pid, BOOM)
    await settled()
    expect([exitStatus(one), exitStatus(two)]).toEqual([BOOM, BOOM])
    expect([a.system.counts.references, b.system.counts.references]).toEqual([0, 0])
  })

  it('also works from the process that did not create it', async () => {
    one.link(two.pid)
    await settled()
    one.exit(two.pid, BOOM)
    await settled()
    expect([exitStatus(one), exitStatus(two)]).toEqual([BOOM, BOOM])
  })

  it('propagates kill as an ordinary reason', async () => {
    two.trapExit = true
    one.link(two.pid)
    await settled()
    a.system.exit(one.pid, atom('kill'))
    expect(await two.receive()).toEqual(tuple(EXIT, one.pid, atom('killed')))
  })

  it('ignores a normal exit, unless the other process traps exits', async () => {
    const three = await within(a.system, { trapExit: true })
    one.link(two.pid)
    one.link(three.pid)
    await settled()
    one.exit(one.pid, atom('normal'))
    expect(await three.receive()).toEqual(tuple(EXIT, one.pid, atom('normal')))
    await settled()
    expect(exitStatus(two)).toBe('alive')
  })

  it('exists only once, no matter how often it is created', async () => {
    two.trapExit = true
    one.link(two.pid)
    two.link(one.pid)
    await settled()
    one.link(two.pid)
    one.exit(one.pid, atom('normal'))
    await settled()
    expect(two.mailboxLength).toBe(1)
  })

  it('propagates nothing after either side unlinks', async () => {
    for (const [unlinks, other] of [
      [one, two],
      [two, one],
    ] as const) {
      one.link(two.pid)
      await settled()
      unlinks.unlink(other.pid)
      await settled()
    }
    a.system.exit(one.pid, BOOM)
    await settled()
    expect(exitStatus(two)).toBe('alive')
  })

  it('can be re-created after an unlink', async () => {
    one.link(two.pid)
    await settled()
    one.unlink(two.pid)
    one.link(two.pid)
    await settled()
    a.system.exit(one.pid, BOOM)
    await settled()
    expect(exitStatus(two)).toBe(BOOM)
  })

  it('is unaffected by linking to oneself or removing a link that does not exist', async () => {
    one.link(one.pid)
    one.unlink(two.pid)
    await settled()
    expect(a.sent).toEqual([])
  })
})

describe('a link to a process that has exited', () => {
  it('throws for a local process, or sends an exit signal if the caller traps exits', async () => {
    const gone = await within(a.system)
    a.system.exit(gone.pid, BOOM)
    const self = await within(a.system)
    expect(() => self.link(gone.pid)).toThrow(expect.objectContaining({ code: 'ERR_NOPROC' }))
    self.trapExit = true
    self.link(gone.pid)
    expect(await self.receive()).toEqual(tuple(EXIT, gone.pid, NOPROC))
  })

  it('produces an exit signal for a remote process', async () => {
    const gone = await within(b.system)
    b.system.exit(gone.pid, BOOM)
    const self = await within(a.system)
    self.link(gone.pid)
    await settled()
    expect(exitStatus(self)).toBe(NOPROC)
    expect(b.sent).toEqual(['exit'])
    expect(self.signal.aborted).toBe(true)
  })

  it('produces a noconnection exit signal if the node is unreachable', async () => {
    const self = await within(a.system, { trapExit: true })
    const pid = new Pid('nowhere@host', 5, 0, 1)
    self.link(pid)
    expect(await self.receive()).toEqual(tuple(EXIT, pid, NOCONNECTION))
    expect(a.system.counts.peers).toBe(0)
  })
})

describe('the link protocol', () => {
  let local: Process
  const remote = new Pid('b@host', 99, 0, 7)
  const inbound = () => a.system.signalsFrom(b.name)

  beforeEach(async () => {
    local = await within(a.system, { trapExit: true })
    network.hold(a, b)
  })

  it('acknowledges every UNLINK_ID with its id, even without a link or a process', () => {
    const big = 2n ** 64n - 1n
    inbound().unlink(big, remote, local.pid)
    inbound().unlink(3, remote, new Pid('a@host', 12345, 0, 7))
    expect(a.sent).toEqual(['unlinkAck', 'unlinkAck'])
  })

  it('accepts a legacy UNLINK without acknowledging it', () => {
    inbound().link(remote, local.pid)
    inbound().unlink(undefined, remote, local.pid)
    inbound().exit(remote, local.pid, BOOM)
    expect([a.sent, local.mailboxLength]).toEqual([[], 0])
  })

  it.each([
    // Signals of this node (lower case) and the peer (upper case), and whether a following EXIT is delivered.
    ['link', ['link'], true],
    ['LINK from the peer', ['LINK'], true],
    ['link, unlink', ['link', 'unlink'], false],
    ['link, unlink, LINK while unlinking', ['link', 'unlink', 'LINK'], false],
    ['link, unlink, ACK', ['link', 'unlink', 'ACK 1'], false],
    ['link, unlink, ACK, LINK', ['link', 'unlink', 'ACK 1', 'LINK'], true],
    ['link, unlink, link', ['link', 'unlink', 'link'], true],
    ['link, unlink, link, the late ACK', ['link', 'unlink', 'link', 'ACK 1'], true],
    ['link, unlink, link, unlink, the first ACK, LINK', ['link', 'unlink', 'link', 'unlink', 'ACK 1', 'LINK'], false],
    [
      'link, unlink, link, unlink, both ACKs, LINK',
      ['link', 'unlink', 'link', 'unlink', 'ACK 1', 'ACK 2', 'LINK'],
      true,
    ],
    ['link, UNLINK', ['link', 'UNLINK 9'], false],
    ['link, unlink, UNLINK crossing it, ACK, LINK', ['link', 'unlink', 'UNLINK 9', 'ACK 1', 'LINK'], true],
    ['link, unlink, UNLINK crossing it, LINK', ['link', 'unlink', 'UNLINK 9', 'LINK'], false],
    ['link, a wrong ACK', ['link', 'ACK 77'], true],
    ['nothing', [], false],
  ])('%s', (_title, steps, arrives) => {
    for (const step of steps) {
      const [kind, id] = step.split(' ')
      if (kind === 'link') local.link(remote)
      if (kind === 'unlink') local.unlink(remote)
      if (kind === 'LINK') inbound().link(remote, local.pid)
      if (kind === 'UNLINK') inbound().unlink(Number(id), remote, local.pid)
      if (kind === 'ACK') inbound().unlinkAck(BigInt(id ?? 0), remote, local.pid)
    }
    inbound().exit(remote, local.pid, BOOM)
    expect(local.mailboxLength).toBe(arrives ? 1 : 0)
    // After the EXIT there is no link, whatever its state was.
    inbound().exit(remote, local.pid, BOOM)
    expect(local.mailboxLength).toBe(arrives ? 1 : 0)
  })

  it('sends no exit signal over a link that is being removed when the process exits', async () => {
    local.link(remote)
    local.unlink(remote)
    a.system.exit(local.pid, atom('kill'))
    expect(a.sent).toEqual(['link', 'unlink'])
  })
})

describe('a lost connection', () => {
  it('breaks the links to its node with noconnection, and no others', async () => {
    const c = network.node('c@host')
    const [self, other, third] = [await within(a.system), await within(b.system), await within(c.system)]
    const trapping = await within(a.system, { trapExit: true })
    self.link(other.pid)
    trapping.link(other.pid)
    trapping.link(third.pid)
    await settled()
    network.cut(a, b)
    await settled()
    expect([exitStatus(self), exitStatus(other), exitStatus(third)]).toEqual([NOCONNECTION, NOCONNECTION, 'alive'])
    expect(await trapping.receive()).toEqual(tuple(EXIT, other.pid, NOCONNECTION))
    expect(trapping.mailboxLength).toBe(0)
  })

  it('does not let a process that exits as a result signal the lost node', async () => {
    const [self, one, two] = [await within(a.system), await within(b.system), await within(b.system)]
    self.link(one.pid)
    self.link(two.pid)
    self.monitor(two.pid)
    await settled()
    a.sent.length = 0
    network.cut(a, b)
    expect(exitStatus(self)).toBe(NOCONNECTION)
    expect(a.sent).toEqual([])
    expect([a.system.counts.peers, b.system.counts.peers]).toEqual([0, 0])
  })

  it('sends no exit signal for a link that is being removed', async () => {
    const [self, other] = [await within(a.system), await within(b.system)]
    self.link(other.pid)
    await settled()
    network.hold(a, b)
    self.unlink(other.pid)
    network.cut(a, b)
    expect([exitStatus(self), exitStatus(other)]).toEqual(['alive', NOCONNECTION])
  })
})

it('an exit propagates through 20,000 linked processes without overflowing the stack', async () => {
  const first = await within(a.system)
  let last = first
  for (let i = 0; i < 20_000; i++) {
    const next = await within(a.system)
    last.link(next.pid)
    last = next
  }
  a.system.exit(first.pid, BOOM)
  expect(exitStatus(last)).toBe(BOOM)
  expect(a.system.counts.processes).toBe(0)
})

it('an unencodable exit reason still terminates the linked processes', async () => {
  const [self, other] = [await within(a.system), await within(b.system)]
  self.link(other.pid)
  await settled()
  a.system.find(self.pid)?.end((() => 1) as unknown as Term)
  await settled()
  expect(exitStatus(other)).toEqual(tuple(atom('unencodable_reason'), 'a function is not a valid term'))
})

describe('a local exit reason', () => {
  /** Ends a process, and returns the reason as two links, two monitors and a call receive it. */
  async function receivedAs(reason: unknown): Promise<unknown[]> {
    const exiting = await within(a.system)
    const self = await within(a.system, { trapExit: true })
    const linked = await within(a.system)
    self.monitor(exiting.pid)
    self.monitor(exiting.pid)
    self.link(exiting.pid)
    linked.link(exiting.pid)
    const called = self.call(exiting.pid, 'request').catch((error) => error.reason)

    a.system.find(exiting.pid)?.end(reason as Term)
    const messages = [await self.receive(), await self.receive(), await self.receive()] as Term[][]
    return [...messages.map((message) => message.at(-1)), exitStatus(linked), await called]
  }

  it('is copied for each receiver', async () => {
    const reason = { unfinished: [1, 2, 3] }
    const received = (await receivedAs(reason)) as (typeof reason)[]
    expect(received).toEqual(new Array(5).fill(reason))
    expect(new Set([reason, ...received].map(({ unfinished }) => unfinished)).size).toBe(6)
  })

  it('is replaced if it could not be sent to another node', async () => {
    const replacement = tuple(atom('unencodable_reason'), 'a function has no Erlang form')
    expect(await receivedAs(() => 1)).toEqual(new Array(5).fill(replacement))
  })
})

it('a link or monitor that cannot be sent is rolled back', async () => {
  const [self, other] = [await within(a.system), await within(b.system)]
  const full = expect.objectContaining({ code: 'ERR_LINK_FULL' })
  network.full = true
  expect(() => self.link(other.pid)).toThrow(full)
  expect(() => self.monitor(other.pid)).toThrow(full)
  network.full = false
  network.cut(a, b)
  expect([exitStatus(self), self.mailboxLength, a.system.counts.references]).toEqual(['alive', 0, 0])
})

describe('repeated and late link signals', () => {
  const remote = new Pid('b@host', 1, 0, 7)
  const fromB = () => a.system.signalsFrom(b.name)
  let self: Process

  beforeEach(async () => {
    self = await within(a.system, { trapExit: true })
    network.hold(a, b)
  })

  it('a second link or unlink sends nothing', () => {
    for (const step of ['link', 'link', 'unlink', 'unlink'] as const) self[step](remote)
    expect(a.sent).toEqual(['link', 'unlink'])
    fromB().unlinkAck(1, remote, self.pid)
    expect(fromB().ties).toBe(0)
  })

  it('a link that is created again survives the acknowledgement of its removal, and fires once', () => {
    for (const step of ['link', 'unlink', 'link'] as const) self[step](remote)
    for (const id of [0, 1]) fromB().unlinkAck(id, remote, self.pid)
    expect(fromB().ties).toBe(1)
    network.cut(a, b)
    expect(self.mailboxLength).toBe(1)
  })

  it('an exit releases the links of the process, and later signals to it are ignored', () => {
    self.link(remote)
    a.system.exit(self.pid, atom('kill'))
    fromB().exit(remote, self.pid, BOOM)
    fromB().unlinkAck(1, remote, self.pid)
    expect([fromB().ties, a.sent]).toEqual([0, ['link', 'exit']])
  })

  it('a process that has unlinked from a local process no longer takes it down', async () => {
    const other = await within(a.system)
    self.link(other.pid)
    self.unlink(other.pid)
    a.system.exit(self.pid, atom('kill'))
    expect(exitStatus(other)).toBe('alive')
  })
})
