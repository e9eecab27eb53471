import { expect, it, vi } from 'vitest'
import { WorkerRequests } from '../../../src/adapters/bullmq/worker-requests.ts'
import { yieldToEventLoop } from '../../../src/base/timers.ts'
import { deferred } from '../../../src/base/wait.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

it('a closing worker gives up after 15 seconds without a reply, until the next reply', async () => {
  const [clock, requests, late] = [new FakeClock(), new WorkerRequests(), deferred()]
  const giveUp = vi.fn(() => new Error('silent'))
  const unanswered = requests.track(late.promise)
  requests.limit(clock, giveUp)
  clock.advance(14_999)
  await requests.track(Promise.resolve())
  await yieldToEventLoop()

  clock.advance(14_999)
  const second = requests.track(late.promise)
  expect(giveUp).not.toHaveBeenCalled()
  clock.advance(1)
  const rejected = [unanswered, second, requests.track(late.promise)]
  await Promise.all(rejected.map((request) => expect(request).rejects.toThrow('silent')))

  late.resolve()
  await yieldToEventLoop()
  expect(clock.pending).toBe(0)
  expect(await requests.track(Promise.resolve('reply'))).toBe('reply')

  void requests.track(new Promise(() => {}))
  requests.close()
  expect(clock.pending).toBe(0)
})

it.each(['request', 'limit'])(
  'a closing worker waits from its first request or its limit, if the %s is later',
  async (later) => {
    const [clock, requests] = [new FakeClock(), new WorkerRequests()]
    const limit = () => requests.limit(clock, () => new Error('silent'))
    if (later === 'request') limit()
    const unanswered = requests.track(new Promise(() => {}))
    if (later === 'limit') limit()
    expect(clock.pending).toBe(1)
    clock.advance(15_000)
    await expect(unanswered).rejects.toThrow('silent')
  },
)
