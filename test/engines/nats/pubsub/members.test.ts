import { expect, it } from 'vitest'
import { silentLogger } from '../../../../src/base/logger.ts'
import { NatsMembers } from '../../../../src/engines/nats/pubsub/members.ts'
import { type Packet, Subjects } from '../../../../src/engines/nats/pubsub/packet.ts'
import type { Term } from '../../../../src/erlang/term/index.ts'
import type { EngineContext } from '../../../../src/pubsub/engine.ts'
import { FakeClock } from '../../../../src/testing/fake-clock.ts'
import { randomRuns } from '../../../support/random-runs.ts'

const [DISCOVER, HEARTBEAT, BYE] = [1, 2, 3]
const SUBJECTS = new Subjects('test', 'chat')

function setUp() {
  const [clock, events, sent] = [new FakeClock(), [] as string[], [] as string[]]
  const [nodeUp, nodeDown] = ['up', 'down'].map((event) => (node: string) => events.push(`${node} ${event}`))
  const context = { clock, host: { name: 'a' }, logger: silentLogger, options: {}, nodeUp, nodeDown }
  const members = new NatsMembers({
    context: context as unknown as EngineContext,
    sender: 0,
    subjects: SUBJECTS,
    heartbeatInterval: 100,
    silentHeartbeats: 3,
    send: (subject) => sent.push(subject),
    joined: () => {},
  })
  members.open()
  const receive = (kind: number, node: string, sender = 1) =>
    members.handle({ kind, node, sender } as Packet, (): Term => [])
  return { clock, events, sent, members, receive }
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
