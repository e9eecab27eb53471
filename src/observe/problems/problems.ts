import type { ConditionKind } from '../../base/condition-kinds.ts'
import type { ClusterModel } from '../model/cluster-model.ts'
import type { OddPair } from '../schema/view.ts'
import { findAbsentNodes } from './absent-nodes.ts'
import { withCauseAdvice } from './causes.ts'
import { findClockSkew } from './clock-skew.ts'
import { createNameFormatter, type Finding } from './finding.ts'
import { findRaisedConditions } from './raised-conditions.ts'
import { findSelfReportedProblems } from './self-reported-problems.ts'
import { findStoreProblems } from './store-problems.ts'

/**
 * Finds every problem in the latest reports, including transient ones.
 *
 * A finding may be left out only if the same result contains another finding that explains it and is at least as
 * severe. Otherwise the cluster would be reported as healthy if the assumed explanation has expired or never existed.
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
  const absent = findAbsentNodes(model, pairs, now, alarmed, nameOf).map(
    (it): Finding => ({ ...it, cause: 'absent-node' }),
  )
  const all = [
    ...absent,
    ...stores,
    ...findClockSkew(model, nameOf),
    ...own,
    ...findRaisedConditions(model, absent, nameOf),
  ]

  // Failing writes are the vaguest sign of an outage, so any other report about the same server replaces them. A
  // blocked server needs no separate entry once its stores give it as their reason.
  const isVague = ({ group }: Finding): boolean => group === ('failing-writes' satisfies ConditionKind)
  const outages = all.flatMap((it) =>
    it.cause === 'store-outage' && !isVague(it) ? [it.source, ...(it.about ?? [])] : [],
  )
  const isReplaced = (it: Finding): boolean =>
    isVague(it)
      ? it.source !== undefined && outages.includes(it.source)
      : it.group === ('store-blocked' satisfies ConditionKind) &&
        stores.some(({ reason }) => reason?.includes(it.subject))
  return withCauseAdvice(all.filter((it) => !isReplaced(it)))
}
