import type { Clock } from '../../base/clock.ts'
import type { Latencies } from '../../base/latency-histogram.ts'

const WINDOW_MS = 60_000
const BASELINE_INTERVAL_MS = 10_000
/** Keeps the first calls of a node that has just started from looking like a high rate. */
const MIN_PERIOD_MS = 1000

/**
 * The calls that a node has made or served during the last minute or so, which is long enough to give a rarely called
 * method an error share and a latency. The node keeps this window itself, so that all observers show the same figures,
 * including one that has only just connected.
 *
 * `Counts` has a target's names and its counters: every number in it is a total that never decreases.
 */
export class RecentCalls<Counts extends Latencies> {
  readonly #read: () => readonly Counts[]
  readonly #keyOf: (counts: Counts) => string
  readonly #clock: Clock
  /** Earlier totals, oldest first. Never empty. */
  readonly #baselines: { readonly at: number; readonly totals: ReadonlyMap<string, Counts> }[] = []

  constructor(read: () => readonly Counts[], keyOf: (counts: Counts) => string, clock: Clock) {
    this.#read = read
    this.#keyOf = keyOf
    this.#clock = clock
    this.advance()
  }

  /** Moves the window. Call it every few seconds. */
  advance(): void {
    const now = this.#clock.now()
    const latest = this.#baselines.at(-1)
    if (latest === undefined || now - latest.at >= BASELINE_INTERVAL_MS) {
      // Withdrawn methods are carried over, because they return with their old counters.
      const totals = new Map(latest?.totals)
      for (const counts of this.#read()) totals.set(this.#keyOf(counts), counts)
      this.#baselines.push({ at: now, totals })
    }
    while (now - (this.#baselines[1]?.at ?? now) >= WINDOW_MS) this.#baselines.shift()
  }

  /** How much each counter has grown during `seconds`. The targets that have taken the most time come first. */
  report(): { readonly seconds: number; readonly targets: readonly Counts[] } {
    const [oldest] = this.#baselines
    const targets = this.#read().map((counts) => subtract(counts, oldest?.totals.get(this.#keyOf(counts))))
    const seconds = Math.max(MIN_PERIOD_MS, this.#clock.now() - (oldest?.at ?? 0)) / 1000
    return { seconds, targets: targets.sort((a, b) => b.totalMs - a.totalMs) }
  }
}

function subtract<Counts extends Latencies>(counts: Counts, before: Counts | undefined): Counts {
  if (before === undefined) return counts
  const growth = { ...counts, latency: counts.latency.map((count, i) => count - (before.latency[i] ?? 0)) }
  for (const [key, total] of Object.entries(before)) {
    if (typeof total === 'number') Reflect.set(growth, key, (Reflect.get(counts, key) as number) - total)
  }
  return growth
}
