import { Random } from './random.ts'
import { seed } from './seed.ts'

/**
 * Yields a generator for each run of a property test. It suits tests whose next step depends on the current state, which
 * is awkward to express with fast-check. The runs are the same every time, unless `TSUNAGI_SEED` is set.
 */
export function* randomRuns(count: number): Generator<Random, void, undefined> {
  const seeds = new Random(seed)
  for (let run = 0; run < count; run++) yield new Random(seeds.below(2 ** 32))
}

/** Removes a random item from a list, and returns it. */
export function takeAny<T>(random: Random, items: T[]): T | undefined {
  return items.splice(random.below(items.length), 1)[0]
}

export function sum(numbers: readonly number[]): number {
  return numbers.reduce((total, number) => total + number, 0)
}
