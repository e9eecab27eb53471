import { setImmediate } from 'node:timers/promises'
import { expect, test, vi } from 'vitest'
import { WaitMonitor } from '../../../src/engines/database/wait-monitor.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

function setUp() {
  const [clock, report] = [new FakeClock(), vi.fn()]
  const explain = vi.fn(async (): Promise<string | undefined> => 'a lock')
  const monitor = new WaitMonitor(clock, new AbortController().signal, report)
  monitor.explain = explain

  /** Returns whether the server was asked. */
  const checkAt = async (now: number, oldestSentAt = 0): Promise<boolean> => {
    clock.advance(now - clock.now())
    explain.mockClear()
    monitor.isWorthWaiting(oldestSentAt)
    await setImmediate()
    return explain.mock.calls.length > 0
  }
  return { clock, report, explain, monitor, checkAt }
}

test('the server is asked about slow requests every two seconds, and a continuing wait is not new', async () => {
  const { checkAt, report } = setUp()
  const askedAt: number[] = []
  for (const now of [1999, 2000, 3999, 4000, 13_000, 22_001]) if (await checkAt(now)) askedAt.push(now)

  expect(askedAt).toEqual([2000, 4000, 13_000, 22_001])
  expect(report.mock.calls.map(([, isNew]) => isNew)).toEqual([true, false, false, true])
})

test('an answer outlasts an inquiry that hangs, and expires after nine seconds', async () => {
  const { checkAt, clock, explain, monitor } = setUp()
  await checkAt(2000)
  explain.mockReturnValue(new Promise(() => {}))
  expect([await checkAt(4000), await checkAt(6499), await checkAt(6500)]).toEqual([true, false, false])

  clock.advance(4499)
  expect(monitor.isWorthWaiting(clock.now())).toBe(true)
  clock.advance(1)
  expect(monitor.isWorthWaiting(clock.now())).toBe(false)
  expect(await checkAt(11_000)).toBe(true)
})

test('a wait ends as soon as the server reports none', async () => {
  const { checkAt, explain, monitor } = setUp()
  await checkAt(2000)
  expect(monitor.current).toBe('a lock')
  explain.mockResolvedValue(undefined)
  await checkAt(4000)
  expect(monitor.current).toBeUndefined()
})

test('a series of busy replies counts as one slow request, until it pauses for two seconds', async () => {
  const { checkAt, monitor } = setUp()
  const askedAt: number[] = []
  for (const now of [0, 1000, 2000, 5000, 6000, 7000]) {
    if (await checkAt(now, now)) askedAt.push(now)
    monitor.noteBusy()
  }
  expect(askedAt).toEqual([2000, 7000])
})

test('overdue requests keep their connections while the first inquiry is in flight', async () => {
  const { checkAt, explain, monitor } = setUp()
  explain.mockReturnValue(new Promise(() => {}))
  await checkAt(2000)
  expect([monitor.current, monitor.isWorthWaiting(0)]).toEqual([undefined, true])
})
