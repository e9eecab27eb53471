import type { Metric, Registry } from 'prom-client'
import { LATENCY_BOUNDS_MS, type Latencies } from '../../base/latency-histogram.ts'
import { CALL_RESULTS, type MethodCounts } from '../../calls/protocol/call-stats.ts'
import { type CallDurations, DURATION_BOUNDS_MS } from '../../erlang/process/call-durations.ts'
import type { ResponseCounts } from '../../erlang/process/response-times.ts'

/** The calls of a node at the time of a scrape. */
export interface MeasuredCalls {
  readonly methods: readonly MethodCounts[]
  readonly responses: readonly ResponseCounts[]
  readonly outgoing: ReturnType<CallDurations['report']>
  readonly served: ReturnType<CallDurations['report']>
}

type Series = readonly [labels: Record<string, string>, latencies: Latencies]

interface HistogramRow {
  readonly name: string
  readonly help: string
  readonly boundsMs: readonly number[]
  readonly series: (calls: MeasuredCalls) => readonly Series[]
}

const byResult = (calls: MeasuredCalls['served']): Series[] =>
  calls.map((it) => [{ kind: it.kind, result: it.result }, it])

const HISTOGRAM_ROWS: readonly HistogramRow[] = [
  {
    name: 'tsunagi_response_time_seconds',
    help: 'Time that callers on this node wait for a result, an error or a timeout.',
    boundsMs: LATENCY_BOUNDS_MS,
    series: ({ responses }) => responses.map((it) => [targetLabels(it), it]),
  },
  {
    name: 'tsunagi_method_duration_seconds',
    help: 'Time from the arrival of a call to its reply.',
    boundsMs: LATENCY_BOUNDS_MS,
    series: ({ methods }) => methods.map((it) => [methodLabels(it), it]),
  },
  {
    name: 'tsunagi_call_duration_seconds',
    help: 'Duration of calls from this node, by call or rpc.',
    boundsMs: DURATION_BOUNDS_MS,
    series: ({ outgoing }) => byResult(outgoing),
  },
  {
    name: 'tsunagi_served_call_duration_seconds',
    help: 'Duration of calls to this node.',
    boundsMs: DURATION_BOUNDS_MS,
    series: ({ served }) => byResult(served),
  },
]

export function targetLabels({ kind, method, module }: ResponseCounts): Record<string, string> {
  return { kind, module, method }
}

export function methodLabels({ isActor, method, module }: MethodCounts): Record<string, string> {
  return { kind: isActor ? 'actor' : 'module', module, method }
}

/** A method gets its series with its first call. */
export function wasCalled(counts: MethodCounts): boolean {
  return counts.latency.length > 0 || CALL_RESULTS.some((result) => counts[result] > 0)
}

/** Registers the histograms. prom-client's own `Histogram` cannot take buckets that are counted elsewhere. */
export function registerHistograms(registry: Registry, read: () => MeasuredCalls | undefined): void {
  for (const row of HISTOGRAM_ROWS) {
    const header = { name: row.name, type: 'histogram', help: row.help }
    const get = async () => {
      const calls = read()
      return {
        ...header,
        values: calls === undefined ? [] : row.series(calls).flatMap((it) => histogramValues(row, it)),
      }
    }
    registry.registerMetric({ ...header, get } as unknown as Metric)
  }
}

function histogramValues({ boundsMs, name }: HistogramRow, [labels, { latency, totalMs }]: Series): object[] {
  let count = 0
  const buckets = [...boundsMs.map((ms) => ms / 1000), '+Inf'].map((le, bucket) => {
    count += latency[bucket] ?? 0
    return { metricName: `${name}_bucket`, labels: { ...labels, le }, value: count }
  })

  return [
    ...buckets,
    { metricName: `${name}_sum`, labels, value: totalMs / 1000 },
    { metricName: `${name}_count`, labels, value: count },
  ]
}
