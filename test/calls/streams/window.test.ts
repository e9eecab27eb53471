/** @module-tag slow */
import { setImmediate as turn } from 'node:timers/promises'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { expect, it, vi } from 'vitest'
import { StreamConsumer, StreamProducer } from '../../../src/calls/streams/flow-control.ts'
import { WINDOW_BYTES as MiB, toWindowLimits } from '../../../src/calls/streams/window.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

const CHUNK = new Uint8Array(MiB / 16)
const ROUND_TRIP_MS = 20

function connection(freeBytes = 64 * MiB) {
  return { clock: new FakeClock(), freeBytes }
}

/** An endless stream of 64 KiB chunks. Its acknowledgements take a round trip, which passes while the reader waits. */
function openStream(budget: ReturnType<typeof connection>, sourceMs = 0) {
  const acks: [count: number, grant: number][] = []
  let [produced, read] = [0, 0]

  const next = async () => {
    // A slow source has an item only when the reader is already waiting for it.
    while (sourceMs > 0 && produced > read) await turn()
    budget.clock.advance(sourceMs)
    produced++
    return { done: false, value: CHUNK }
  }
  const producer = new StreamProducer(
    { next, close: async () => {} },
    {
      encode: (item) => item,
      send: (items) => void expect(consumer.push(items, CHUNK.length)).toBeUndefined(),
      blocked: (grant) => consumer.blocked(grant),
      end() {},
    },
    toWindowLimits(undefined, undefined),
  )
  const control = {
    acknowledge: (count: number, grant: number) => acks.push([count, grant]),
    cancel: () => producer.stop(),
  }
  const consumer = new StreamConsumer(control, budget, 8192)

  const deliver = async (): Promise<void> => {
    for (const ack of acks.splice(0)) producer.acknowledge(...ack)
    for (let before = -1; before !== produced; await turn()) before = produced
  }
  acks.push([0, 0])
  return {
    consumer,
    /** Reads chunks, works on each one synchronously, and returns how many bytes the producer then gets ahead. */
    async read(count: number, workMs = 0): Promise<number> {
      for (const end = read + count; read < end; read++) {
        const isWaiting = !consumer.hasItem
        const step = consumer.next()
        if (isWaiting) {
          budget.clock.advance(ROUND_TRIP_MS)
          await deliver()
        }
        await step
        budget.clock.advance(workMs)
      }
      consumer.acknowledge()
      await deliver()
      return (produced - read) * CHUNK.length
    },
  }
}

it('a window grows fourfold whenever its reader has emptied it and waits, up to 16 MiB', async () => {
  const stream = openStream(connection())
  const windows: number[] = []
  for (const count of [1, 17, 65, 1000]) windows.push((await stream.read(count)) / MiB)
  expect(windows).toEqual([1, 4, 16, 16])
})

it('a slow reader keeps the initial window, even though it runs out of items', async () => {
  expect(await openStream(connection()).read(200, ROUND_TRIP_MS)).toBe(MiB)
})

it('a reader that waits for a slow source takes nothing from the budget', async () => {
  const budget = connection()
  const stream = openStream(budget, 1)
  await stream.read(100)
  expect(budget.freeBytes).toBe(64 * MiB)
  await stream.consumer.close()
})

it('the streams of a connection share a budget, and keep working without it', async () => {
  const budget = connection(20 * MiB)
  const streams = [openStream(budget), openStream(budget), openStream(budget)] as const
  const windows: number[] = []
  for (const stream of streams) windows.push((await stream.read(100)) / MiB)
  expect([windows, budget.freeBytes]).toEqual([[16, 4, 1], 0])

  await streams[0].consumer.close()
  expect(await streams[2].read(100)).toBe(16 * MiB)
})

it('a reader that stops holds the budget for its unread items, and returns to the initial window as it reads them', async () => {
  const budget = connection()
  const stream = openStream(budget)
  await stream.read(100)

  budget.clock.advance(60_000)
  expect([await stream.read(0), budget.freeBytes]).toEqual([16 * MiB, 48 * MiB])
  expect([await stream.read(300, 100), budget.freeBytes]).toEqual([MiB, 64 * MiB])
})

it('a stream that has ended holds the budget until its items are read', async () => {
  const budget = connection()
  const { consumer, read } = openStream(budget)
  await read(100)

  consumer.end()
  expect(budget.freeBytes).toBe(48 * MiB)
  while (!(await consumer.next()).done);
  expect(budget.freeBytes).toBe(64 * MiB)
})

it('a stream that has ended and is abandoned returns its budget', async () => {
  setFlagsFromString('--expose-gc')
  const collectGarbage: () => void = runInNewContext('gc')
  const budget = connection()
  await (async () => {
    const { consumer, read } = openStream(budget)
    await read(100)
    consumer.end()
  })()

  await vi.waitFor(() => {
    collectGarbage()
    expect(budget.freeBytes).toBe(64 * MiB)
  }, 20_000)
})

it.each([Number.NaN, -1, 'more', undefined])('a request for a grant of %s is ignored', async (grant) => {
  const budget = connection()
  const consumer = new StreamConsumer({ acknowledge() {}, cancel() {} }, budget, 8192)
  consumer.push([1], 1)
  void Promise.all([consumer.next(), consumer.next()])
  consumer.blocked(grant)
  expect(budget.freeBytes).toBe(64 * MiB)
})
