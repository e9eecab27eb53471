import { setImmediate as turn } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { deferred } from '../../src/base/wait.ts'
import type { StandardResult } from '../../src/erlang/kernel/rpc/schema.ts'
import { type Overflow, SharedMessage } from '../../src/pubsub/delivery.ts'
import { MessageStreamImpl } from '../../src/pubsub/stream.ts'
import { SchemaGate } from '../../src/pubsub/subscription.ts'
import { randomRuns, sum, takeAny } from '../support/random-runs.ts'

const KiB = 1024
const MAX_BYTES = 100

function subscribe(capacity: number, overflow: Overflow, maxBytes: number, gate?: SchemaGate) {
  const owner = { ended() {}, failed() {}, lost() {} }
  const settings = { topic: 't', pattern: false, metadata: undefined, terms: undefined, replay: false, gate, owner }
  const stream = new MessageStreamImpl<number>(settings, {
    capacity,
    overflow,
    limits: { mailboxBytes: maxBytes * KiB },
  })
  // Sizes are in KiB, and include the overhead of a message and of a validation.
  const send = (message: number, size: number) => {
    const wireBytes = size * KiB - 256 - (gate ? KiB : 0)
    stream.take(new SharedMessage({ topic: 't', message, node: 'a', replayed: false }, {}, wireBytes))
  }
  return { stream, send }
}

it.each(['drop-oldest', 'drop-newest'] as const)(
  '%s drops a message only while the unread ones reach a limit',
  async (overflow) => {
    for (const random of randomRuns(10)) {
      const capacity = random.pick([1, 5, 20])
      const { stream, send } = subscribe(capacity, overflow, MAX_BYTES)
      const unread: { message: number; bytes: number }[] = []
      let dropped = 0

      for (let message = 0; message < 100; message++) {
        if (unread.length > 0 && random.chance(0.35)) {
          expect((await stream.next()).value).toBe(unread.shift()?.message)
          continue
        }

        const room = () => MAX_BYTES - sum(unread.map(({ bytes }) => bytes))
        const bytes = random.chance(0.1) ? Math.max(1, room() + random.below(2)) : 1 + random.below(10)
        const fits = () => unread.length === 0 || (unread.length < capacity && bytes <= room())
        for (; overflow === 'drop-oldest' && !fits(); dropped++) unread.shift()
        if (fits()) unread.push({ message, bytes })
        else dropped++

        send(message, bytes)
        expect([stream.length, stream.dropped]).toEqual([unread.length, dropped])
      }
    }
  },
)

it('an asynchronous schema keeps the order, and has its whole capacity again however its validations have ended', async () => {
  for (const random of randomRuns(1)) {
    const validations: (() => void)[] = []
    const validate = (value: unknown) => {
      const { promise, resolve, reject } = deferred<StandardResult<unknown>>()
      const kind = (value as number) % 4
      validations.push(() =>
        kind === 0 ? reject(new Error('failed')) : resolve(kind === 1 ? { issues: [] } : { value }),
      )
      return promise
    }
    const gate = new SchemaGate({ '~standard': { version: 1, vendor: 'test', validate } }, MAX_BYTES * KiB)
    const { stream, send } = subscribe(1000, 'drop-newest', Number.POSITIVE_INFINITY, gate)
    const valid: number[] = []
    let message = 0

    while (message < 1800) {
      let pendingBytes = 0
      for (let i = 0; i < 12; i++, message++) {
        const bytes = 2 + random.below(20)
        send(message, bytes)
        if (pendingBytes + bytes > MAX_BYTES) continue
        pendingBytes += bytes
        if (message % 4 > 1) valid.push(message)
      }
      while (validations.length > 0) takeAny(random, validations)?.()
      await turn()
    }

    stream.close()
    const received: number[] = []
    for await (const message of stream) received.push(message)
    expect([received, stream.dropped]).toEqual([valid, message - valid.length])
  }
})
