import { expect, it } from 'vitest'
import type { Conditions } from '../../src/base/conditions.ts'
import { SubscriberFailures } from '../../src/pubsub/subscriber-failures.ts'
import type { Subscription } from '../../src/pubsub/subscription.ts'

function setup() {
  const reported = new Set<string>()
  const conditions = {
    reportFailure: ({ subject }: { subject: string }) => reported.add(subject),
    clear: (_: string, subject: string) => reported.delete(subject),
  }
  const failures = new SubscriberFailures(conditions as unknown as Conditions, 'app', (topic) => topic)
  const subscribe = (topic: string, failureCount = 0): Subscription => {
    const subscription = { topic } as Subscription
    failures.subscribed(subscription)
    for (let i = 0; i < failureCount; i++) failures.failed(subscription, new Error('failed'), 0)
    return subscription
  }
  return { failures, reported, subscribe }
}

it.each(['succeeded', 'closed'] as const)('reports a subscriber from its fifth failure until it has %s', (end) => {
  const { reported, subscribe } = setup()
  subscribe('flaky', 4)
  const subscription = subscribe('broken', 5)
  expect([...reported]).toEqual(['app broken'])
  subscription.failures?.[end]()
  expect([...reported]).toEqual([])
})

it('reports five short-lived subscribers that all fail, until one on the same topic succeeds', () => {
  const { reported, subscribe } = setup()
  for (let i = 0; i < 4; i++) subscribe('news', 2).failures?.closed()
  expect([...reported]).toEqual([])
  subscribe('news', 1).failures?.closed()
  subscribe('other', 1).failures?.succeeded()
  expect([...reported]).toEqual(['app news'])
  subscribe('news').failures?.succeeded()
  expect([...reported]).toEqual([])
})

it('does not report a subscriber whose calls fail after it has closed', () => {
  const { failures, reported, subscribe } = setup()
  const subscription = Object.assign(subscribe('news'), { closed: true })
  for (let i = 0; i < 5; i++) failures.failed(subscription, new Error('failed'), 0)
  expect([...reported]).toEqual([])
})

it('does not count subscribers that have succeeded toward the streak of their topic', () => {
  const { failures, reported, subscribe } = setup()
  subscribe('news', 1)
  const subscriptions = Array.from({ length: 5 }, () => subscribe('news'))
  for (const subscription of subscriptions) subscription.failures?.succeeded()
  for (const subscription of subscriptions) failures.failed(subscription, new Error('failed'), 0)
  expect([...reported]).toEqual([])
})
