import { expect, it, vi } from 'vitest'
import { SharedMessage } from '../../src/pubsub/delivery.ts'
import { Subscribers } from '../../src/pubsub/local-delivery.ts'
import { CallbackSubscription } from '../../src/pubsub/subscription.ts'

function subscribeAll(patterns: readonly string[]) {
  const subscribers = new Subscribers(() => {}, {})
  const reached: string[] = []
  const owner = { ended: (it: unknown) => subscribers.delete(it as CallbackSubscription), failed() {}, lost() {} }
  const subscriptions = patterns.map((topic) => {
    const settings = { topic, pattern: true, metadata: 1, terms: undefined, replay: false, gate: undefined, owner }
    const subscription = new CallbackSubscription(settings, () => void reached.push(topic))
    subscribers.add(subscription)
    return subscription
  })
  const send = (topic: string): string[] => {
    subscribers.dispatch({ message: new SharedMessage({ topic, message: 1, node: 'n', replayed: false }, {}) })
    return reached.splice(0)
  }
  return { subscribers, subscriptions, send }
}

it('patterns get a message in the order in which they were added, until they close', () => {
  const patterns = ['room:1*', '*', 'room:*', 'room:1', '*:1', 'ro\\om:*1']
  const { subscribers, subscriptions, send } = subscribeAll([...patterns, 'room:*x', 'room:12*'])
  expect(send('room:1')).toEqual(patterns)

  for (const subscription of subscriptions.slice(0, patterns.length)) subscription.close()
  expect(send('room:1')).toEqual([])
  expect([subscribers.has('room:1'), subscribers.has('room:12')]).toEqual([false, true])
})

it('a message is not tested against patterns with other prefixes', () => {
  const { subscribers, send } = subscribeAll(Array.from({ length: 100 }, (_, i) => `user:${i}:*`))
  const startsWith = vi.spyOn(String.prototype, 'startsWith')
  const [reached, isKnown] = [send('user:42:login'), subscribers.has('somewhere:else')]
  const tests = startsWith.mock.calls.length
  startsWith.mockRestore()

  expect({ reached, isKnown, tests }).toEqual({ reached: ['user:42:*'], isKnown: false, tests: 1 })
})
