import type { Metric, Registry } from 'prom-client'
import { CALL_RESULTS, LATENCY_BOUNDS_MS, type MethodCounts } from '../../calls/call-stats.ts'

const DURATION = 'tsunagi_method_duration_seconds'

export function methodLabels({ isActor, method, module }: MethodCounts): Record<string, string> {
  return { kind: isActor ? 'actor' : 'module', module, method }
}

/** A method gets its series with its first call. */
export function wasCalled(counts: MethodCounts): boolean {
  return counts.latency.length > 0 || CALL_RESULTS.some((result) => counts[result] > 0)
}

/** Registers the latency histogram. prom-client's own `Histogram` cannot take buckets that are counted elsewhere. */
export function registerMethodDurations(registry: Registry, read: () => readonly MethodCounts[]): void {
  const header = { name: DURATION, type: 'histogram', help: 'Time from the arrival of a call to its reply; sampled.' }
  const get = async () => ({ ...header, values: read().flatMap(histogramValues) })
  registry.registerMetric({ ...header, get } as unknown as Metric)
}

function histogramValues(counts: MethodCounts): object[] {
  const labels = methodLabels(counts)
  let count = 0
  const buckets = [...LATENCY_BOUNDS_MS.map((ms) => ms / 1000), '+Inf'].map((le, bucket) => {
    count += counts.latency[bucket] ?? 0
    return { metricName: `${DURATION}_bucket`, labels: { ...labels, le }, value: count }
  })

  return [
    ...buckets,
    { metricName: `${DURATION}_sum`, labels, value: counts.totalMs / 1000 },
    { metricName: `${DURATION}_count`, labels, value: count },
  ]
}
