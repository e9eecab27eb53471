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
  const barrier = new ReadBarrier({ catchUp, status: () => ({ sequence: 0 }) as EngineStatus }, clock)
  return { barrier, clock, requests }
}

describe('the read barrier', () => {
  it('names the server when a read times out, because a server has no loader', async () => {
    const clock = new FakeClock()
    const engine = { status: () => ({ server: { address: 'postgres://db' } }), catchUp: () => new Promise(() => {}) }
    const failed = expect(new ReadBarrier(engine, clock).wait(100)).rejects.toThrow('postgres://db did not confirm it')
    await clock.advance(100)
    await failed
  })

  it("retries reads until each caller's own timeout, and reports the last error", async () => {
    const { barrier, clock, requests } = manualBarrier()
    const [brief, patient] = [barrier.wait(500), barrier.wait(5000)]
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
    const early = Promise.all([barrier.wait(100), barrier.wait(500)])
    await setImmediate()
    const lateEnded = vi.fn()
    const late = [barrier.wait(100), barrier.wait(500)].map((read) => read.then(lateEnded))
    for (const request of requests) request.resolve()
    await early
    await setImmediate()
    expect(lateEnded).not.toHaveBeenCalled()

    for (const request of requests) request.resolve()
    await Promise.all(late)
    expect([requests.length, clock.pending]).toEqual([2, 0])
  })

  it('still serves a later read of its turn after the first was aborted', async () => {
    const { barrier, requests } = manualBarrier()
    await expect(barrier.wait(500, AbortSignal.abort('left'))).rejects.toBe('left')
    const read = barrier.wait(500)
    await setImmediate()

    expect(requests.map(({ signal }) => signal.aborted)).toEqual([false])
    requests[0]?.resolve()
    await read
  })

  it('sends no request if all its reads were aborted before it started', async () => {
    const { barrier, requests } = manualBarrier()
    await expect(barrier.wait(500, AbortSignal.abort('left'))).rejects.toBe('left')
    await setImmediate()
    expect(requests).toEqual([])
  })

  it("does not let one read's signal abort another read", async () => {
    const { barrier, requests } = manualBarrier()
    const controller = new AbortController()
    const [aborted, read] = [barrier.wait(500, controller.signal), barrier.wait(500)]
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
    barrier.wait(500).catch(failed)
    await setImmediate()
    requests[0]?.reject(new TsunagiError(code, 'permanent'))
    await setImmediate()
    expect([failed.mock.lastCall, clock.pending]).toMatchObject([[{ code }], 0])
  })
})
