import { describe, expect, it, vi } from 'vitest'
import { PeerHealth } from '../../src/base/peer-health.ts'
import { deferred } from '../../src/base/wait.ts'
import { FakeClock } from '../../src/testing/fake-clock.ts'

describe('PeerHealth', () => {
  it('shares one ping, and suspects the peer after a second until it answers', async () => {
    const [clock, reply, first, second] = [new FakeClock(), deferred(), vi.fn(), vi.fn()]
    const ping = vi.fn(() => reply.promise)
    const health = new PeerHealth(clock, ping)
    health.probe('b', first)
    health.probe('b', second)

    clock.advance(999)
    expect(health.isSuspect('b')).toBe(false)
    clock.advance(1)
    expect(health.isSuspect('b')).toBe(true)

    reply.resolve()
    await reply.promise
    expect(health.isSuspect('b')).toBe(false)
    for (const called of [ping, first, second]) expect(called).toHaveBeenCalledOnce()
    expect(health.hasAnswered('b', clock.now() - 1000, first)).toBe(true)
    expect(health.hasAnswered('b', clock.now(), first)).toBe(false)
  })

  it('does not blame a peer for a pause of this process', () => {
    const clock = new FakeClock()
    const late = { now: () => clock.now(), after: (ms: number, run: () => void) => clock.after(ms + 5000, run) }
    const health = new PeerHealth(late, () => deferred().promise)
    health.probe('b')

    clock.advance(6000)
    expect(health.isSuspect('b')).toBe(false)
  })

  it('ignores pings from before a peer reconnected', async () => {
    const [clock, stale] = [new FakeClock(), deferred()]
    const replies = [Promise.resolve(), stale.promise]
    const health = new PeerHealth(clock, () => replies.shift() ?? deferred().promise)
    health.probe('b')
    await Promise.resolve()
    health.probe('b')
    clock.advance(1000)
    health.forget('b')
    expect([health.isSuspect('b'), health.hasAnswered('b', 0, vi.fn())]).toEqual([false, false])

    stale.resolve()
    await stale.promise
    clock.advance(1000)
    expect([health.isSuspect('b'), health.hasAnswered('b', 0, vi.fn()), clock.pending]).toEqual([true, false, 0])
  })

  it('calls each watcher until it is done, and then keeps no timer', () => {
    const clock = new FakeClock()
    const health = new PeerHealth(clock, () => undefined)
    const checks = { short: 0, long: 0 }
    health.watch(() => ++checks.short < 2)
    health.watch(() => ++checks.long < 5)
    expect(clock.pending).toBe(1)
    clock.advance(5000)
    expect([checks, clock.pending]).toEqual([{ short: 2, long: 5 }, 0])
  })
})

it('a peer that cannot be pinged is not suspected, and closing stops the checks', () => {
  const clock = new FakeClock()
  const health = new PeerHealth(clock, () => undefined)
  health.watch(() => true)
  health.probe('b')
  clock.advance(5000)
  health.close()
  expect([health.isSuspect('b'), clock.pending]).toEqual([false, 0])
})
