import type { Clock } from '../../base/clock.ts'
import { CALL_OUTCOMES, type ResponseCounts, type ResponseTimes } from '../../erlang/process/response-times.ts'
import { REPORT_LIMITS, type ResponsesReport } from '../schema/report.ts'
import { truncate } from '../schema/shape.ts'

const WINDOW_MS = 60_000
const BASELINE_INTERVAL_MS = 10_000
/** Keeps the first calls of a node that has just started from looking like a high rate. */
const MIN_PERIOD_MS = 1000

interface Baseline {
  readonly at: number
  readonly totals: ReadonlyMap<string, ResponseCounts>
}

/**
 * The calls that a node has made during the last minute or so. The node keeps this window itself, so that all observers
 * show the same figures, including one that has only just connected.
 */
export class RecentResponses {
  readonly #responseTimes: ResponseTimes
  readonly #clock: Clock
  /** Earlier totals, oldest first. Never empty. */
  readonly #baselines: Baseline[]

  constructor(responseTimes: ResponseTimes, clock: Clock) {
    this.#responseTimes = responseTimes
    this.#clock = clock
    this.#baselines = [this.#currentBaseline()]
  }

  /** Moves the window. Call it every few seconds. */
  advance(): void {
    const now = this.#clock.now()
    const baselines = this.#baselines
    if (now - (baselines.at(-1) as Baseline).at >= BASELINE_INTERVAL_MS) baselines.push(this.#currentBaseline())
    while (now - (baselines[1]?.at ?? now) >= WINDOW_MS) baselines.shift()
  }

  /** If there are too many targets, keeps those that callers have spent the most time on. */
  report(): ResponsesReport {
    const { at, totals } = this.#baselines[0] as Baseline
    const targets = this.#responseTimes
      .report()
      .map((counts) => subtract(counts, totals.get(keyOf(counts))))
      .filter((counts) => CALL_OUTCOMES.some((outcome) => counts[outcome] > 0))
      .sort((a, b) => b.totalMs - a.totalMs)
      .slice(0, REPORT_LIMITS.callTargets)
      .map((it) => ({ ...it, module: truncate(it.module, 255), method: truncate(it.method, 255) }))
    return { seconds: Math.max(MIN_PERIOD_MS, this.#clock.now() - at) / 1000, targets }
  }

  #currentBaseline(): Baseline {
    const totals = new Map(this.#responseTimes.report().map((counts) => [keyOf(counts), counts]))
    return { at: this.#clock.now(), totals }
  }
}

function keyOf({ kind, method, module }: ResponseCounts): string {
  return JSON.stringify([kind, module, method])
}

function subtract(counts: ResponseCounts, before: ResponseCounts | undefined): ResponseCounts {
  if (before === undefined) return counts
  const growth = { ...counts, latency: counts.latency.map((count, i) => count - (before.latency[i] ?? 0)) }
  for (const key of [...CALL_OUTCOMES, 'totalMs'] as const) growth[key] = counts[key] - before[key]
  return growth
}
