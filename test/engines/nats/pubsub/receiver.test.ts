import { expect, it, vi } from 'vitest'
import { defaultLimits } from '../../../../src/base/limits.ts'
import { NODE_INTERNALS } from '../../../../src/base/node-argument.ts'
import { splitPacket } from '../../../../src/engines/nats/pubsub/fragments.ts'
import { header, lengthPrefixed, MESSAGES_KIND, Subjects, stamp } from '../../../../src/engines/nats/pubsub/packet.ts'
import { NatsReceiver, Sequences } from '../../../../src/engines/nats/pubsub/receiver.ts'
import { encode } from '../../../../src/erlang/term/index.ts'
import { FakeClock } from '../../../../src/testing/fake-clock.ts'

const SUBJECTS = new Subjects('test', 'chat')
const ROOM = SUBJECTS.ofTopic('room').subject
const [OWN_SENDER, HEARTBEAT] = [1, 2]

function packet(sequence: number, entries: Uint8Array[], { sender = 2, topic = undefined as string | undefined } = {}) {
  const head = header(MESSAGES_KIND, sender, 'b', topic)
  stamp(head, sequence, false)
  return Buffer.concat([head, ...entries.map((entry) => lengthPrefixed(Buffer.from(entry)))])
}

function setUp() {
  const events: string[] = []
  const context = {
    clock: new FakeClock(),
    host: { name: 'a', [NODE_INTERNALS]: { terms: {}, limits: defaultLimits } },
    terms: {},
    hasSubscribers: (topic: string) => topic === 'room',
    deliver: ({ message }: { message: unknown }) => events.push(`${message}`),
    dropped: (reason: string, count: number) => events.push(`${count} ${reason}`),
  }
  const members = { handle: vi.fn(() => true) }
  const sequences = new Sequences((subject) => (subject === ROOM ? 'room' : undefined))
  const receiver = new NatsReceiver({ context, members, sender: OWN_SENDER, sequences, subjects: SUBJECTS } as never)
  const receive = (data: Buffer, subject = ROOM): string[] => {
    receiver.receive({ subject, data } as never)
    return events.splice(0)
  }
  return { members, receive }
}

it("messages are delivered once, gaps are counted, and this node's echo is ignored", () => {
  const { receive } = setUp()
  const first = packet(0, [encode(10), encode(11)])
  expect([receive(first), receive(first)]).toEqual([['10', '11'], []])
  expect(receive(packet(5, [encode(15)]))).toEqual(['3 disconnected', '15'])
  expect(receive(packet(0, [encode(1)], { sender: OWN_SENDER }))).toEqual([])
})

it("an invalid message does not affect its packet's other messages", () => {
  const entries = [Buffer.concat([encode(1), encode(2)]), Buffer.from([0, 97, 3]), encode(4)]
  expect(setUp().receive(packet(0, entries))).toEqual(['1 undecodable', '1 undecodable', '4'])
})

it("a packet can name any topic only on this node's own subject, and is delivered only if that has subscribers", () => {
  const { receive } = setUp()
  const named = (topic: string, sequence = 0) => packet(sequence, [encode(1)], { topic })
  expect(receive(named('room'), SUBJECTS.ofTopic('other').subject)).toEqual(['1 undecodable'])
  expect(receive(named('room'), SUBJECTS.ofNode('a'))).toEqual(['1'])
  expect(receive(named('other', 1), SUBJECTS.ofNode('a'))).toEqual([])
})

it("a member's message is accepted only on the members' subject or this node's", () => {
  const { members, receive } = setUp()
  const heartbeat = header(HEARTBEAT, 2, 'b', undefined)
  const events = [ROOM, SUBJECTS.members, SUBJECTS.ofNode('a')].map((subject) => receive(heartbeat, subject))
  expect([events, members.handle.mock.calls.length]).toEqual([[['1 undecodable'], [], []], 2])
})

it('fragments are reassembled, but cannot contain further fragments', () => {
  const { receive } = setUp()
  const whole = packet(0, [encode('x'.repeat(100))])
  const nested = splitPacket(splitPacket(whole, 1000)[0] as Buffer, 100)
  expect(nested.flatMap((fragment) => receive(fragment))).toEqual(['1 undecodable'])
  expect(splitPacket(whole, 100).flatMap((fragment) => receive(fragment))).toEqual(['x'.repeat(100)])
})

it('a packet that is malformed or empty, or that the members reject, is counted', () => {
  const { members, receive } = setUp()
  members.handle.mockReturnValue(false)
  const events = [receive(Buffer.alloc(2)), receive(packet(0, [])), receive(packet(0, [encode(1)]).subarray(0, -1))]
  events.push(receive(header(HEARTBEAT, 2, 'b', undefined), SUBJECTS.members))
  expect(events).toEqual(new Array(4).fill(['1 undecodable']))
})

it("a topic that is too long for a subject is rejected on another topic's subject", () => {
  const named = packet(0, [encode(1)], { topic: 'x'.repeat(10_000) })
  expect(setUp().receive(named)).toEqual(['1 undecodable'])
})
