import { useEffect, useState } from 'preact/hooks'
import type { Metric, NodeView } from '../../../../src/observe/schema/view.ts'
import type { Line } from '../../charts/chart.tsx'
import type { ChartRings } from '../../feed/chart-rings.ts'
import { useCharts } from '../../feed/use-feed.ts'
import { formatByteRate, formatBytes, formatCount, formatMs, formatPercent } from '../../ui/format.ts'

type ChartParts = Pick<typeof import('../../charts/chart.tsx'), 'Chart'>

interface ChartSpec {
  readonly title: string
  readonly lines: readonly { readonly metric: Metric; readonly label: string }[]
  readonly format: (value: number) => string
}

const CHART_SPECS: readonly ChartSpec[] = [
  {
    title: 'Traffic',
    lines: [
      { metric: 'bytesIn', label: 'in' },
      { metric: 'bytesOut', label: 'out' },
    ],
    format: formatByteRate,
  },
  {
    title: 'Messages',
    lines: [
      { metric: 'messagesIn', label: 'in' },
      { metric: 'messagesOut', label: 'out' },
    ],
    format: (value) => `${formatCount(value)}/s`,
  },
  { title: 'Event-loop delay, p99', lines: [{ metric: 'loopDelay', label: 'delay' }], format: formatMs },
  {
    title: 'Memory',
    lines: [
      { metric: 'memory', label: 'total' },
      { metric: 'heap', label: 'heap' },
    ],
    format: formatBytes,
  },
  { title: 'CPU', lines: [{ metric: 'cpu', label: 'of one core' }], format: formatPercent },
  { title: 'Round trip from this node', lines: [{ metric: 'rtt', label: 'round trip' }], format: formatMs },
  { title: 'Processes', lines: [{ metric: 'processes', label: 'processes' }], format: formatCount },
  { title: 'Send queue', lines: [{ metric: 'queued', label: 'bytes' }], format: formatBytes },
]

/** The metrics of a node over the last ten minutes. The chart library is loaded when it is first needed. */
export function NodeCharts({ node }: { readonly node: NodeView }) {
  const charts = useCharts()
  const [parts, setParts] = useState<ChartParts>()
  useEffect(() => {
    // The chunk may no longer exist after a server upgrade. The page then works without charts.
    import('../../charts/chart.tsx').then(
      ({ Chart }) => setParts({ Chart }),
      () => undefined,
    )
  }, [])

  if (charts === undefined || parts === undefined) return null

  return (
    <ul class="charts" aria-label="The last ten minutes">
      {CHART_SPECS.map((spec) => {
        const lines = buildLines(spec, node.name, charts)
        return (
          lines.length > 0 && (
            <li key={spec.title} class="card">
              <parts.Chart title={spec.title} times={charts.times} lines={lines} format={spec.format} />
            </li>
          )
        )
      })}
    </ul>
  )
}

function buildLines({ lines }: ChartSpec, node: string, charts: ChartRings): Line[] {
  return lines.flatMap(({ metric, label }) => {
    const values = charts.series(node, metric)
    return values?.some((value) => value !== null) === true ? [{ label, values }] : []
  })
}
