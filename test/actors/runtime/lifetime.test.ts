import { setImmediate } from 'node:timers/promises'
import { describe, expect, it, vi } from 'vitest'
import type { ActorRecord } from '../../../src/actors/records/record.ts'
import { type BackgroundHost, BackgroundWork } from '../../../src/actors/runtime/background.ts'
import type { HostedClass } from '../../../src/actors/runtime/hosted-class.ts'
import { ActorLifetime } from '../../../src/actors/runtime/lifetime.ts'
import type { Turn } from '../../../src/actors/runtime/turn.ts'
import { deferred } from '../../../src/base/wait.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

function liveActor(gracePeriod = 0) {
  const clock = new FakeClock()
  const onUnused = vi.fn()
  const lifetime = new ActorLifetime('Room:a', onUnused)
  const host = {
    environment: { clock },
    problems: { failed: vi.fn() },
    backgroundWork: new Set(),
    departure: { phase: 'running', isPastGrace: false, awaitCleanup: vi.fn() },
    workLost: vi.fn(),
  }
  const owner = { address: 'Room:a', type: { gracePeriod } as HostedClass }

  /** Requests background work in a turn that has succeeded, but is not committed yet. */
  const requestWork = () => {
    const result = deferred()
    const turn = { label: 'send', addEffect: () => {} } as unknown as Turn
    const work = new BackgroundWork(host as unknown as BackgroundHost, owner, lifetime, () => result.promise, turn)
    work.keep()
    const commit = (): Promise<void> => {
      work.committed()
      return setImmediate()
    }
    const finish = (error?: Error): Promise<void> => {
      if (error === undefined) result.resolve()
      else result.reject(error)
      return setImmediate()
    }
    return { commit, finish, signal: work.controller.signal }
  }
  const openStream = () => lifetime.guardStream((async function* () {})(), {} as ActorRecord)[Symbol.asyncIterator]()
  const losses = () => host.workLost.mock.calls.map(([, , outcome]) => outcome)
  return { clock, host, lifetime, losses, onUnused, openStream, requestWork }
}

describe('an actor', () => {
  it.for(['work', 'stream'])('becomes unused once its work and its stream have ended, the %s first', async (first) => {
    const { host, lifetime, onUnused, openStream, requestWork } = liveActor()
    const [work, stream] = [requestWork(), openStream()]
    await work.commit()
    const ends = [() => work.finish(), () => stream.return?.()]
    if (first === 'stream') ends.reverse()

    await ends[0]?.()
    expect([lifetime.keepsAlive, onUnused.mock.calls.length]).toEqual([true, 0])
    await ends[1]?.()
    expect([lifetime.keepsAlive, onUnused.mock.calls.length, host.backgroundWork.size]).toEqual([false, 1, 0])
  })

  it('fails a wait for its state when it stops, even if the wait has its own signal', async () => {
    const { lifetime } = liveActor()
    const wait = lifetime.waitFor(() => false, new AbortController().signal)
    lifetime.stop()
    await expect(wait).rejects.toMatchObject({ code: 'ERR_ACTOR_STOPPED' })
  })
})

describe('background work', () => {
  it('releases its actor when it fails', async () => {
    const { host, lifetime, requestWork } = liveActor()
    const [work, error] = [requestWork(), new Error('crash')]
    await work.commit()
    await work.finish(error)
    expect([lifetime.keepsAlive, host.problems.failed.mock.calls]).toEqual([
      false,
      [['Room:a', 'background work', error]],
    ])
  })

  it('is aborted when its actor stops, and the host then waits only for its cleanup', async () => {
    const { host, lifetime, losses, requestWork } = liveActor()
    const [finished, running] = [requestWork(), requestWork()]
    await Promise.all([finished.commit(), running.commit(), finished.finish()])
    lifetime.end()
    expect([finished.signal.aborted, running.signal.aborted, host.backgroundWork.size]).toEqual([false, true, 0])
    expect(host.departure.awaitCleanup).toHaveBeenCalledOnce()

    await running.finish(running.signal.reason)
    expect([losses(), host.problems.failed.mock.calls]).toEqual([[], []])
  })

  it('is reported as lost if its commit is never confirmed', () => {
    const { host, lifetime, losses, requestWork } = liveActor()
    requestWork()
    lifetime.end()
    expect([losses(), host.backgroundWork.size]).toEqual([[expect.stringContaining('did not start')], 0])
  })

  it.for([
    [0, 5000],
    [8000, 8000],
  ])('that starts after the stop, with a `gracePeriod` of %i ms, gets %i ms', async ([gracePeriod, limitMs = 0]) => {
    const { clock, lifetime, losses, requestWork } = liveActor(gracePeriod)
    const [brief, slow] = [requestWork(), requestWork()]
    lifetime.stop()
    await Promise.all([brief.commit(), slow.commit(), brief.finish()])
    lifetime.end()
    clock.advance(limitMs - 1)
    expect(slow.signal.aborted).toBe(false)

    clock.advance(1)
    expect(slow.signal.aborted).toBe(true)
    await slow.finish(new Error('cleanup failed'))
    expect(losses()).toEqual([`was aborted, because it outlasted its actor by ${limitMs} ms`])
  })
})
