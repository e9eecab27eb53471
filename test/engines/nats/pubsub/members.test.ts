import { setImmediate } from 'node:timers/promises'
import { expect, it, vi } from 'vitest'
import { silentLogger } from '../../../../src/base/logger.ts'
import { NatsMembers } from '../../../../src/engines/nats/pubsub/members.ts'
import { eachEntry, type Packet, readPacket, Subjects } from '../../../../src/engines/nats/pubsub/packet.ts'
import { decode, type Term } from '../../../../src/erlang/term/index.ts'
import type { EngineContext } from '../../../../src/pubsub/engine.ts'
import { FakeClock } from '../../../../src/testing/fake-clock.ts'
import { randomRuns } from '../../../support/random-runs.ts'

const [DISCOVER, HEARTBEAT, BYE, COUNT, COUNT_REPLY] = [1, 2, 3, 4, 5]
const SUBJECTS = new Subjects('test', 'chat')

function setUp() {
  const [clock, events, sent] = [new FakeClock(), [] as string[], [] as string[]]
  const [nodeUp, nodeDown] = ['up', 'down'].map((event) => (node: string) => events.push(`${node} ${event}`))
  const context = {
    clock,
    host: { name: 'a' },
    logger: silentLogger,
    options: {},
    nodeUp,
    nodeDown,
    localCount: () => 3,
  }
  const joined = vi.fn()
  /** The kind and any term of each packet that was sent. */
  const packets: Term[][] = []
  const members = new NatsMembers({
    context: context as unknown as EngineContext,
    sender: 0,
    subjects: SUBJECTS,
    heartbeatInterval: 100,
    silentHeartbeats: 3,
    send: (subject, bytes) => {
      const { kind, body } = readPacket(bytes) as Packet
      const packet: Term[] = [kind]
      eachEntry(bytes, body, (entry) => void packet.push(decode(entry)))
      packets.push(packet)
      sent.push(subject)
    },
    joined,
  })
  members.open()
  const receive = (kind: number, node: string, sender = 1, term: Term = []) =>
    members.handle({ kind, node, sender } as Packet, () => term)
  return { clock, events, joined, packets, sent, members, receive }
}

it("a member stays until it restarts, leaves or misses three heartbeats, and ignores its predecessor's goodbye", () => {
  for (const random of randomRuns(10)) {
    const { clock, events, members, receive } = setUp()
    const [model, expected] = [new Map<string, { sender: number; seenAt: number }>(), [] as string[]]
    const remove = (node: string) => model.delete(node) && expected.push(`${node} down`)

    for (let step = 0; step < 80; step++) {
      const [node, sender] = [random.pick(['b', 'c']), random.pick([1, 1, 2])]
      const action = random.pick(['heartbeat', 'heartbeat', 'bye', 'reconnect', 'wait', 'wait', 'wait'])
      const isKnown = model.get(node)?.sender === sender
      if (action === 'heartbeat') {
        receive(HEARTBEAT, node, sender)
        if (!isKnown) {
          remove(node)
          expected.push(`${node} up`)
        }
        model.set(node, { sender, seenAt: clock.now() })
      } else if (action === 'bye') {
        receive(BYE, node, sender)
        if (isKnown) remove(node)
      } else if (action === 'reconnect') members.open()
      else {
        clock.advance(100)
        for (const [name, { seenAt }] of model) if (clock.now() - seenAt >= 300) remove(name)
      }
    }

    expect([events, members.names]).toEqual([expected, [...model.keys()]])
    members.close()
    expect([members.names, clock.pending]).toEqual([[], 0])
  }
})

it.each(['the member leaves', 'this node closes'])('a count stops waiting for a member when %s', async (event) => {
  const { members, receive } = setUp()
  receive(HEARTBEAT, 'b')
  const counted = members.count('topic', { timeout: 1000 })
  if (event === 'the member leaves') receive(BYE, 'b')
  else members.close()
  expect((await counted).size).toBe(0)
})

it('a recent direct reply that the server rejects is broadcast once, and so are all later replies', () => {
  const { clock, members, receive, sent } = setUp()
  receive(DISCOVER, 'b')
  clock.advance(50)
  receive(DISCOVER, 'c')
  clock.advance(50)
  sent.length = 0

  expect(['b', 'c', 'c'].map((node) => members.refused(SUBJECTS.ofNode(node)))).toEqual([false, true, false])
  receive(DISCOVER, 'd')
  expect(sent).toEqual([SUBJECTS.members, SUBJECTS.members])
})

it('a count takes the first valid reply of each member to its own query', async () => {
  const { members, packets, receive } = setUp()
  for (const node of ['b', 'c']) receive(HEARTBEAT, node)
  const counted = members.count('topic', { timeout: 1000 })
  const [id] = packets.flat().at(-1) as [number]
  const reply = (node: string, ...term: Term[]) => receive(COUNT_REPLY, node, 1, term)

  expect([reply('b', id, -1), reply('b', id, 0.5), reply('b', 'id', 1), reply('b', id, 1, 1)]).not.toContain(true)
  expect([reply('b', id + 1, 9), reply('stranger', id, 9), reply('b', id, 0), reply('b', id, 9)]).not.toContain(false)
  const isWaiting = await Promise.race([counted.then(() => false), setImmediate(true)])
  reply('c', id, 2)
  expect([isWaiting, Object.fromEntries(await counted)]).toEqual([true, { b: 0, c: 2 }])
})

it('a count needs no timer without members, omits silent ones, and fails if it is aborted', async () => {
  const { clock, members, receive } = setUp()
  expect((await members.count('topic', { timeout: 10 })).size).toBe(0)

  receive(HEARTBEAT, 'b')
  const counted = members.count('topic', { timeout: 10 })
  clock.advance(10)
  expect((await counted).size).toBe(0)
  await expect(members.count('topic', { signal: AbortSignal.abort('aborted') })).rejects.toBe('aborted')
})

it('a node announces itself at each connect and heartbeat, and answers queries, until it has sent BYE once', () => {
  const { clock, members, packets, receive } = setUp()
  const exercise = () => {
    members.open()
    clock.advance(100)
    for (const node of ['a', 'b']) receive(DISCOVER, node)
    receive(COUNT, 'b', 1, [7, 'topic'])
    members.leave()
    return packets.splice(0)
  }
  expect(packets.splice(0)).toEqual([[HEARTBEAT], [DISCOVER]])
  expect(exercise()).toEqual([...new Array(4).fill([HEARTBEAT]), [COUNT_REPLY, [7, 3]], [BYE]])
  expect(exercise()).toEqual([])
})

it('a node that closes sends BYE, and sends nothing afterwards', async () => {
  const { members, packets, receive } = setUp()
  members.close()
  receive(HEARTBEAT, 'b')
  await members.count('topic', { signal: AbortSignal.abort() }).catch(() => {})
  expect(packets.slice(2)).toEqual([[BYE]])
})

it('a name is reported as shared if a replaced sender returns, but not after a restart or a BYE', () => {
  const { joined, members, receive } = setUp()
  const report = vi.spyOn(members.sharedNames, 'report').mockImplementation(() => {})
  for (const sender of [1, 2, 3]) receive(HEARTBEAT, 'b', sender)
  receive(BYE, 'a')
  expect([report.mock.calls, joined.mock.calls.length]).toEqual([[], 3])

  receive(HEARTBEAT, 'b', 1)
  receive(HEARTBEAT, 'a')
  expect([report.mock.calls, members.names]).toEqual([[['b'], ['a']], ['b']])
})
