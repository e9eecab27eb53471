import { describe, expect, it } from 'vitest'
import { BlockHistory, type Blocking } from '../../../src/observe/report/block-meter.ts'

/** Plays blocks, given as `[start, duration]`, and returns the reading of each second that is not blocked. */
function play(blocks: readonly (readonly [number, number])[], untilMs: number) {
  const history = new BlockHistory()
  const readings: (Blocking & { readonly now: number })[] = []
  for (let now = 0; now <= untilMs; now += 100) {
    for (const [start, ms] of blocks) if (start + ms === now) history.add(start, now)
    const isBlocked = blocks.some(([start, ms]) => start < now && now < start + ms)
    if (now % 1000 === 0 && !isBlocked) readings.push({ now, ...history.read(now) })
  }
  return readings
}

const periodic = (ms: number, periodMs: number, untilMs: number) =>
  Array.from({ length: Math.floor(untilMs / periodMs) }, (_, i) => [(i + 1) * periodMs, ms] as const)

describe('an event loop', () => {
  it.each([
    [2000, 6000],
    [600, 700],
    [300, 1000],
    [3000, 12_000],
  ])('that blocks for %d ms in every %d ms is reported steadily, until it recovers', (ms, periodMs) => {
    const readings = play(periodic(ms, periodMs, 120_000), 150_000)
    const during = readings.filter(({ now }) => now >= 40_000 && now <= 120_000)

    expect(new Set(during.map(({ lastedMs = Number.NaN, now }) => now - lastedMs))).toEqual(new Set([periodMs]))
    for (const { longestMs, share } of during) {
      expect(longestMs).toBe(ms)
      expect(Math.abs(share - ms / periodMs)).toBeLessThan(0.1)
    }
    expect(readings.at(-1)).toMatchObject({ lastedMs: undefined, longestMs: 0 })
  })

  it.each<[string, (readonly [number, number])[]]>([
    ['one long freeze', [[5000, 20_000]]],
    ['one freeze among hiccups', [...periodic(300, 5000, 20_000), [21_000, 8000], [30_000, 300], [35_000, 300]]],
    ['a busy startup', periodic(900, 1000, 8000)],
    ['occasional blocks', periodic(1000, 10_000, 60_000)],
    ['many short tasks', periodic(200, 300, 60_000)],
  ])('is not reported for %s', (_title, blocks) => {
    expect(play(blocks, 60_000).filter(({ lastedMs }) => lastedMs !== undefined)).toEqual([])
  })
})
