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
})
