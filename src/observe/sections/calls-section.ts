import { LATENCY_BOUNDS_MS, type Latencies } from '../../base/latency-histogram.ts'
import { isCliNode } from '../../base/node-name.ts'
import { CALL_RESULTS, type MethodCounts } from '../../calls/protocol/call-stats.ts'
import { CALL_OUTCOMES, type ResponseCounts } from '../../erlang/process/response-times.ts'
import type { ClusterModel } from '../model/cluster-model.ts'
import type { KnownNode } from '../model/known-node.ts'
import type { CallLoad, CallsView, ModuleView, ResponseView } from '../schema/calls-view.ts'
import { sortedGroups } from './parts.ts'

const MAX_MODULES = 500
const MAX_TARGETS = 500

interface Period {
  readonly seconds: number
}

/** The calls to one method on one node during `seconds`. */
interface Row extends MethodCounts, Period {
  readonly node: string
}

/** Merges the calls that each node reports. */
export function buildCalls(model: ClusterModel): CallsView {
  const nodes = applicationNodes(model)
  const rows = nodes.flatMap(
    ({ name, reports: { calls } }) =>
      calls?.targets.map((counts) => ({ ...counts, node: name, seconds: calls.seconds })) ?? [],
  )
  const modules = sortedGroups(rows, ({ isActor, module }) => `${module} ${isActor}`)

  const responses = buildResponses(model).sort((a, b) => b.rate * b.meanMs - a.rate * a.meanMs)

  return {
    responses: responses.slice(0, MAX_TARGETS).sort((a, b) => (a.name < b.name ? -1 : 1)),
    modules: modules.slice(0, MAX_MODULES).map(([, group]) => buildModule(group)),
    total: modules.length,
  }
}

/** Merges the response times that each caller reports. */
export function buildResponses(model: ClusterModel): ResponseView[] {
  const rows = applicationNodes(model).flatMap(
    ({ reports: { responses } }) =>
      responses?.targets.map((counts) => ({ ...counts, seconds: responses.seconds })) ?? [],
  )

  return sortedGroups(rows, (row) => `${targetName(row)} ${row.kind}`).flatMap(([, group]) => {
    const [first] = group
    const rate = rateOf(group, (row) => sum(CALL_OUTCOMES.map((outcome) => row[outcome])))
    const { meanMs, p99Ms } = mergeLatencies(group)
    if (first === undefined || rate === 0 || meanMs === null || p99Ms === null) return []

    const errors = round(rateOf(group, ({ error }) => error) / rate)
    const timeouts = round(rateOf(group, ({ timeout }) => timeout) / rate)
    const name = targetName(first)
    return { kind: first.kind, name, callers: group.length, rate: round(rate), errors, timeouts, meanMs, p99Ms }
  })
}

function targetName({ method, module }: ResponseCounts): string {
  return method === '' ? module : `${module}.${method}`
}

function applicationNodes(model: ClusterModel): KnownNode[] {
  return model.reporting().filter(({ isTsunagi, name }) => isTsunagi && !isCliNode(name))
}

function buildModule(rows: readonly Row[]): ModuleView {
  const { isActor, module } = rows[0] as Row
  const methods = sortedGroups(rows, ({ method }) => method)
  return {
    name: module,
    isActor,
    methods: methods.map(([name, group]) => ({ name, providers: group.length, ...mergeLoad(group) })),
    providers: sortedGroups(rows, ({ node }) => node).map(([node, group]) => ({ node, ...mergeLoad(group) })),
  }
}

function mergeLoad(rows: readonly Row[]): CallLoad {
  const rate = rateOf(rows, (row) => sum(CALL_RESULTS.map((result) => row[result])))
  const failed = rateOf(rows, ({ error, rejected }) => error + rejected)
  return {
    rate: round(rate),
    errors: rate === 0 ? null : round(failed / rate),
    canceled: rate === 0 ? null : round(rateOf(rows, ({ canceled }) => canceled) / rate),
    ...mergeLatencies(rows),
  }
}

function mergeLatencies(rows: readonly (Latencies & Period)[]): Pick<CallLoad, 'meanMs' | 'p99Ms'> {
  const timed = rateOf(rows, ({ latency }) => sum(latency))
  if (timed === 0) return { meanMs: null, p99Ms: null }

  let faster = 0
  const holdsP99 = (_: number, bucket: number): boolean => {
    faster += rateOf(rows, ({ latency }) => latency[bucket] ?? 0)
    return faster >= 0.99 * timed
  }
  return {
    meanMs: round(rateOf(rows, ({ totalMs }) => totalMs) / timed),
    p99Ms: LATENCY_BOUNDS_MS.find(holdsP99) ?? Math.max(...LATENCY_BOUNDS_MS),
  }
}

/** Adds rates rather than counts, because a node that has just started reports a shorter period. */
function rateOf<T extends Period>(rows: readonly T[], count: (row: T) => number): number {
  return sum(rows.map((row) => (row.seconds > 0 ? count(row) / row.seconds : 0)))
}

function sum(values: readonly number[]): number {
  return values.reduce((total, value) => total + value, 0)
}

function round(value: number): number {
  return Number(value.toPrecision(4))
}
