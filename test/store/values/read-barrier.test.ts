import { setImmediate } from 'node:timers/promises'
import { describe, expect, it, vi } from 'vitest'
import { TsunagiError } from '../../../src/base/errors.ts'
import { type Deferred, deferred } from '../../../src/base/wait.ts'
import type { EngineStatus } from '../../../src/store/index.ts'
import { ReadBarrier } from '../../../src/store/values/read-barrier.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

/** A barrier on an engine whose requests the test answers. */
function manualBarrier() {
  const clock = new FakeClock()
  const requests: (Deferred<void> & { signal: AbortSignal })[] = []
  const catchUp = (signal: AbortSignal): Promise<void> => {
    const request = { ...deferred(), signal }
    requests.push(request)
    return request.promise
  }
  const barrier = new ReadBarrier({ catchUp, status: () => ({ sequence: 0 }) as EngineStatus }, clock, undefined)

  /** The time on the fake clock after which an unanswered read falls back. */
  const fallbackDelay = async (): Promise<number> => {
    const [startedAt, fellBack] = [clock.now(), vi.fn()]
    void barrier.wait().then(fellBack)
    for (await setImmediate(); fellBack.mock.calls.length === 0; await setImmediate()) clock.advance(25)
    return clock.now() - startedAt
  }
  return { barrier, clock, fallbackDelay, requests }
}

describe('the read barrier', () => {
  /** A barrier on an engine that never catches up. */
  function stalledBarrier() {
    const clock = new FakeClock()
    const status = { sequence: 0 }
    const requests: AbortSignal[] = []
    const engine = {
      isRejoining: false,
      status: () => status as EngineStatus,
      catchUp: (signal: AbortSignal) => new Promise<void>(() => requests.push(signal)),
    }
    return { clock, engine, status, requests, barrier: new ReadBarrier(engine, clock, 25) }
  }

  it('names the server when a strict read times out, because a server has no loader', async () => {
    const { barrier, clock, status } = stalledBarrier()
    Object.assign(status, { loader: undefined, server: { address: 'postgres://db' } })
    const failed = expect(barrier.waitStrictly(100)).rejects.toThrow('postgres://db did not confirm it')
    await clock.advance(100)
    await failed
  })

  it('sends one request for all reads of a turn, and gives up after the timeout', async () => {
    const { barrier, clock, requests } = stalledBarrier()
    const reads = [barrier.wait(), barrier.wait()]
    await setImmediate()
    expect(requests).toHaveLength(1)

    clock.advance(24)
    expect(requests[0]?.aborted).toBe(false)
    clock.advance(1)
    expect(await Promise.all(reads)).toEqual([false, false])
    expect(requests.map(({ aborted }) => aborted)).toEqual([true])
  })

  it('keeps waiting while writes arrive, for up to a second', async () => {
    const { barrier, clock, requests, status } = stalledBarrier()
    const read = barrier.wait()
    await setImmediate()
    expect(requests).toHaveLength(1)

    while (requests[0]?.aborted === false && clock.now() < 5000) {
      status.sequence++
      clock.advance(25)
    }
    expect([await read, clock.now()]).toEqual([false, 1000])
  })

  it('keeps waiting while the node is rejoining, for up to 30 s', async () => {
    const { barrier, clock, engine, requests } = stalledBarrier()
    engine.isRejoining = true
    const read = barrier.wait()
    await setImmediate()
    expect(requests).toHaveLength(1)

    clock.advance(29_999)
    expect(requests[0]?.aborted).toBe(false)
    clock.advance(250)
    expect(await read).toBe(false)
  })

  it('waits for the writes that follow a long rejoin', async () => {
    const { barrier, clock, engine, requests, status } = stalledBarrier()
    engine.isRejoining = true
    const read = barrier.wait()
    await setImmediate()
    expect(requests).toHaveLength(1)

    clock.advance(5025)
    engine.isRejoining = false
    status.sequence++
    clock.advance(250)
    expect(requests[0]?.aborted).toBe(false)
    clock.advance(25)
    expect(await read).toBe(false)
  })
})

describe('the read barrier without a `readTimeout`', () => {
  it('waits a second, and then only 25 ms until the loader replies, however late', async () => {
    const { fallbackDelay, requests } = manualBarrier()
    expect([await fallbackDelay(), await fallbackDelay(), await fallbackDelay()]).toEqual([1000, 25, 25])
    expect(requests.map(({ signal }) => signal.aborted)).toEqual([false, true, true])

    requests[0]?.resolve()
    expect(await fallbackDelay()).toBe(1000)
  })

  it('accepts a reply that arrived while this process was blocked', async () => {
    const { barrier, clock, requests } = manualBarrier()
    const read = barrier.wait()
    await setImmediate()

    vi.spyOn(clock, 'now').mockReturnValue(2000)
    clock.advance(1000)
    requests[0]?.resolve()
    expect(await read).toBe(true)
  })

  it("retries strict reads until each caller's own timeout, and reports the last error", async () => {
    const { barrier, clock, requests } = manualBarrier()
    const [brief, patient] = [barrier.waitStrictly(500), barrier.waitStrictly(5000)]
    const cause = new Error('no quorum')
    await setImmediate()
    requests[0]?.reject(cause)
    await setImmediate()

    clock.advance(500)
    await expect(brief).rejects.toMatchObject({ code: 'ERR_TIMEOUT', cause })
    await setImmediate()
    expect(requests.map(({ signal }) => signal.aborted)).toEqual([false, false])
    clock.advance(4500)
    await expect(patient).rejects.toThrow('after 5000 ms: no quorum')
    expect(requests[1]?.signal.aborted).toBe(true)
  })
})

describe('a batch of reads', () => {
  it('takes no further reads once its request has started, because they may follow a newer write', async () => {
    const { barrier, clock, requests } = manualBarrier()
    const early = Promise.all([barrier.wait(), barrier.waitStrictly(500)])
    await setImmediate()
    const lateEnded = vi.fn()
    const late = [barrier.wait(), barrier.waitStrictly(500)].map((read) => read.then(lateEnded))
    for (const request of requests) request.resolve()
    await early
    await setImmediate()
    expect(lateEnded).not.toHaveBeenCalled()

    for (const request of requests) request.resolve()
    await Promise.all(late)
    expect([requests.length, clock.pending]).toEqual([4, 0])
  })

  it('falls back at once if its request fails', async () => {
    const { barrier, requests } = manualBarrier()
    const read = barrier.wait()
    await setImmediate()
    requests[0]?.reject(new Error('no loader'))
    expect(await read).toBe(false)
  })
})

describe('a batch of strict reads', () => {
  it('still serves a later read of its turn after the first was aborted', async () => {
    const { barrier, requests } = manualBarrier()
    await expect(barrier.waitStrictly(500, AbortSignal.abort('left'))).rejects.toBe('left')
    const read = barrier.waitStrictly(500)
    await setImmediate()

    expect(requests.map(({ signal }) => signal.aborted)).toEqual([false])
    requests[0]?.resolve()
    await read
  })

  it('sends no request if all its reads were aborted before it started', async () => {
    const { barrier, requests } = manualBarrier()
    await expect(barrier.waitStrictly(500, AbortSignal.abort('left'))).rejects.toBe('left')
    await setImmediate()
    expect(requests).toEqual([])
  })

  it("does not let one read's signal abort another read", async () => {
    const { barrier, requests } = manualBarrier()
    const controller = new AbortController()
    const [aborted, read] = [barrier.waitStrictly(500, controller.signal), barrier.waitStrictly(500)]
    await setImmediate()
    controller.abort('left')
    await expect(aborted).rejects.toBe('left')

    expect(requests.map(({ signal }) => signal.aborted)).toEqual([false])
    requests[0]?.resolve()
    await read
  })

  it.for(['ERR_CLOSED', 'ERR_STORE_REFUSED'] as const)('fails with %s instead of retrying', async (code) => {
    const { barrier, clock, requests } = manualBarrier()
    const failed = vi.fn()
    barrier.waitStrictly(500).catch(failed)
    await setImmediate()
    requests[0]?.reject(new TsunagiError(code, 'permanent'))
    await setImmediate()
    expect([failed.mock.lastCall, clock.pending]).toMatchObject([[{ code }], 0])
  })

  it('ends an outage for the other reads when it succeeds', async () => {
    const { barrier, fallbackDelay, requests } = manualBarrier()
    await fallbackDelay()
    const read = barrier.waitStrictly(500)
    await setImmediate()
    requests[1]?.resolve()
    await read

    expect(requests[0]?.signal.aborted).toBe(true)
    expect(await fallbackDelay()).toBe(1000)
    // The next outage keeps a request open too.
    expect(requests[2]?.signal.aborted).toBe(false)
  })
})

it('a probe that has failed is replaced by the next read that times out', async () => {
  const { fallbackDelay, requests } = manualBarrier()
  await fallbackDelay()
  requests[0]?.reject(new Error('disconnected'))
  await setImmediate()
  expect([await fallbackDelay(), await fallbackDelay()]).toEqual([25, 25])
  expect(requests.slice(1).map(({ signal }) => signal.aborted)).toEqual([false, true])
})
