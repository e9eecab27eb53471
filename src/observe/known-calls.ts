import { CALL_RESULTS, type MethodCounts, methodKey } from '../calls/call-stats.ts'
import type { Report } from './report/report.ts'

/** Long enough to give a rarely called method an error share and a latency. */
const WINDOW_MS = 60_000
const BASELINE_INTERVAL_MS = 10_000

/** The recent calls of one node, computed from the counters in its reports. */
export class KnownCalls {
  /** How much each counter has grown during {@link KnownCalls.seconds}. Undefined if the node has reported none. */
  methods: readonly MethodCounts[] | undefined
  seconds = 0
  #run: string | undefined
  /** Earlier counters, oldest first. */
  #baselines: { readonly at: number; readonly counts: Map<string, MethodCounts> }[] = []

  apply({ at, calls, run }: Pick<Report, 'at' | 'calls' | 'run'>): void {
    if (run !== this.#run) this.methods = undefined
    if (run !== this.#run || at < (this.#baselines.at(-1)?.at ?? at)) this.#baselines = []
    this.#run = run
    if (calls === null) return

    const current = { at, counts: new Map(calls.map((counts) => [methodKey(counts), counts])) }
    const latest = this.#baselines.at(-1)
    this.#baselines = this.#baselines.filter((it) => it === latest || at - it.at <= WINDOW_MS)
    if (latest === undefined || at - latest.at >= BASELINE_INTERVAL_MS) this.#baselines.push(current)

    // A module that is exposed again returns with its old counters, so a method counts from its first report.
    for (const { counts } of this.#baselines) {
      for (const [key, first] of current.counts) if (!counts.has(key)) counts.set(key, first)
    }

    const [oldest = current] = this.#baselines
    this.seconds = (at - oldest.at) / 1000
    this.methods = Array.from(current.counts, ([key, counts]) => subtract(counts, oldest.counts.get(key) ?? counts))
  }
}

function subtract(counts: MethodCounts, before: MethodCounts): MethodCounts {
  const growth = { ...counts, latency: counts.latency.map((count, i) => Math.max(0, count - (before.latency[i] ?? 0))) }
  for (const key of [...CALL_RESULTS, 'totalMs'] as const) growth[key] = Math.max(0, counts[key] - before[key])
  return growth
}
