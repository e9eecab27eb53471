/** @module-tag slow */
import { setImmediate as turn } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { StreamConsumer, StreamProducer } from '../../../src/calls/streams/flow-control.ts'
import { WINDOW_BYTES, WINDOW_ITEMS } from '../../../src/calls/streams/window.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { randomRuns, sum } from '../../support/random-runs.ts'

const MEMORY = new Uint8Array(2 * WINDOW_BYTES)
const SIZES = [
  [1, 100, 3000],
  [1, 3000, 5000, 200_000],
  [100, 300_000, WINDOW_BYTES / 2, WINDOW_BYTES, 2 * WINDOW_BYTES],
]

const bytesOf = (items: readonly unknown[]): number => sum(items.map((item) => (item as Uint8Array).length))

it('a stream keeps its window full but never exceeds it, and never stalls, whatever the sizes and delays', async () => {
  for (const random of randomRuns(20)) {
    const sizes = random.pick(SIZES)
    const limits = { readAhead: random.pick([64, 100, 8192]), readAheadBytes: random.pick([1, 3, 16]) * WINDOW_BYTES }
    const budgetBytes = random.pick([0, 100_000, 2 * WINDOW_BYTES, 64 * WINDOW_BYTES])
    const clock = new FakeClock()
    const budget = { clock, freeBytes: budgetBytes }
    const items = Array.from({ length: 400 }, () => MEMORY.subarray(0, random.pick(sizes)))
    /** The messages under way in each direction. */
    const [toConsumer, toProducer]: [(() => void)[], (() => void)[]] = [[], []]
    const read: unknown[] = []
    let [produced, sent, acknowledged, granted, isReading, isDone] = [0, 0, 0, 0, false, false]
    let [acknowledgments, lastGrant, isReviewing] = [0, 0, false]

    const isWithin = (count: number, bytes: number): boolean =>
      produced - acknowledged < count && bytesOf(items.slice(acknowledged, produced)) < bytes
    const hasRoom = (): boolean =>
      isWithin(WINDOW_ITEMS, WINDOW_BYTES) || isWithin(limits.readAhead, Math.min(granted, limits.readAheadBytes))
    const producer = new StreamProducer(
      {
        async next() {
          expect(hasRoom()).toBe(true)
          return produced < items.length ? { done: false, value: items[produced++] } : { done: true, value: undefined }
        },
        async close() {},
      },
      {
        encode: (item) => item,
        send(batch) {
          if (batch.length > 1) expect(bytesOf(batch)).toBeLessThanOrEqual(4096)
          sent += batch.length
          toConsumer.push(() => expect(consumer.push(batch, bytesOf(batch))).toBeUndefined())
          return undefined
        },
        blocked: (grant) => void toConsumer.push(() => consumer.blocked(grant)),
        end: (failure) => void toConsumer.push(() => consumer.end(failure)),
      },
      limits,
    )
    const acknowledge = (count: number, grant: number): void => {
      if (grant === lastGrant && !isReviewing) acknowledgments++
      lastGrant = grant
      expect(grant).toBeLessThanOrEqual(budgetBytes)
      toProducer.push(() => {
        acknowledged += count
        expect(acknowledged).toBeLessThanOrEqual(read.length)
        granted = grant
        producer.acknowledge(count, grant)
      })
    }
    const consumer = new StreamConsumer({ acknowledge, cancel() {} }, budget, limits.readAhead)
    const readNext = async (): Promise<void> => {
      isReading = true
      const { done, value } = await consumer.next()
      if (done) isDone = true
      else read.push(value)
      isReading = false
    }

    /** A producer that has used up its time slice continues in a later turn. */
    const settle = async (): Promise<void> => {
      for (let before = -1; before !== produced; await turn()) before = produced
      if (sent !== produced || (produced < items.length && hasRoom()))
        expect.unreachable('the producer has paused early')
    }

    producer.acknowledge(0)
    await settle()
    while (!isDone) {
      const steps = [
        ...(isReading ? [] : [() => void readNext()]),
        ...[toConsumer, toProducer].filter(({ length }) => length > 0).map((queue) => () => queue.shift()?.()),
      ]
      if (steps.length === 0) expect.unreachable(`the stream has stalled after ${read.length} items`)
      random.pick(steps)()
      isReviewing = true
      clock.advance(random.chance(0.01) ? 1000 : random.pick([0, 0.1]))
      isReviewing = false
      await settle()
    }

    expect(read.map((item) => items.indexOf(item as Uint8Array<ArrayBuffer>))).toEqual(items.map((_, i) => i))
    expect(acknowledgments).toBeLessThanOrEqual(items.length / (WINDOW_ITEMS / 2) + bytesOf(items) / (WINDOW_BYTES / 2))
    expect(budget.freeBytes).toBe(budgetBytes)
  }
})

it('the reader of an aborted stream gets the error at once, instead of its unread items', async () => {
  const consumer = new StreamConsumer({ acknowledge() {}, cancel() {} }, { clock: new FakeClock(), freeBytes: 0 }, 64)
  const error = new Error('aborted')
  consumer.push([1, 2, 3], 10)
  expect(await consumer.next()).toEqual({ done: false, value: 1 })

  consumer.abort({ error })

  await expect(consumer.next()).rejects.toBe(error)
  expect(await consumer.next()).toMatchObject({ done: true })
})
