import { describe, expect, it } from 'vitest'
import { STOP_METHOD } from '../../../src/actors/protocol/wire.ts'
import { deferred } from '../../../src/base/wait.ts'
import { ADDRESS, type Body, type Setup, startLoneHost } from '../lone-host.ts'

const IDLE_MS = 1000

function liveActor(setup: Setup = {}) {
  const lone = startLoneHost({ idleTimeout: IDLE_MS, ...setup })

  /** Background work that lasts until the test ends it. `start` is a method that requests it. */
  function newWork() {
    const result = deferred()
    let controller: AbortController | undefined
    const start: Body = (self) => {
      self.state.items.push('work')
      controller = self.runInBackground(() => result.promise)
    }
    const finish = (error?: unknown): Promise<void> => {
      if (error === undefined) result.resolve()
      else result.reject(error)
      return lone.settle()
    }
    return { finish, signal: () => controller?.signal, start }
  }

  async function survivesIdleTimeout(): Promise<boolean> {
    await lone.pass(2 * IDLE_MS)
    return lone.host.isRunning(ADDRESS)
  }

  function stop(): Promise<void> {
    lone.deliver(STOP_METHOD)
    return lone.settle()
  }
  return { ...lone, newWork, stop, survivesIdleTimeout }
}

describe('an actor', () => {
  it.for(['work', 'stream'])('becomes idle once its work and its stream have ended, the %s first', async (first) => {
    const { call, host, newWork, survivesIdleTimeout } = liveActor()
    const work = newWork()
    await call(work.start)
    const stream = (await call(async function* () {})) as AsyncIterator<unknown>
    const ends = [() => work.finish(), () => stream.return?.()]
    if (first === 'stream') ends.reverse()

    await ends[0]?.()
    expect([await survivesIdleTimeout(), await host.release(ADDRESS)]).toEqual([true, false])
    await ends[1]?.()
    expect(await survivesIdleTimeout()).toBe(false)
  })

  it('fails a wait for its state when it stops, even if the wait has its own signal', async () => {
    const { call, stop } = liveActor()
    let failure: unknown
    await call(
      (self) => void self.waitForState(() => false, new AbortController().signal).catch((it) => (failure = it)),
    )
    await stop()
    expect(failure).toMatchObject({ code: 'ERR_ACTOR_STOPPED' })
  })
})

describe('background work', () => {
  it('that fails is logged, and lets its actor become idle', async () => {
    const { call, logged, newWork, survivesIdleTimeout } = liveActor()
    const work = newWork()
    await call(work.start)
    await work.finish(new Error('crash'))
    expect([await survivesIdleTimeout(), logged]).toEqual([false, [expect.stringMatching(/background work.*crash/)]])
  })

  it('is aborted when its actor stops, and may then end with the reason of its signal', async () => {
    const { call, logged, newWork, stop } = liveActor()
    const [finished, running] = [newWork(), newWork()]
    await call(finished.start)
    await call(running.start)
    await finished.finish()
    await stop()
    expect([finished.signal()?.aborted, running.signal()?.aborted]).toEqual([false, true])

    await running.finish(running.signal()?.reason)
    expect(logged).toEqual([])
  })

  it('delays a shutdown after it has been aborted, until it has cleaned up', async () => {
    const { call, newWork, pass, shutdown, stop } = liveActor()
    const work = newWork()
    await call(work.start)
    void shutdown.run(Number.POSITIVE_INFINITY, async () => {})
    await stop()
    expect(shutdown.has('cleanup')).toBe(true)

    await work.finish()
    await pass(100)
    expect(shutdown.has('cleanup')).toBe(false)
  })

  it('is reported as lost if its commit is never confirmed', async () => {
    const { call, holdCommits, host, logged, newWork } = liveActor()
    await call()
    holdCommits()
    await call(newWork().start)
    host.evict(ADDRESS)
    expect(logged).toEqual([expect.stringContaining('did not start')])
  })

  it.for([
    [0, 5000],
    [8000, 8000],
  ])('that starts after the stop, with a `gracePeriod` of %i ms, gets %i ms', async ([gracePeriod, limitMs = 0]) => {
    const onStop: Body = (self) => [brief.start(self), slow.start(self)]
    const { call, logged, newWork, pass, stop } = liveActor({ gracePeriod, onStop })
    const [brief, slow] = [newWork(), newWork()]
    await call()
    await stop()
    await brief.finish()
    await pass(limitMs - 1)
    expect([slow.signal()?.aborted, logged]).toEqual([false, []])

    await pass(1)
    expect([brief.signal()?.aborted, slow.signal()?.aborted]).toEqual([false, true])
    await pass(1000)
    await slow.finish(new Error('cleanup failed'))
    expect(logged).toEqual([expect.stringContaining(`was aborted, because it outlasted its actor by ${limitMs} ms`)])
  })
})
