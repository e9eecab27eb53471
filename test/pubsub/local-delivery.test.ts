import { EventEmitter } from 'node:events'
import { expect, it } from 'vitest'
import { Conditions } from '../../src/base/conditions.ts'
import { SharedMessage } from '../../src/pubsub/delivery.ts'
import { LocalDelivery, Subscribers } from '../../src/pubsub/local-delivery.ts'
import { type PubSubEvents, PubSubReports } from '../../src/pubsub/pubsub-reports.ts'
import { CallbackSubscription } from '../../src/pubsub/subscription.ts'
import { FakeClock } from '../../src/testing/fake-clock.ts'

it('messages that arrive during a delivery are queued up to the limits of a mailbox', () => {
  const silent = { debug: () => {}, info: () => {}, warn: () => {}, error: () => {} }
  const reports = new PubSubReports(
    { name: 'P', self: 'n@h', conditions: new Conditions(new FakeClock()) },
    new EventEmitter<PubSubEvents>(),
    silent,
    new FakeClock(),
  )
  const subscribers = new Subscribers(() => {}, {})
  const local = new LocalDelivery(subscribers, new Map(), reports, { mailboxMessages: 5, mailboxBytes: 10_000 })
  const arrive = (message: number, bytes: number): void => {
    const shared = new SharedMessage({ topic: 't', message, node: 'b@host', replayed: false }, {}, bytes)
    local.deliver(shared, undefined, undefined, () => message)
  }
  const got: unknown[] = []
  const owner = { ended: () => {}, failed: () => {}, lost: () => reports.lost('slow-subscriber', 1) }
  const settings = { topic: 't', pattern: false, metadata: undefined, terms: undefined, replay: false }
  const whenFirst = (sizes: readonly number[]): void => {
    got.length = 0
    const subscription = new CallbackSubscription({ ...settings, gate: undefined, owner }, (message) => {
      got.push(message)
      if (message === 0) for (const [i, size] of sizes.entries()) arrive(i + 1, size)
    })
    subscribers.add(subscription)
    arrive(0, 0)
    subscribers.delete(subscription)
  }
  whenFirst([4000, 4000, 4000, 1000])
  expect(got).toEqual([0, 1, 2, 4])
  whenFirst([50_000, 1])
  expect(got).toEqual([0, 1])
  whenFirst([1, 1, 1, 1, 1, 1, 1])
  expect(got).toEqual([0, 1, 2, 3, 4, 5])
  expect(reports.dropped).toEqual({ 'slow-subscriber': 4 })
})
