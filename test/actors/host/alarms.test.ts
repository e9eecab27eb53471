import { afterEach, describe, expect, it, vi } from 'vitest'
import { Alarms } from '../../../src/actors/host/alarms.ts'
import { DeadlineHeap } from '../../../src/base/deadline-heap.ts'
import { deferred } from '../../../src/base/wait.ts'
import { FakeClock } from '../../../src/testing/fake-clock.ts'
import { range } from '../hosts.ts'

const DAY_MS = 86_400_000

afterEach(() => void vi.restoreAllMocks())

function start(outcome: Promise<unknown> = deferred().promise) {
  const clock = new FakeClock()
  const woken: string[] = []
  const seen = { comparisons: 0 }
  // Each comparison with the current time converts it to a number.
  const now = { valueOf: () => ++seen.comparisons && clock.now() } as number
  const wake = (address: string) => Promise.resolve(woken.push(address) && outcome)
  const alarms = new Alarms({ clock, wallClock: () => now, isResponsible: () => true, wake })
  const pass = (ms: number) => Promise.resolve(clock.advance(ms))
  return { alarms, pass, seen, woken }
}

describe('the search for due alarms', () => {
  it('does not visit the alarms that are not due', async () => {
    const { alarms, pass, seen, woken } = start()
    for (const id of range(5000)) alarms.changed(`A:${id}`, id === 7 ? 100 : DAY_MS)
    seen.comparisons = 0
    await pass(100)

    expect(woken).toEqual(['A:7'])
    expect(seen.comparisons).toBeLessThan(100)
  })

  it('keeps the order of equal times, and skips alarms that were moved or canceled', async () => {
    const { alarms, pass, woken } = start()
    for (const id of 'abcdefg') alarms.changed(id, 100)
    alarms.changed('b', DAY_MS)
    alarms.changed('e', undefined)
    await pass(100)

    expect(woken.join('')).toBe('acdfg')
  })

  it('forgets the earlier times of alarms that keep moving', () => {
    const push = vi.spyOn(DeadlineHeap.prototype, 'push')
    const { alarms } = start()
    for (const i of range(5000)) alarms.changed(`A:${i % 100}`, DAY_MS + i)

    expect((push.mock.contexts.at(-1) as DeadlineHeap<never>).size).toBeLessThan(200)
  })
})

describe('the takeover of alarms that another host is responsible for', () => {
  it.for([
    ['waits while that host works through them', false, 'a'],
    ['does not wait longer if their preferred host is silent', true, 'abc'],
  ] as const)('%s', async ([, isSilent, expected]) => {
    const clock = new FakeClock()
    const woken: string[] = []
    const alarms: Alarms = new Alarms({
      clock,
      wallClock: () => clock.now(),
      isResponsible: () => false,
      isPreferredHostSilent: () => isSilent,
      wake: async (address) => alarms.changed(address, void woken.push(address)),
    })
    for (const [index, id] of [...'abc'].entries()) alarms.changed(id, 100 * (index + 1))
    for (const _ of range(120)) await Promise.resolve(clock.advance(50))

    expect(woken.join('')).toBe(expected)
  })
})

describe('a deferred alarm', () => {
  it.for<[string, (alarms: Alarms) => void]>([
    ['its key is rewritten', (alarms) => alarms.changed('a', 1)],
    ['all alarms are retried', (alarms) => alarms.retryNow()],
  ])('waits until %s', async ([, resume]) => {
    const { alarms, pass, woken } = start(Promise.resolve())
    alarms.changed('a', 1)
    const wakeEnded = pass(100)
    alarms.defer('a', Number.POSITIVE_INFINITY)
    await wakeEnded
    await pass(100_000)
    expect(woken).toHaveLength(1)

    resume(alarms)
    await pass(1000)
    expect(woken).toHaveLength(2)
  })

  it('is retried if its key is rewritten during the wake that deferred it', async () => {
    const { alarms, pass, woken } = start(Promise.resolve())
    alarms.changed('a', 1)
    const wakeEnded = pass(100)
    alarms.defer('a', Number.POSITIVE_INFINITY)
    alarms.changed('a', 1)
    await wakeEnded
    await pass(100_000)
    expect(woken).toHaveLength(2)
  })
})
