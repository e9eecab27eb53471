import { describe, expect, it } from 'vitest'
import type { SharedMessage } from '../../src/pubsub/delivery.ts'
import type { ExcludeFilter } from '../../src/pubsub/local-delivery.ts'
import { Replay } from '../../src/pubsub/replay.ts'
import { RetainedValues } from '../../src/pubsub/retained.ts'
import type { Subscription } from '../../src/pubsub/subscription.ts'

const stampAt = (time: number, node = 'b') => ({ time, node })
const newReplay = () => new Replay(new RetainedValues({ topics: 10, bytes: 10_000 }, () => 0), {})

/** What a new subscription receives, if it closes after `limit` messages. */
function replayed(replay: Replay, topic: string, limit = 10): unknown[] {
  const messages: unknown[] = []
  const subscription = {
    topic,
    pattern: topic.includes('*'),
    closed: false,
    take(message: SharedMessage): void {
      subscription.closed = messages.push(message.open().message) === limit
    },
  }
  replay.begin(subscription as unknown as Subscription)
  return messages
}

/** The kinds of subscription that a filter lets through. */
const receivers = (except: ExcludeFilter | undefined) =>
  ['replay', 'live'].filter((kind) => !except?.({ replay: kind === 'replay' } as Subscription))

describe('a new subscription', () => {
  it('gets the values of its topics, oldest first and without the removed ones, until it closes', () => {
    const replay = newReplay()
    replay.restore('room:a', stampAt(3), 'newer')
    replay.restore('room:b', stampAt(2), 'older')
    replay.restore('room:c', stampAt(1), undefined)
    replay.restore('cart:a', stampAt(1), 'other')

    expect(replayed(replay, 'room:*')).toEqual(['older', 'newer'])
    expect(replayed(replay, 'room:*', 1)).toEqual(['older'])
    expect([replayed(replay, 'room:a'), replayed(replay, 'room:c')]).toEqual([['newer'], []])
  })
})

describe('a value that is restored from another node', () => {
  it('reaches each subscription once, although its live broadcast follows', () => {
    const replay = newReplay()
    const restored = replay.restore('room', stampAt(1), 'value')
    expect([restored?.message.open().replayed, receivers(restored?.except)]).toEqual([true, ['replay']])
    expect(receivers(replay.learn('room', stampAt(1), () => 'value'))).toEqual(['live'])
  })

  it("is not mistaken for another node's broadcast with the same time", () => {
    const replay = newReplay()
    replay.restore('room', stampAt(1), 'from b')
    expect(receivers(replay.learn('room', stampAt(1, 'c'), () => 'from c'))).toEqual(['replay', 'live'])
    expect(replayed(replay, 'room')).toEqual(['from c'])
  })

  it('is not delivered if this node already has it, or a newer one', () => {
    const replay = newReplay()
    replay.learn('room', stampAt(2), () => 'live')
    expect([1, 2].map((time) => replay.restore('room', stampAt(time), 'restored'))).toEqual([undefined, undefined])
  })
})
