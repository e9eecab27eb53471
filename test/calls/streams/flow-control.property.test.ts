import { setImmediate as turn } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { StreamConsumer, StreamProducer, WINDOW_BYTES } from '../../../src/calls/streams/flow-control.ts'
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
    const [windowItems, sizes] = [random.pick([1, 2, 5, 16, 64]), random.pick(SIZES)]
    const windowBytes = random.pick([WINDOW_BYTES, 3 * WINDOW_BYTES])
    const items = Array.from({ length: 80 }, () => MEMORY.subarray(0, random.pick(sizes)))
    /** The messages under way in each direction. */
    const [toConsumer, toProducer]: [(() => void)[], (() => void)[]] = [[], []]
    const read: unknown[] = []
    let [produced, sent, acknowledged, acknowledgments, isReading, isDone] = [0, 0, 0, 0, false, false]

    const hasRoom = (): boolean =>
      produced - acknowledged < windowItems && bytesOf(items.slice(acknowledged, produced)) < windowBytes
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
        end: (failure) => void toConsumer.push(() => consumer.end(failure)),
      },
      windowItems,
      windowBytes,
    )
    const acknowledge = (count: number): void => {
      acknowledgments++
      toProducer.push(() => {
        acknowledged += count
        expect(acknowledged).toBeLessThanOrEqual(read.length)
        producer.acknowledge(count)
      })
    }
    const consumer = new StreamConsumer({ acknowledge, cancel() {} }, windowItems)
    const readNext = async (): Promise<void> => {
      isReading = true
      const { done, value } = await consumer.next()
      if (done) isDone = true
      else read.push(value)
      isReading = false
    }

    producer.acknowledge(0)
    await turn()
    while (!isDone) {
      const steps = [
        ...(isReading ? [] : [() => void readNext()]),
        ...[toConsumer, toProducer].filter(({ length }) => length > 0).map((queue) => () => queue.shift()?.()),
      ]
      if (steps.length === 0) expect.unreachable(`the stream has stalled after ${read.length} items`)
      if (sent !== produced || (produced < items.length && hasRoom()))
        expect.unreachable('the producer has paused early')
      random.pick(steps)()
      await turn()
    }

    expect(read.map((item) => items.indexOf(item as Uint8Array<ArrayBuffer>))).toEqual(items.map((_, i) => i))
    expect(acknowledgments).toBeLessThanOrEqual(items.length / (windowItems / 2) + bytesOf(items) / (WINDOW_BYTES / 2))
  }
})

it('the reader of an aborted stream gets the error at once, instead of its unread items', async () => {
  const consumer = new StreamConsumer({ acknowledge() {}, cancel() {} })
  const error = new Error('aborted')
  consumer.push([1, 2, 3], 10)
  expect(await consumer.next()).toEqual({ done: false, value: 1 })

  consumer.abort({ error })

  await expect(consumer.next()).rejects.toBe(error)
  expect(await consumer.next()).toMatchObject({ done: true })
})
