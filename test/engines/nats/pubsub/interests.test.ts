import type { NatsConnection } from '@nats-io/transport-node'
import { expect, it } from 'vitest'
import { NatsInterests } from '../../../../src/engines/nats/pubsub/interests.ts'
import { covers, Subjects } from '../../../../src/engines/nats/pubsub/packet.ts'
import type { Sequences } from '../../../../src/engines/nats/pubsub/receiver.ts'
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
