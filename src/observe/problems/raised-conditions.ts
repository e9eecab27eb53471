import { conditionDefinition, DATA_LOSS_TTL_MS } from '../../base/condition-kinds.ts'
import { isCliNode } from '../../base/node-name.ts'
import type { ClusterModel } from '../model/cluster-model.ts'
import type { KnownNode } from '../model/known-node.ts'
import { interleaveKinds } from '../report/page-order.ts'
import type { Notice, ProblemKind } from '../schema/view.ts'
import { type Finding, formatList, isCurrent, type NodeNameFormatter } from './finding.ts'

const UNAVAILABLE: ReadonlySet<ProblemKind> = new Set(['lost', 'silent', 'split'])

/**
 * Finds the conditions that nodes have raised with `node.conditions`. Each is reported once for the whole cluster.
 *
 * @param absent the findings about absent nodes, whose alarms replace the conditions that depend on those nodes
 */
export function findRaisedConditions(
  model: ClusterModel,
  absent: readonly Finding[],
  nameOf: NodeNameFormatter,
): Finding[] {
  const unavailable = new Set(absent.flatMap(({ kind, nodes }) => (UNAVAILABLE.has(kind) ? nodes : [])))
  const found = new Map<string, Finding>()

  for (const node of currentMembers(model)) {
    const { conditions = [] } = node.reports.vitals ?? {}
    for (const { about, advice, kind, level, message, peer, reason, since, subject } of conditions) {
      if (peer !== null && unavailable.has(peer)) continue

      const item = `${kind} ${subject}`
      const known = found.get(item)
      const nodes = [...(known?.nodes ?? []), node.name]
      const { cause, isDataLoss, isPerStore, namesNodes, symptomOf = [] } = conditionDefinition(kind)
      const store = isPerStore && node.reports.stores.find(({ name }) => name === subject)
      found.set(item, {
        kind: level === 'alarm' || known?.kind === 'stalled' ? 'stalled' : 'at-risk',
        group: kind,
        subject: namesNodes ? `${message} (on ${formatList(nodes.map(nameOf), 3)})` : message,
        reason,
        advice,
        item,
        nodes,
        since: Math.min(since, known?.since ?? since),
        noted: true,
        source: store?.engine === 'mesh' ? undefined : (store?.server ?? store?.engine),
        about: about ?? [],
        symptomOf,
        ...(cause && { cause }),
        ...(isDataLoss && describeDataLoss(kind, since)),
      })
    }
  }
  return [...found.values()]
}

/** The nodes whose reports are up to date. The health of a CLI node is not a cluster problem. */
function currentMembers(model: ClusterModel): KnownNode[] {
  return [...model.nodes].filter((node) => isCurrent(node) && !isCliNode(node.name))
}

function describeDataLoss(kind: string, since: number): Partial<Finding> {
  const command = `tsunagi status --dismiss ${kind}`
  const clears = 'when it is dismissed, or after ten minutes'
  return { dismissible: [kind], command, clears, clearsAt: since + DATA_LOSS_TTL_MS }
}

/** Finds the notices that nodes have raised. Each is listed once, and the kinds alternate, so that a limit hides no kind. */
export function findNotices(model: ClusterModel): Notice[] {
  const found = new Map<string, Notice & { readonly kind: string }>()
  for (const node of currentMembers(model)) {
    for (const { advice, kind, message, reason, since, subject } of node.reports.vitals?.notices ?? []) {
      const id = `${kind} ${subject}`
      const known = found.get(id)
      const text = reason === null ? message : `${message}: ${reason}`
      const nodes = [...(known?.nodes ?? []), node.name]
      found.set(id, { id, kind, text, advice, nodes, since: Math.min(since, known?.since ?? since) })
    }
  }

  return interleaveKinds([...found.values()]).map(({ kind: _, ...notice }) => notice)
}
