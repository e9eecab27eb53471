import { getOrAdd } from '../base/maps.ts'
import { isCliNode } from '../base/node-name.ts'
import { CALL_RESULTS, LATENCY_BOUNDS_MS, type MethodCounts } from '../calls/call-stats.ts'
import type { CallLoad, CallsView, ModuleView } from './calls-view.ts'
import type { ClusterModel } from './cluster-model.ts'

const MAX_MODULES = 500

/** The calls to one method on one node during `seconds`. */
interface Row extends MethodCounts {
  readonly node: string
  readonly seconds: number
}

/** Merges the calls that each node reports. */
export function buildCalls(model: ClusterModel): CallsView {
  const nodes = model.reporting().filter(({ isTsunagi, name }) => isTsunagi && !isCliNode(name))
  const rows = nodes.flatMap(({ calls: { methods = [], seconds }, name }) =>
    methods.map((counts) => ({ ...counts, node: name, seconds })),
  )
  const modules = groupBy(rows, ({ isActor, module }) => `${module} ${isActor}`)

  return {
    modules: modules.slice(0, MAX_MODULES).map(([, group]) => buildModule(group)),
    total: modules.length,
    unmeasured: nodes.filter(({ calls }) => calls.methods === undefined).map(({ name }) => name),
  }
}

function buildModule(rows: readonly Row[]): ModuleView {
  const { isActor, module } = rows[0] as Row
  const methods = groupBy(rows, ({ method }) => method)
  return {
    name: module,
    isActor,
    methods: methods.map(([name, group]) => ({ name, providers: group.length, ...mergeLoad(group) })),
    providers: groupBy(rows, ({ node }) => node).map(([node, group]) => ({ node, ...mergeLoad(group) })),
  }
}

/** Adds rates rather than counts, because a node that has just started reports a shorter period. */
function mergeLoad(rows: readonly Row[]): CallLoad {
  const rateOf = (count: (row: Row) => number): number =>
    sum(rows.map((row) => (row.seconds > 0 ? count(row) / row.seconds : 0)))

  const rate = rateOf((row) => sum(CALL_RESULTS.map((result) => row[result])))
  const failed = rateOf(({ error, rejected }) => error + rejected)
  const timed = rateOf(({ latency }) => sum(latency))

  let faster = 0
  const holdsP99 = (_: number, bucket: number): boolean => {
    faster += rateOf(({ latency }) => latency[bucket] ?? 0)
    return faster >= 0.99 * timed
  }

  return {
    rate: round(rate),
    errors: rate === 0 ? null : round(failed / rate),
    canceled: rate === 0 ? null : round(rateOf(({ canceled }) => canceled) / rate),
    meanMs: timed === 0 ? null : round(rateOf(({ totalMs }) => totalMs) / timed),
    p99Ms: timed === 0 ? null : (LATENCY_BOUNDS_MS.find(holdsP99) ?? Math.max(...LATENCY_BOUNDS_MS)),
  }
}

/** The groups are sorted by key. */
function groupBy(rows: readonly Row[], keyOf: (row: Row) => string): [string, Row[]][] {
  const groups = new Map<string, Row[]>()
  for (const row of rows) getOrAdd(groups, keyOf(row), () => []).push(row)
  return [...groups].sort(([a], [b]) => (a < b ? -1 : 1))
}

function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0)
}

function round(value: number): number {
  return Number(value.toPrecision(4))
}
