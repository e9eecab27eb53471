/**
 * @module-tag isolated
 * @module-tag slow
 */
import { once } from 'node:events'
import { createReadStream } from 'node:fs'
import { Readable } from 'node:stream'
import { setTimeout } from 'node:timers/promises'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { describe, expect, it, vi } from 'vitest'
import { systemClock } from '../../../src/base/clock.ts'
import { deferred } from '../../../src/base/wait.ts'
import { StreamConsumer } from '../../../src/calls/streams/flow-control.ts'
import type { TsunagiNode } from '../../../src/start/tsunagi-node.ts'
import type { TestClusterOptions } from '../../../src/testing/cluster.ts'
import { failure } from '../../erlang/kernel/rpc/failure.ts'
import { clusterOf, knowsProviders, roundTrip, toArray } from '../support.ts'

class Feed {
  produced = 0
  readonly stopped = deferred()

  async *count(limit: number) {
    try {
      while (this.produced < limit) yield ++this.produced
    } finally {
      this.stopped.resolve()
    }
  }

  async *blocks(bytes: number) {
    try {
      while (++this.produced > 0) yield new Uint8Array(bytes)
    } finally {
      this.stopped.resolve()
    }
  }

  async *waitFor(signal: AbortSignal) {
    yield 'waiting'
    await once(signal, 'abort')
    this.stopped.resolve()
  }

  async *failAfter(item: string) {
    yield item
    throw new RangeError('no more')
  }

  async lines(): Promise<AsyncIterable<string>> {
    return Readable.from(['a', 'b'])
  }

  single(): number {
    return 1
  }
}

const ENDLESS = Number.MAX_SAFE_INTEGER

async function setup(where = 'another node', options: TestClusterOptions = {}) {
  const cluster = await clusterOf(2, options)
  const [caller, other] = cluster.nodes
  const callee = where === 'the same node' ? caller : other
  const feed = new Feed()
  callee.expose({ feed })
  return { cluster, caller, callee, feed, remote: caller.proxy<Feed>('feed') }
}

describe.each(['another node', 'the same node'])('a stream from %s', (where) => {
  it('delivers every item in order', async () => {
    const { remote } = await setup(where)
    expect(await toArray(remote.count(1000))).toEqual(Array.from({ length: 1000 }, (_, i) => i + 1))
  })

  it('can be closed after it has failed to open', async () => {
    const { remote } = await setup(where)
    const iterator = (remote as unknown as { absent(): AsyncGenerator }).absent()[Symbol.asyncIterator]()

    await expect(iterator.next()).rejects.toThrow('absent')
    expect(await iterator.return(undefined)).toEqual({ done: true, value: undefined })
  })

  it('can come from any async iterable, and can be awaited first', async () => {
    const { remote } = await setup(where)
    const lines = await remote.lines()

    const steps = await Promise.all([lines.next(), lines.next(), lines.next()])
    expect(steps.map(({ value, done }) => (done ? 'done' : value))).toEqual(['a', 'b', 'done'])
  })

  it('stays at most 64 items ahead of a slow consumer', async () => {
    const { caller, feed, remote } = await setup(where)
    const stream = await remote.count(ENDLESS)
    await stream.next()
    await vi.waitFor(() => expect(feed.produced).toBe(64), 10_000)
    await roundTrip(caller)
    expect(feed.produced).toBe(64)
  })

  it('stays about 1 MiB ahead of a slow consumer, and still passes larger items', async () => {
    const { caller, feed, remote } = await setup(where)
    const stream = await remote.blocks(300_000)
    await stream.next()
    await vi.waitFor(() => expect(feed.produced).toBe(4), 10_000)
    await roundTrip(caller)
    expect(feed.produced).toBe(4)

    const large = await remote.blocks(1_500_000)
    for (let i = 0; i < 3; i++) expect((await large.next()).value.length).toBe(1_500_000)
  })

  it('stops the generator when the consumer leaves the loop', async () => {
    const { feed, remote } = await setup(where)
    for await (const item of remote.count(ENDLESS)) if (item === 3) break

    await feed.stopped.promise
    expect(feed.produced).toBeLessThanOrEqual(64)
  })

  it('throws the reason of a signal that aborts, and aborts the signal of the generator', async () => {
    const { feed, remote } = await setup(where)
    const controller = new AbortController()
    const stream = await remote.waitFor(controller.signal)
    await stream.next()

    const next = stream.next()
    controller.abort('enough')
    await expect(next).rejects.toBe('enough')
    await feed.stopped.promise
    expect((await stream.next()).done).toBe(true)
  })

  it('throws the error of the generator after the earlier items', async () => {
    const { caller, remote } = await setup(where)
    const stream = await remote.failAfter('first')

    expect((await stream.next()).value).toBe('first')
    await roundTrip(caller)
    await expect(stream.next()).rejects.toEqual(new RangeError('no more'))
  })
})

describe('a stream', () => {
  it('fails with ERR_LIMIT for an item that is too large for the caller, and stops the generator', async () => {
    const { feed, remote } = await setup('another node', { limits: { fragmentedBytes: 1_000_000 } })

    await expect(toArray(remote.blocks(2_000_000))).rejects.toMatchObject({ code: 'ERR_LIMIT' })
    await feed.stopped.promise
    expect(await remote.single()).toBe(1)
  })

  it('fails when its provider crashes, even if it is idempotent', async () => {
    const { caller, callee, cluster } = await setup()
    const stream = await caller.proxy<Feed>('feed', { idempotent: true }).count(ENDLESS)
    await stream.next()
    await cluster.stop(callee)

    await expect(toArray(stream)).rejects.toMatchObject({ code: 'ERR_NOCONNECTION' })
  })

  it('stops the generator when the consumer crashes', async () => {
    const { caller, cluster, feed, remote } = await setup()
    const stream = await remote.count(ENDLESS)
    await stream.next()
    await cluster.stop(caller)

    await feed.stopped.promise
    await expect(toArray(stream)).rejects.toThrow(/no connection|is closed/)
  })

  it('stops the generator when the consumer drops its iterator', async () => {
    setFlagsFromString('--expose-gc')
    const collectGarbage: () => void = runInNewContext('gc')
    const { feed, remote } = await setup()
    let isStopped = false
    void feed.stopped.promise.then(() => (isStopped = true))

    await remote.count(ENDLESS).then((stream) => stream.next())
    await vi.waitFor(() => {
      collectGarbage()
      expect(isStopped).toBe(true)
    }, 20_000)
  })

  it('passes on the error of a Node.js stream that fails before the first read', async () => {
    const { caller, callee } = await setup()
    const files = { read: (): AsyncIterable<Buffer> => createReadStream(new URL('missing', import.meta.url)) }
    callee.expose({ files })
    const stream = await caller.proxy<typeof files>('files').read()
    await setTimeout(50)

    await expect(stream.next()).rejects.toMatchObject({ code: 'ENOENT' })
  })

  it('destroys a Node.js stream that is returned after the caller has given up', async () => {
    const { caller, callee } = await setup()
    const source = Readable.from(['never read'])
    const files = { read: (signal: AbortSignal) => once(signal, 'abort').then(() => source) }
    callee.expose({ files })
    await knowsProviders(caller)

    await failure(caller.proxy<typeof files>('files').read(AbortSignal.timeout(1)))
    await vi.waitFor(() => expect(source.destroyed).toBe(true), 10_000)
  })

  it('reports a failed call, or a result that is not a stream, in the loop', async () => {
    const { caller } = await setup()
    const remote = caller.proxy('feed')

    await expect(toArray(remote.missing?.() as never)).rejects.toMatchObject({ code: 'ERR_RPC_UNDEF' })
    await expect(toArray(remote.single?.() as never)).rejects.toThrow('did not return an async iterable')
  })

  it('is returned as a list through rpc, up to a limit', async () => {
    const { caller, callee, feed } = await setup()
    expect(await caller.rpc(callee.name, 'feed', 'count', [3])).toEqual([1, 2, 3])

    const error = await failure(caller.rpc(callee.name, 'feed', 'count', [ENDLESS], { timeout: 30_000 }))
    expect(error.message).toContain('a stream of more than 10000 items cannot be returned as a list')
    expect(feed.produced).toBe(10_004)
  })

  it('does not buffer items beyond its window', () => {
    const consumer = new StreamConsumer({ acknowledge() {}, cancel() {} }, { clock: systemClock, freeBytes: 0 }, 8192)
    const accepted = Array.from({ length: 100 }, (_, i) => consumer.push([i], 1) === undefined)

    expect(accepted.filter(Boolean)).toHaveLength(64)
  })
})

describe('a stream over a connection that is full for a while', () => {
  const limits = { linkHighWater: 10_000, linkMax: 20_000 }

  /** Pauses `to`, and sends to it until the connection rejects messages. */
  function fill(cluster: { pause(node: TsunagiNode): void }, from: TsunagiNode, to: TsunagiNode): void {
    cluster.pause(to)
    expect(() => {
      for (let i = 0; i < 10_000; i++) from.send({ name: 'nobody', node: to.name }, new Uint8Array(5000))
    }).toThrow(expect.objectContaining({ code: 'ERR_LINK_FULL' }))
  }

  it('continues although its acknowledgements could not be sent', async () => {
    const { cluster, caller, callee, feed, remote } = await setup('another node', { limits })
    const stream = await remote.count(100)
    await vi.waitFor(() => expect(feed.produced).toBe(64), 10_000)
    await roundTrip(caller)

    fill(cluster, caller, callee)
    for (let i = 0; i < 64; i++) await stream.next()
    cluster.resume(callee)

    expect(await toArray(stream)).toHaveLength(36)
  })

  it('ends although the end could not be sent', async () => {
    const { cluster, caller, callee } = await setup('another node', { limits })
    const mayEnd = deferred()
    const single = {
      async *item() {
        yield 1
        await mayEnd.promise
      },
    }
    callee.expose({ single })
    const stream = await caller.proxy<typeof single>('single').item()
    await stream.next()

    fill(cluster, callee, caller)
    mayEnd.resolve()
    // All microtasks have run by then, so the generator has returned.
    await setTimeout()
    cluster.resume(caller)

    expect(await stream.next()).toEqual({ done: true, value: undefined })
  })
})

it('items of mixed sizes from a reused buffer arrive intact, in order, and before an error', async () => {
  const [caller, provider] = (await clusterOf(2, { limits: { linkHighWater: 10_000, linkMax: 2_000_000 } })).nodes
  const sizes = Array.from({ length: 250 }, (_, i) => (i % 50 === 9 ? 600_000 : i % 7 === 0 ? 5000 : 300))
  async function* reuse(chunks: AsyncIterable<{ length: number }> | { length: number }[]) {
    const buffer = Buffer.alloc(600_000)
    let i = 0
    for await (const { length } of chunks) yield buffer.subarray(0, length).fill(i++)
  }
  async function* echo(chunks: AsyncIterable<Uint8Array>) {
    yield* reuse(chunks)
    throw new Error('last')
  }
  provider.expose({ feed: { echo } })

  const stream = await caller.proxy<{ echo: typeof echo }>('feed').echo(reuse(sizes.map((length) => ({ length }))))
  for (const [i, size] of sizes.entries()) expect(Buffer.alloc(size, i).equals((await stream.next()).value)).toBe(true)
  await expect(stream.next()).rejects.toThrow('last')
})
