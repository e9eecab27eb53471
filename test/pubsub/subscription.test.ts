import { setImmediate } from 'node:timers/promises'
import { describe, expect, it, vi } from 'vitest'
import { deferred } from '../../src/base/wait.ts'
import { type Delivery, type OnMessage, SharedMessage } from '../../src/pubsub/delivery.ts'
import { CallbackSubscription, SchemaGate } from '../../src/pubsub/subscription.ts'

function subscribe(onMessage: OnMessage, gate?: SchemaGate) {
  const owner = { ended: vi.fn(), failed: vi.fn(), lost: vi.fn() }
  const settings = { topic: 'news', pattern: false, metadata: undefined, terms: undefined, replay: false }
  const subscription = new CallbackSubscription({ ...settings, gate, owner }, onMessage)
  const take = (message: unknown, bytes = 1) =>
    subscription.take(
      Object.assign(new SharedMessage({ topic: 'news', message } as Delivery, {}, bytes), { hasOneReader: true }),
    )
  return { owner, subscription, take }
}

it('ends its failure streak with each success, synchronous or not, and once when it closes', async () => {
  const { owner, subscription, take } = subscribe((message) => message as never)
  const streak = { failed: vi.fn(), succeeded: vi.fn(), closed: vi.fn() }
  subscription.failures = streak
  for (const result of [undefined, Promise.resolve(), Promise.reject(new Error('failed'))]) take(result)
  await setImmediate()
  expect(streak.succeeded).toHaveBeenCalledTimes(2)
  for (let i = 0; i < 2; i++) subscription.close()
  for (const callback of [owner.failed, owner.ended, streak.closed]) expect(callback).toHaveBeenCalledOnce()
})

describe('a subscription with a schema', () => {
  /** Each message doubles as its validation result. */
  function setUp(maxBytes = 2 ** 30) {
    const received: unknown[] = []
    const gate = new SchemaGate({ '~standard': { validate: (result: unknown) => result } } as never, maxBytes)
    return { ...subscribe((message) => void received.push(message), gate), received }
  }

  it('receives messages in order, and synchronously again once no validation is pending', async () => {
    const { owner, received, take } = setUp()
    const slow = deferred<object>()
    for (const result of [slow.promise, Promise.reject(new Error('failed')), { issues: [] }, { value: 2 }]) take(result)
    await setImmediate()
    slow.resolve({ value: 1 })
    await setImmediate()
    take({ value: 3 })
    expect(received).toEqual([1, 2, 3])
    expect(owner.lost.mock.calls.map(([, cause]) => cause)).toEqual(['invalid', 'invalid'])
  })

  it.each([
    ['its limit in bytes', 25_000, 10_000, 2],
    ['one oversized message', 1, 10_000, 1],
  ])('drops messages beyond %s, until those have finished', async (_, maxBytes, bytes, count) => {
    const { received, subscription, take } = setUp(maxBytes)
    for (const round of [1, 2]) {
      for (let i = 0; i <= count; i++) take(Promise.resolve({ value: i }), bytes)
      await setImmediate()
      expect([received.length, subscription.dropped]).toEqual([round * count, round])
    }
  })

  it('neither receives nor drops a message whose validation ends after it has closed', async () => {
    const { received, subscription, take } = setUp()
    take(Promise.resolve({ value: 1 }))
    take(Promise.reject(new Error('failed')))
    subscription.close()
    await setImmediate()
    expect([received, subscription.dropped]).toEqual([[], 0])
  })
})
