/** @module-tag slow */
import { describe, expect, it, vi } from 'vitest'
import { yieldToEventLoop } from '../../src/base/timers.ts'
import type { RemainingWork } from '../../src/erlang/peers/connector.ts'
import { Shutdown } from '../../src/node/shutdown.ts'
import type { ShutdownPhase, WorkKind } from '../../src/node/shutdown-phases.ts'
import { FakeClock } from '../../src/testing/fake-clock.ts'

const never = (): Promise<void> => new Promise(() => {})

/** A node with work that never ends. */
function createNode(kinds: readonly WorkKind[], peer: RemainingWork = 'none') {
  const clock = new FakeClock()
  const [warn, announce] = [vi.fn(), vi.fn()]
  const shutdown = new Shutdown({ clock, logger: { warn }, announce, peerWork: () => [peer] })
  const starts: Partial<Record<ShutdownPhase, number>> = {}
  const origin = clock.now()
  shutdown.add({ has: (kind) => kinds.includes(kind), advance: (phase) => (starts[phase] ??= clock.now() - origin) })

  /** Resolves with the simulated time at which each phase started. */
  async function leave(deadline?: number, close = async () => {}) {
    void shutdown.run(deadline, close)
    for (await yieldToEventLoop(); !shutdown.hasReached('closed'); await yieldToEventLoop()) clock.advance(20)
    return { ...starts, closed: clock.now() - origin }
  }
  return { shutdown, leave, warn, announce }
}

describe('the shutdown sequence', () => {
  it('takes one pause and logs nothing if there is nothing to wait for', async () => {
    const { leave, warn } = createNode(['last-host', 'vote'])
    expect(await leave()).toMatchObject({ closed: 20 })
    expect(warn).not.toHaveBeenCalled()
  })

  it.each([
    ['request', { grace: 5000, close: 5020 }],
    ['call', { stop: 5000, handover: 5000 }],
    ['transfer', { stop: 5000, handover: 5000 }],
    ['handler', { stop: 1020, close: 1020 }],
    ['socket', { stop: 20_000, close: 20_000 }],
    ['actor', { stop: 20_000, handover: 25_000 }],
    ['job', { release: 20_000, handover: 25_000, servers: 26_000 }],
    ['cleanup', { release: 20, handover: 25_000, servers: 26_000 }],
    ['copy', { handover: 20, services: 25_000 }],
    ['successor', { services: 5000 }],
    ['last-host', { stop: 22_500 }],
    ['vote', { handover: 20, services: 26_000 }],
  ] as const)('gives up on work of the kind %s as documented', async (kind, starts) => {
    expect(await createNode([kind], 'calls').leave()).toMatchObject(starts)
  })

  it('counts the time for calls from the end of the HTTP drain, and the deadline from its start', async () => {
    expect(await createNode(['request', 'call', 'copy']).leave()).toMatchObject({ handover: 10_000, services: 25_000 })
    expect(await createNode(['request', 'call']).leave(60_000)).toMatchObject({ grace: 30_000, handover: 60_000 })
  })

  it('does not count a grace period toward the deadline', async () => {
    const { leave, shutdown } = createNode(['copy'])
    shutdown.add({ has: (kind) => kind === 'background' && shutdown.isWithinGrace(40_000), graceMs: () => 40_000 })
    expect(await leave()).toMatchObject({ withdraw: 40_000, services: 65_000 })
  })

  it.each([0, 300, 5000, undefined])('ends 2 s after a deadline of %s if everything else hangs', async (deadline) => {
    const kinds = ['request', 'call', 'socket', 'actor', 'job', 'cleanup', 'handler', 'copy', 'vote'] as const
    const { leave, shutdown } = createNode(kinds, 'calls')
    for (const phase of ['grace', 'withdraw', 'drain', 'handover', 'services'] as const) shutdown.during(phase, never)
    expect(await leave(deadline, () => shutdown.expired)).toMatchObject({ closed: (deadline ?? 25_000) + 2000 })
  })

  it('gives GenServers 5 s even after the deadline', async () => {
    const { leave, shutdown } = createNode(['copy'])
    shutdown.during('servers', never)
    expect(await leave(8000)).toMatchObject({ servers: 8000, close: 13_000 })
  })

  it('does not wait for peers forever without a deadline', async () => {
    const { leave } = createNode(['last-host', 'vote', 'successor', 'socket'], 'calls')
    expect(await leave(Number.POSITIVE_INFINITY)).toMatchObject({ closed: 25_000 })
  })

  it.each([
    ['last-host', 'calls'],
    ['vote', 'writes'],
  ] as const)('does not announce what a %s waits for', async (kind, awaited) => {
    const { announce, leave } = createNode([kind], awaited)
    await leave(1000)
    expect(announce.mock.calls.slice(1).flat()).not.toContain(awaited)
  })

  it.each([
    ['last-host', 'stop', 37_500],
    ['vote', 'services', 41_000],
  ] as const)('lets a %s use a long deadline, and its unused grace period', async (kind, phase, end) => {
    const { leave, shutdown } = createNode([kind], 'calls')
    shutdown.add({ has: () => false, graceMs: () => 10_000 })
    expect(await leave(40_000)).toMatchObject({ [phase]: 10_000 + end })
  })

  it.each([
    ['call', 'handover'],
    ['actor', 'handover'],
    ['job', 'handover'],
    ['copy', 'release'],
    ['transfer', 'release'],
  ] as const)(
    'with unfinished work of the kind %s, aborts lock holders no earlier than needed',
    async (kind, phase) => {
      const { leave, shutdown } = createNode([kind])
      const leftMs: number[] = []
      shutdown.add({ has: () => false, advance: () => shutdown.abortsLocks && leftMs.push(shutdown.leftMs) })
      const starts = await leave(1000)
      expect(leftMs[0]).toBe(1000 - (starts[phase] as number))
    },
  )

  it("leaves locks alone while a service's handler may hold one", async () => {
    const { leave, shutdown } = createNode(['handler'])
    const phases: string[] = []
    shutdown.add({ has: () => false, advance: (phase) => shutdown.abortsLocks && phases.push(phase) })
    await leave()
    expect(phases).toEqual([])
  })

  it('lists all losses in one warning', async () => {
    const { leave, shutdown, warn } = createNode([])
    shutdown.during('grace', never, { onCutShort: () => shutdown.cutShort('broadcasts were lost') })
    shutdown.during('handover', never, { onCutShort: () => shutdown.cutShort('calls hung', 'abcdefg') })

    await leave(100)

    expect(warn).toHaveBeenCalledExactlyOnceWith(
      expect.anything(),
      'leave() cut work short: broadcasts were lost; calls hung (a, b, c, d, e and 2 more)',
    )
  })
})
