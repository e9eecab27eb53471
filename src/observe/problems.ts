import { findAbsentNodes } from './absent-nodes.ts'
import { findClockSkew } from './clock-skew.ts'
import type { ClusterModel } from './cluster-model.ts'
import { createNameFormatter, type Finding } from './finding.ts'
import { findRaisedConditions } from './raised-conditions.ts'
import { findSelfReportedProblems } from './self-reported-problems.ts'
import { withStoreOutages } from './store-outages.ts'
import { findStoreProblems } from './store-problems.ts'
import type { OddPair } from './view.ts'

/**
 * Finds every problem in the latest reports, including transient ones.
 *
 * @param alarmed nodes that already have an alarm-level problem
 */
export function findProblems(
  model: ClusterModel,
  pairs: readonly OddPair[],
  now: number,
  alarmed: ReadonlySet<string>,
): Finding[] {
  const nameOf = createNameFormatter(model)
  const stores = findStoreProblems(model, nameOf)
  // A store that cannot write already reports its full disk, so drop the duplicate disk problem.
  const full = stores.filter(({ kind }) => kind === 'disk-full')
  const own = findSelfReportedProblems(model, now, nameOf).filter(({ item = '', kind, nodes: [node] }) => {
    const isDisk = kind === 'disk-full' || kind === 'disk'
    return !isDisk || !full.some((it) => it.nodes[0] === node && it.item?.startsWith(item))
  })
  const absent = findAbsentNodes(model, pairs, now, alarmed, nameOf)
  const raised = withStoreOutages(findRaisedConditions(model, absent, nameOf), stores)
  return [...absent, ...stores, ...findClockSkew(model, nameOf), ...own, ...raised]
}
