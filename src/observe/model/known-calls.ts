import { setLatest } from '../../base/maps.ts'
import { CALL_RESULTS, MAX_MEASURED_METHODS, type MethodCounts, methodKey } from '../../calls/protocol/call-stats.ts'
import type { Report, ResponsesReport } from '../schema/report.ts'

/** Long enough to give a rarely called method an error share and a latency. */
const WINDOW_MS = 60_000
const BASELINE_INTERVAL_MS = 10_000

/** The recent calls of one node, computed from the counters in its reports. */
export class KnownCalls {
  /** How much each counter has grown during {@link KnownCalls.seconds}. Undefined if the node has reported none. */
  methods: readonly MethodCounts[] | undefined
  seconds = 0
  /** The calls that the node has made. Undefined if it does not measure them. */
  responses: ResponsesReport | undefined
  #run: string | undefined
  /** Earlier counters, oldest first. */
  #baselines: { readonly at: number; readonly counts: Map<string, MethodCounts> }[] = []

  apply({ at, calls, responses, run }: Pick<Report, 'at' | 'calls' | 'responses' | 'run'>): void {
    this.responses = responses ?? undefined
    if (run !== this.#run) this.methods = undefined
    if (run !== this.#run || at < (this.#baselines.at(-1)?.at ?? at)) this.#baselines = []
    this.#run = run
    if (calls === null) return

    // Withdrawn methods are carried over, because they return with their old counters.
    const latest = this.#baselines.at(-1)
    const current = { at, counts: new Map(latest?.counts) }
    for (const counts of calls) setLatest(current.counts, methodKey(counts), counts, MAX_MEASURED_METHODS + 1)

    this.#baselines = this.#baselines.filter((it) => it === latest || at - it.at <= WINDOW_MS)
    if (latest === undefined || at - latest.at >= BASELINE_INTERVAL_MS) this.#baselines.push(current)

    const [oldest = current] = this.#baselines
    this.seconds = (at - oldest.at) / 1000
    this.methods = calls.map((counts) => subtract(counts, oldest.counts.get(methodKey(counts))))
  }
}

function subtract(counts: MethodCounts, before: MethodCounts | undefined): MethodCounts {
  if (before === undefined) return counts
  const growth = { ...counts, latency: counts.latency.map((count, i) => Math.max(0, count - (before.latency[i] ?? 0))) }
  for (const key of [...CALL_RESULTS, 'totalMs'] as const) growth[key] = Math.max(0, counts[key] - before[key])
  return growth
}
