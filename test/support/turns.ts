import { onTestFinished } from 'vitest'

/** Counts calls of `record` by event loop turn, until the test ends. */
export function countPerTurn(): { record(): void; readonly total: number; readonly peak: number } {
  let current = 0
  const counts = {
    total: 0,
    peak: 0,
    record(): void {
      counts.total++
      counts.peak = Math.max(counts.peak, ++current)
    },
  }
  let immediate = setImmediate(function reset() {
    current = 0
    immediate = setImmediate(reset)
  })
  onTestFinished(() => clearImmediate(immediate))
  return counts
}
