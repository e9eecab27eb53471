import { groupBy } from '../../base/maps.ts'
import type { ClusterModel } from '../model/cluster-model.ts'
import { createNameFormatter, type Finding, isCurrent } from '../problems/finding.ts'
import { findQuorum } from '../problems/quorum-margin.ts'
import { findSilence } from '../problems/silent-links.ts'
import { findStoreProblems, groupOpenStores } from '../problems/store-problems.ts'
import { PROBLEM_DEFINITIONS } from '../schema/problem-kinds.ts'
import type { StoreReport } from '../schema/report.ts'
import type { FunctionView, StoresView, StoreView } from '../schema/view.ts'
import { groupByName, type Part } from './parts.ts'

const MAX_STORES = 50
const MAX_FUNCTIONS = 100

export function buildStores(model: ClusterModel): StoresView {
  const groups = groupByName(model, (node) => node.reports.stores)
  const open = groupOpenStores(model)
  const findings = findStoreProblems(model, createNameFormatter(model))
  const { unresponsive } = findSilence(model)
  // The last report of a silent node describes the store as it was before the outage.
  const responds = ({ node }: Part<StoreReport>): boolean => isCurrent(node) && !unresponsive.has(node.name)
  const stores = groups.slice(0, MAX_STORES).map(([name, parts]) => ({
    ...buildStore(name, parts.some(responds) ? parts.filter(responds) : parts),
    quorum: findQuorum(model, open.get(name) ?? []),
    outage: describeOutage(name, findings),
  }))
  return { stores, total: groups.length }
}

/** The verdict merges the problems of several stores, and waits before it shows them, so this uses the findings. */
function describeOutage(store: string, findings: readonly Finding[]): StoreView['outage'] {
  const own = findings.filter(({ item }) => item === store)
  const found = own.find(({ kind }) => kind === 'store') ?? own[0]
  if (found === undefined) return null

  const { advice = PROBLEM_DEFINITIONS[found.kind].advice, command = null, kind, reason, subject } = found
  return { text: `${PROBLEM_DEFINITIONS[kind].one(subject)}: ${reason}`, advice, command }
}

function buildStore(name: string, parts: readonly Part<StoreReport>[]): Omit<StoreView, 'outage' | 'quorum'> {
  const loaders = parts.flatMap(({ part }) => part.loader ?? [])
  const [mostReported] = [...groupBy(loaders, (loader) => loader).values()].sort((a, b) => b.length - a.length)
  // `reporting` sorts this node first.
  const first = parts[0]?.part
  const functions = mergeFunctions(parts)

  return {
    name,
    engine: first?.engine ?? '',
    server: first?.server ?? null,
    remote: first?.keep === 'none',
    here: parts.some(({ node }) => node.isSelf),
    loader: mostReported?.[0] ?? null,
    epoch: Math.max(0, ...parts.map(({ part }) => part.epoch)),
    members: first?.members ?? [],
    size: first?.size ?? 0,
    serviceKeys: first?.serviceKeys ?? 0,
    nodes: parts.map(({ node, part: { counts, epoch, loader, role, sequence, size } }) => {
      return { node: node.name, role, loader, epoch, sequence, size, ...counts }
    }),
    functions: functions.slice(0, MAX_FUNCTIONS),
    functionCount: Math.max(functions.length, ...parts.map(({ part }) => part.functionCount)),
    roles: first?.roles ?? [],
    roleCount: first?.roleCount ?? 0,
    queues: parts.find(({ part }) => part.queues !== null)?.part.queues ?? [],
  }
}

/** Groups functions by name and source, since nodes may have different sources under the same name. */
function mergeFunctions(parts: readonly Part<StoreReport>[]): FunctionView[] {
  const all = parts.flatMap(({ node, part }) => part.functions.map((it) => ({ ...it, node: node.name })))
  const views = Array.from(groupBy(all, ({ hash, name }) => `${name} ${hash}`).values(), (copies): FunctionView => {
    const [{ hash, name, version }] = copies
    const nodes = copies.flatMap(({ node, state }) => (state === 'ready' ? node : []))
    const errors = copies.flatMap(({ error, node, state }) =>
      state === 'ready' || error === null ? [] : { node, reason: error },
    )
    return { name, version, hash, nodes, errors }
  })

  return views.sort((a, b) => (a.name < b.name ? -1 : a.name > b.name ? 1 : 0))
}
