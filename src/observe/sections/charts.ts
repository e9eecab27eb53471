import { getOrAdd } from '../../base/maps.ts'
import { METRICS, type Sample } from '../schema/report.ts'
import type { ChartColumn, ChartNode, ChartsView, Metric } from '../schema/view.ts'

/** Ten minutes of data. */
const COLUMNS = 120
/** The interval between columns. */
export const CHART_STEP_MS = 5000
const MAX_CHARTS = 100

type Series = Map<string, (number | null)[]>

/** The metrics of all nodes over the last ten minutes, in columns of five seconds. */
export class Charts {
  #times: number[]
  readonly #nodes = new Map<string, Series>()
  #view: ChartsView | undefined

  /** Starts with ten minutes of empty columns, which `fill` can backfill. */
  constructor(now: number) {
    this.#times = Array.from({ length: COLUMNS }, (_, i) => now - (COLUMNS - 1 - i) * CHART_STEP_MS)
  }

  get view(): ChartsView {
    this.#view ??= {
      step: CHART_STEP_MS,
      times: [...this.#times],
      nodes: Array.from(this.#nodes, ([node, series]): ChartNode => {
        return { node, series: Object.fromEntries(Array.from(series, ([metric, points]) => [metric, [...points]])) }
      }),
    }
    return this.#view
  }

  /** Adds a column. Nodes without values get a gap. */
  add(at: number, values: ReadonlyMap<string, Sample['values']>): ChartColumn {
    this.#times = [...this.#times.slice(1), at]
    for (const [node, series] of this.#nodes) {
      for (const [metric, points] of series) {
        points.push(null)
        points.shift()
        if (points.every((point) => point === null)) series.delete(metric)
      }
      if (series.size === 0) this.#nodes.delete(node)
    }

    for (const [node, sample] of values) this.#put(node, COLUMNS - 1, sample)
    this.#view = undefined
    return { at, nodes: Object.fromEntries([...values].filter(([node]) => this.#nodes.has(node))) }
  }

  /** Fills gaps with samples that a node recorded itself. Their times must be on this node's clock. */
  fill(node: string, samples: readonly Sample[]): void {
    for (const { at, values } of samples) {
      const column = COLUMNS - 1 - Math.round(((this.#times.at(-1) as number) - at) / CHART_STEP_MS)
      if (column >= 0 && column < COLUMNS) this.#put(node, column, values, true)
    }
    this.#view = undefined
  }

  #put(node: string, column: number, values: Sample['values'], onlyEmpty = false): void {
    if (!this.#nodes.has(node) && this.#nodes.size >= MAX_CHARTS) return
    const series = getOrAdd(this.#nodes, node, (): Series => new Map())
    for (const [metric, value] of Object.entries(values)) {
      if (!METRICS.includes(metric as Metric)) continue
      const points = getOrAdd(series, metric, () => Array.from({ length: COLUMNS }, () => null))
      if (!onlyEmpty || points[column] === null) points[column] = value
    }
  }
}
