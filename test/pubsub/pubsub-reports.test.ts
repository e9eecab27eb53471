import { EventEmitter } from 'node:events'
import { setImmediate } from 'node:timers/promises'
import { beforeEach, describe, expect, it, vi } from 'vitest'
import { CONDITION_DELAY_MS, Conditions } from '../../src/base/conditions.ts'
import type { Logger } from '../../src/base/logger.ts'
import { type PubSubEvents, PubSubReports } from '../../src/pubsub/pubsub-reports.ts'
import type { Subscription } from '../../src/pubsub/subscription.ts'
import { FakeClock } from '../../src/testing/fake-clock.ts'

describe('the reports of a pub/sub', () => {
  let clock: FakeClock
  let emitter: EventEmitter<PubSubEvents>
  let reports: PubSubReports
  let lines: string[]
  let conditions: Conditions

  beforeEach(() => {
    clock = new FakeClock()
    emitter = new EventEmitter()
    lines = []
    const log = (_data: object, text?: string): void => void lines.push(text as string)
    const logger: Logger = { debug: log, info: log, warn: log, error: log }
    conditions = new Conditions(clock)
    reports = new PubSubReports({ name: 'P', self: 'n@h', conditions }, emitter, logger, clock)
  })

  it('emit every loss, and summarize them in rate-limited log lines', () => {
    let emitted = 0
    emitter.on('dropped', ({ count }) => {
      emitted += count
    })
    for (let second = 0; second < 600; second++) {
      for (let n = 0; n < 10; n++) reports.lost('link-full', 1, { topic: 't', node: 'b@host' })
      clock.advance(1000)
    }
    expect(emitted).toBe(6000)
    expect(reports.dropped).toEqual({ 'link-full': 6000 })
    expect(lines.slice(0, 3)).toEqual([
      'pub/sub P: 1 message lost so far, most recently on "t" (b@host): link-full',
      'pub/sub P: 601 messages lost so far, most recently on "t" (b@host): link-full',
      'pub/sub P: 1201 messages lost so far, most recently on "t" (b@host): link-full',
    ])
    expect(lines).toHaveLength(10)
  })

  it('emit each error of a subscriber, and log few lines if it fails all the time', () => {
    let emitted = 0
    emitter.on('subscriber-error', () => {
      emitted++
    })
    const subscription = { topic: 'x'.repeat(60_000) } as Subscription
    const error = new Error('thrown')
    for (let n = 0; n < 1000; n++) reports.subscriberFailed(subscription, error)
    expect(emitted).toBe(1000)
    clock.advance(60_000)
    reports.subscriberFailed(subscription, error)
    const shown = `"${'x'.repeat(57)}..."`
    expect(lines).toEqual(new Array(2).fill(`pub/sub P: a subscriber threw on a message to ${shown}`))
  })

  it('log once that the engine is not connected, and again for another reason', () => {
    const reasons: unknown[] = []
    emitter.on('engine-down', (error) => reasons.push(error?.message)).on('engine-up', () => reasons.push('up'))
    for (const reason of ['refused', 'refused', 'unauthorized', 'unauthorized', 'refused']) {
      reports.engineDown(new Error(reason))
    }
    reports.engineUp()
    reports.engineDown(new Error('refused'))
    expect(reasons).toEqual(['refused', 'unauthorized', 'refused', 'up', 'refused'])
    expect(lines).toHaveLength(5)
  })

  it.each(['engineUp', 'closed'] as const)('raise a condition for each lasting outage, until %s', (end) => {
    const [report, clear] = [vi.spyOn(conditions, 'report'), vi.spyOn(conditions, 'clear')]
    for (const ms of [CONDITION_DELAY_MS - 1, 2 * CONDITION_DELAY_MS]) {
      for (const reason of ['refused', 'unauthorized']) reports.engineDown(new Error(reason))
      clock.advance(ms)
      clear.mockClear()
      reports[end]()
      expect(clear).toHaveBeenCalledWith('pubsub-disconnected', 'P')
    }
    expect(report.mock.calls).toMatchObject([[{ kind: 'pubsub-disconnected', reason: 'unauthorized' }]])
  })

  it('raise a condition for refused broadcasts, but not for other losses', () => {
    const reportFailure = vi.spyOn(conditions, 'reportFailure')
    for (const cause of ['link-full', 'refused'] as const) reports.lost(cause, 1, { topic: cause })
    expect(reportFailure.mock.calls).toMatchObject([[{ kind: 'refused-broadcasts' }]])
    expect(reports.lastDroppedTopic('link-full')).toBe('link-full')
  })

  it('emit leaving once', () => {
    const onLeaving = vi.fn()
    emitter.on('leaving', onLeaving)
    for (let i = 0; i < 2; i++) reports.leaving()
    expect(onLeaving).toHaveBeenCalledOnce()
  })

  it('are limited when listeners cause further losses', async () => {
    let emitted = 0
    emitter.on('dropped', () => {
      emitted++
      for (let n = 0; n < 3; n++) reports.lost('no-process', 1)
    })
    reports.lost('no-process', 1)
    expect(emitted).toBe(1)
    while (emitted < 2000) await setImmediate()
    emitter.removeAllListeners()
    const before = reports.dropped['no-process']
    await setImmediate()
    expect(reports.dropped['no-process']).toBe(before)
  })
})
