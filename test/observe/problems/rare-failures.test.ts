import { EventEmitter } from 'node:events'
import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { Conditions } from '../../../src/base/conditions.ts'
import { FailureStreak } from '../../../src/base/failure-streak.ts'
import { processGauge } from '../../../src/engines/embedded/memory-gauge.ts'
import { recordCallTimeout } from '../../../src/erlang/process/failing-calls.ts'
import { Actor, ConnectedActor } from '../../../src/index.ts'
import { type PubSubEvents, PubSubReports } from '../../../src/pubsub/pubsub-reports.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { FakeSocket } from '../../actors/connections/fake-socket.ts'
import { openScene, reported } from '../fake-time-scene.ts'

function setUp() {
  const clock = new FakeClock()
  const conditions = new Conditions(clock)
  const logger = { debug() {}, info() {}, warn() {}, error() {} }
  const emitter = new EventEmitter<PubSubEvents>()
  const pubsub = new PubSubReports({ name: 'Shop', self: 'a@h', conditions }, emitter, logger, clock)
  const everyMinute = (times: number, fail: () => void): number => {
    for (let i = 0; i < times; i++) {
      clock.advance(61_000)
      fail()
    }
    return conditions.list().length
  }
  return { clock, conditions, everyMinute, pubsub }
}

describe('a failure that recurs once a minute', () => {
  it('is reported for timeouts, and clears after the last one', () => {
    const { clock, conditions, everyMinute } = setUp()
    const fail = () => recordCallTimeout(conditions, 'billing', 5000)
    expect([everyMinute(2, fail), everyMinute(1, fail)]).toEqual([0, 1])
    clock.advance(75_000)
    expect(conditions.list()).toEqual([])
  })

  it('is reported for callbacks', () => {
    const { clock, conditions, everyMinute } = setUp()
    const streak = new FailureStreak(conditions, { kind: 'failing-hook', subject: 's', message: 'm', advice: 'a' })
    const fail = () => streak.failed(new Error('failed'), clock.now())
    expect([everyMinute(4, fail), everyMinute(1, fail)]).toEqual([0, 1])
  })

  it('is reported for refused broadcasts', () => {
    const { everyMinute, pubsub } = setUp()
    const fail = () => pubsub.lost('refused', 1)
    expect([everyMinute(2, fail), everyMinute(1, fail)]).toEqual([0, 1])
  })
})

describe('a total failure', () => {
  it('of a broker is reported until it is back', () => {
    const { clock, conditions, pubsub } = setUp()
    pubsub.engineDown(new Error('refused'))
    clock.advance(19_000)
    expect(conditions.list()).toEqual([])
    clock.advance(600_000)
    expect(conditions.list()).toMatchObject([{ reason: 'refused' }])
    pubsub.engineUp()
    expect(conditions.list()).toEqual([])
  })

  it('of short-lived subscribers is reported until one succeeds', async () => {
    const { a, elapse } = await openScene()
    const pubsub = a.pubsub('Shop')
    const deliverTo = (onMessage: () => void) => async () => {
      const subscription = pubsub.subscribe('orders', { onMessage })
      pubsub.broadcast('orders', 1)
      await Promise.resolve()
      subscription.close()
    }
    await elapse(
      25,
      deliverTo(() => JSON.parse('')),
    )
    expect(reported(a)).toEqual([expect.stringContaining('fails on every message')])
    await elapse(
      1,
      deliverTo(() => {}),
    )
    expect(reported(a)).toEqual([])
  })

  it('of a full store is reported until it has room', async () => {
    const { a, elapse, elapseUntil } = await openScene()
    class Cart extends Actor {
      override state = { items: '' }
      add(): void {
        this.state.items += 'x'.repeat(100)
      }
    }
    await elapseUntil(a.hostActors({ Cart }))
    const add = async () => a.actor<Cart>('Cart', 'a').add()
    await elapseUntil(add())

    const usage = vi.spyOn(processGauge, 'usage').mockReturnValue({ share: 0.9, resource: 'heap', limitBytes: 2 ** 30 })
    onTestFinished(() => usage.mockRestore())
    await elapse(28, add)
    expect(reported(a)).toContainEqual(expect.stringContaining('is full and rejects writes'))
    usage.mockRestore()
    await elapse(3)
    expect(a.conditions.has('store-full')).toBe(false)
  })
})

it('an error in a connection hook is logged once', async () => {
  const { a, elapse, elapseUntil, errors } = await openScene()
  class Chat extends ConnectedActor {
    override onMessage(): void {
      throw new TypeError('no room')
    }
  }
  await elapseUntil(a.hostActors({ Chat }))
  const socket = new FakeSocket()
  a.connectActor('Chat', 'lobby', socket)
  socket.say('hello')
  await elapse(3)
  expect(errors).toEqual([expect.stringContaining('onMessage failed')])
})
