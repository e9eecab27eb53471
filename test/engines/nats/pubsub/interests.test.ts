import type { NatsConnection } from '@nats-io/transport-node'
import { expect, it, vi } from 'vitest'
import { NatsInterests } from '../../../../src/engines/nats/pubsub/interests.ts'
import { covers, Subjects } from '../../../../src/engines/nats/pubsub/packet.ts'
import { Sequences } from '../../../../src/engines/nats/pubsub/receiver.ts'
import { randomRuns } from '../../../support/random-runs.ts'

const SUBJECTS = new Subjects('test', 'chat')
const NAMES = ['room:1', 'room:2', 'user:1', 'room:*', 'room:1*', '*']

function connect() {
  const subscriptions = new Set<{ subject: string }>()
  const subscribe = (subject: string) => {
    const unsubscribe = async () => void subscriptions.delete(subscription)
    const isClosed = (): boolean => !subscriptions.has(subscription)
    const subscription: { subject: string } = Object.assign({ subject }, { unsubscribe, drain: unsubscribe, isClosed })
    subscriptions.add(subscription)
    return subscription
  }
  return { subscribe, subjects: () => Array.from(subscriptions, ({ subject }) => subject) }
}

function subjectsOf(name: string): readonly string[] {
  return name.endsWith('*') ? SUBJECTS.wildcardsForPrefix(name.slice(0, -1)) : [SUBJECTS.ofTopic(name).subject]
}

it('the server has a subscription that covers each topic and pattern in use, and no other', () => {
  for (const random of randomRuns(10)) {
    const sequences = { forget: () => {}, forgetAll: () => {} } as unknown as Sequences
    const interests = new NatsInterests(SUBJECTS, sequences, () => {})
    const inUse = new Set<string>()
    let server = connect()
    interests.keep(SUBJECTS.members)
    interests.open(server as unknown as NatsConnection)

    for (let step = 0; step < 40; step++) {
      if (random.chance(0.1)) {
        if (random.chance(0.5)) server = connect()
        interests.open(server as unknown as NatsConnection)
      } else {
        const name = random.pick(NAMES)
        if (!inUse.delete(name)) inUse.add(name)
        interests.set(name.endsWith('*') ? 'pattern' : 'topic', name, inUse.has(name))
      }

      const [needed, actual] = [[SUBJECTS.members, ...[...inUse].flatMap(subjectsOf)], server.subjects()]
      const wildcards = actual.filter((subject) => /[*>]$/.test(subject))
      const missing = needed.filter((it) => !actual.includes(it) && !wildcards.some((wildcard) => covers(wildcard, it)))
      const surplus = actual.filter((subject, index) => !needed.includes(subject) || actual.indexOf(subject) < index)
      expect({ missing, surplus }).toEqual({ missing: [], surplus: [] })
    }

    interests.withdraw()
    expect(server.subjects()).toEqual([SUBJECTS.members])
    interests.close()
    expect(server.subjects()).toEqual([])
  }
})

const ROOM = SUBJECTS.ofTopic('room:1').subject

/** Interests on a server that never finishes draining. */
function setUp() {
  const subscriptions: { subject: string; closed: boolean; callback(error: Error | null, message?: object): void }[] =
    []
  const subscribe = (subject: string, { callback }: Pick<(typeof subscriptions)[number], 'callback'>) => {
    const entry = { subject, callback, closed: false }
    subscriptions.push(entry)
    return { isClosed: () => entry.closed, unsubscribe: () => (entry.closed = true), drain: async () => {} }
  }
  const connection = { subscribe } as unknown as NatsConnection
  const [sequences, receive] = [new Sequences(() => undefined), vi.fn()]
  const interests = new NatsInterests(SUBJECTS, sequences, receive)
  interests.open(connection)
  const hasRoom = () => subscriptions.some(({ subject, closed }) => subject === ROOM && !closed)
  return { connection, hasRoom, interests, receive, sequences, subscriptions }
}

it('a topic under a wildcard gets its own subscription only if the server refuses the wildcard', () => {
  const { hasRoom, interests, subscriptions } = setUp()
  interests.set('pattern', '*', true)
  interests.set('topic', 'room:1', true)
  expect(hasRoom()).toBe(false)
  for (const { callback } of [...subscriptions]) callback(new Error('refused'))
  expect(hasRoom()).toBe(true)
})

it('a reconnect restores a refused wildcard, which then covers new topics again', () => {
  const { connection, hasRoom, interests, subscriptions } = setUp()
  interests.set('pattern', '*', true)
  const refused = subscriptions.splice(0)
  for (const subscription of refused) Object.assign(subscription, { closed: true }).callback(new Error('refused'))
  interests.open(connection)
  interests.set('topic', 'room:1', true)
  expect([subscriptions.length, hasRoom()]).toEqual([refused.length, false])
})

it('a draining wildcard delivers only the topics that are still in use', () => {
  const { interests, receive, subscriptions } = setUp()
  interests.set('pattern', '*', true)
  interests.set('topic', 'room:1', true)
  interests.set('pattern', '*', false)
  for (const topic of ['room:1', 'room:2']) subscriptions[0]?.callback(null, SUBJECTS.ofTopic(topic))
  expect(receive.mock.calls).toMatchObject([[{ subject: ROOM }]])
})

it.each([
  ['room:1', '*'],
  ['*', 'room:1'],
])("a subject's sequence numbers outlast the subscription to %s, but not the last one, to %s", (...names) => {
  const { interests, sequences } = setUp()
  const set = (name: string, on: boolean) => interests.set(name === '*' ? 'pattern' : 'topic', name, on)
  for (const name of names) set(name, true)
  const [stream, unrelated] = [sequences.of(ROOM), sequences.of('unrelated')]

  const isKept = names.map((name) => {
    set(name, false)
    return sequences.of(ROOM) === stream
  })
  expect([isKept, sequences.of('unrelated') === unrelated]).toEqual([[true, false], true])
})

it('a reconnect does not restore withdrawn or closed subscriptions', () => {
  const { connection, interests, subscriptions } = setUp()
  interests.keep(SUBJECTS.members)
  interests.set('topic', 'room:1', true)
  interests.close()
  interests.open(connection)
  expect(subscriptions.filter(({ closed }) => !closed)).toEqual([])
})
