import { describe, expect, it } from 'vitest'
import { AsyncQueue } from '../../src/base/queue.ts'

/** Closes a queue, and returns its items, followed by the code of its error. */
async function drain(queue: AsyncQueue<number>) {
  const seen: unknown[] = []
  queue.close()
  try {
    for await (const item of queue) seen.push(item)
  } catch (error) {
    seen.push((error as { code: string }).code)
  }
  return seen
}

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

  it('throws once, after the buffered items, if its capacity is exceeded', async () => {
    const queue = new AsyncQueue<number>({ capacity: 2 })
    for (const item of [1, 2, 3, 4]) queue.push(item)
    expect(await drain(queue)).toEqual([1, 2, 'ERR_LIMIT'])
    expect(await drain(queue)).toEqual([])
  })

  it('holds a large burst by default', async () => {
    const queue = new AsyncQueue<number>()
    const burst = Array.from({ length: 20_000 }, (_, i) => i)
    for (const item of burst) queue.push(item)
    expect(await drain(queue)).toEqual(burst)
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

describe('the queues of a node', () => {
  const item = (value: number, bytes = 400) => ({ bytes, open: () => value })
  const queues = () => {
    const limits = { mailboxBytes: 1000 }
    return () => new AsyncQueue<number>({ limits })
  }

  it('keep an oversized item, and regain the room of the items that were read', async () => {
    const queue = queues()()
    queue.pushShared(item(1, 5000))
    await queue.next()
    for (const value of [2, 3]) queue.pushShared(item(value))
    expect(await drain(queue)).toEqual([2, 3])
  })

  it('pay once for an item that they share', async () => {
    const all = Array.from({ length: 5 }, queues())
    for (const shared of [item(1), item(2)]) for (const queue of all) queue.pushShared(shared)
    for (const queue of all) expect(await drain(queue)).toEqual([1, 2])
  })

  it('fail the fullest when their budget is used up, which makes room for the others', async () => {
    const open = queues()
    const [stalled, healthy] = [open(), open()]
    for (const value of [1, 2]) stalled.pushShared(item(value))
    for (const value of [3, 4, 5]) healthy.pushShared(item(value, 200))
    expect([await drain(stalled), await drain(healthy)]).toEqual([
      [1, 2, 'ERR_LIMIT'],
      [3, 4, 5],
    ])
  })

  it('do not pay for a queue that is closed', async () => {
    const open = queues()
    const [closed, other] = [open(), open()]
    closed.pushShared(item(1, 900))
    closed.close()
    for (const value of [2, 3]) other.pushShared(item(value))
    expect([await drain(closed), await drain(other)]).toEqual([[1], [2, 3]])
  })

  it('do not pile up the buffers of readers that never come back', async () => {
    const stalled = Array.from({ length: 3 }, queues())
    for (const queue of stalled) for (const value of [1, 2]) queue.pushShared(item(value, 1000))
    expect(await Promise.all(stalled.map(drain))).toEqual([['ERR_LIMIT'], ['ERR_LIMIT'], [1, 'ERR_LIMIT']])
  })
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
