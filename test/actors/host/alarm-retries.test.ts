import { expect, it } from 'vitest'
import { type AlarmEnvironment, Alarms } from '../../../src/actors/host/alarms.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'

function setUp({ wake = async () => undefined, isResponsible = () => true }: Partial<AlarmEnvironment> = {}) {
  const clock = new FakeClock()
  const wakes: number[] = []
  const alarms = new Alarms({
    clock,
    wallClock: () => clock.now(),
    isResponsible,
    wake(address, isTakeover) {
      wakes.push(Math.floor(clock.now() / 1000))
      return wake(address, isTakeover)
    },
  })

  /** Returns the second in which each wake started. */
  async function run(seconds: number): Promise<number[]> {
    for (let i = 0; i < seconds; i++) {
      clock.advance(1000)
      await Promise.resolve()
    }
    return wakes.splice(0)
  }
  return { alarms, clock, run }
}

it('doubles the delay between failed wakes up to a minute, and starts over on request', async () => {
  const { alarms, clock, run } = setUp()
  alarms.changed('a', 1000)
  expect(await run(190)).toEqual([1, 2, 4, 8, 16, 32, 64, 124, 184])
  alarms.retryNow()
  expect(await run(5)).toEqual([190, 192, 194])
  alarms.close()
  expect(clock.pending).toBe(0)
})

it('starts over with the shortest delay after a wake that has run the alarm', async () => {
  // The fourth wake runs the alarm, but the change to its key does not arrive.
  const results = [undefined, undefined, undefined, null]
  const { alarms, run } = setUp({ wake: async () => results.shift() })
  alarms.changed('a', 1000)
  expect(await run(16)).toEqual([1, 2, 4, 8, 9, 11, 15])
})

it('suspends a deferred alarm until its time, or until its key is written', async () => {
  const { alarms, run } = setUp()
  alarms.changed('a', 1000)
  await run(5)
  alarms.defer('a', 30_000)
  expect(await run(26)).toEqual([30, 31])
  alarms.defer('a', 100_000)
  alarms.changed('a', 1000)
  expect(await run(1)).toEqual([32])
})

it('takes over the alarm of another host after five seconds', async () => {
  const { alarms, run } = setUp({ isResponsible: () => false })
  alarms.changed('a', 1000)
  expect(await run(6)).toEqual([6])
})

it('does not retry an alarm that was canceled during its wake', async () => {
  const { alarms, run } = setUp({ wake: async (address) => alarms.changed(address, undefined) })
  alarms.changed('a', 1000)
  expect(await run(10)).toEqual([1])
})

it.for([
  ['end', () => Promise.reject(new Error('no')), 1],
  ['have stalled', () => new Promise<never>(() => {}), 21],
] as const)('runs 1,000 wakes at once, and more when those %s', async ([, wake, second]) => {
  const { alarms, run } = setUp({ wake })
  for (let i = 0; i <= 1000; i++) alarms.changed(`${i}`, 1000)
  expect((await run(second)).slice(999)).toEqual([1, second])
})
