import { describe, expect, it } from 'vitest'
import { AsyncQueue } from '../../src/base/queue.ts'

describe('an async queue', () => {
  it('delivers items to waiting readers in order, and buffers the rest', async () => {
    const queue = new AsyncQueue<number>()
    const waiting = [queue.next(), queue.next()]
    for (const item of [1, 2, 3]) queue.push(item)
    expect(queue.length).toBe(1)
    expect([await waiting[0], await waiting[1], await queue.next()]).toEqual(
      [1, 2, 3].map((value) => ({ value, done: false })),
    )
  })

  it('drops the oldest items above its capacity, and counts them', async () => {
    const queue = new AsyncQueue<number>({ capacity: 2 })
    for (const item of [1, 2, 3, 4]) queue.push(item)
    expect(queue.dropped).toBe(2)
    queue.close()
    const seen: number[] = []
    for await (const item of queue) seen.push(item)
    expect(seen).toEqual([3, 4])
  })

  it('holds 1,000 items by default', () => {
    const queue = new AsyncQueue<number>()
    for (let i = 0; i < 1001; i++) queue.push(i)
    expect([queue.length, queue.dropped]).toEqual([1000, 1])
  })

  it('closes once: by close, by its reader, by disposal or by its signal', async () => {
    const abort = new AbortController()
    let ends = 0
    const make = () => new AsyncQueue<number>({ signal: abort.signal, onClose: () => ends++ })
    const closed = make()
    closed.close()
    closed.close()
    const left = make()
    left.push(1)
    for await (const _ of left) break
    const disposed = make()
    await disposed[Symbol.asyncDispose]()
    const aborted = make()
    aborted.push(1)
    const waits = make().next()
    abort.abort()
    expect(await waits).toEqual({ value: undefined, done: true })
    expect(await aborted.next()).toEqual({ value: undefined, done: true })
    expect(ends).toBe(5)
    for (const queue of [closed, left, disposed, aborted]) {
      queue.push(9)
      expect(queue.closed).toBe(true)
      expect((await queue.next()).done).toBe(true)
    }
  })

  it('is closed from the start if its signal has aborted', async () => {
    const queue = new AsyncQueue<number>({ signal: AbortSignal.abort() })
    queue.push(1)
    expect(await queue.next()).toEqual({ value: undefined, done: true })
  })
})

it('a queue keeps one oversized item, and regains the room of the items that were read', async () => {
  const queue = new AsyncQueue<string>({ maxBytes: 1000 })
  queue.push('x'.repeat(5000))
  expect(queue.length).toBe(1)
  await queue.next()
  for (const item of ['a', 'b']) queue.push(item)
  expect([queue.length, queue.dropped]).toEqual([2, 0])
})

it.each([
  ['returns', 0],
  ['disposes of it', 1],
])('a queue closes and stops following its signal when its reader %s', async (how, kept) => {
  const controller = new AbortController()
  const queue = new AsyncQueue<number>({ signal: controller.signal })
  queue.push(1)
  await (how === 'returns' ? queue.return() : queue[Symbol.asyncDispose]())
  expect([queue.closed, queue.length]).toEqual([true, kept])
  controller.abort()
  expect(queue.length).toBe(kept)
})
