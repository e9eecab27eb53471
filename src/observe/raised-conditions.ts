import { isCliNode } from '../base/node-name.ts'
import type { ClusterModel } from './cluster-model.ts'
import { type Finding, formatList, isCurrent, type NodeNameFormatter } from './finding.ts'

/** Other providers of the same module may be healthy, so these problems name their nodes. */
const PROVIDER_KINDS = ['failing-method', 'overloaded-module']

/** Finds the conditions that nodes have raised with `node.conditions`. Each is reported once for the whole cluster. */
export function findRaisedConditions(model: ClusterModel, nameOf: NodeNameFormatter): Finding[] {
  const isResponding = (name: string): boolean => model.isUp(name) && model.find(name)?.answer.state !== 'late'
  const found = new Map<string, Finding>()

  for (const node of model.nodes) {
    if (!isCurrent(node) || isCliNode(node.name)) continue

    for (const { advice, kind, level, message, peer, reason, since, subject } of node.vitals?.conditions ?? []) {
      if (peer !== null && !isResponding(peer)) continue

      const item = `${kind} ${subject}`
      const known = found.get(item)
      const nodes = [...(known?.nodes ?? []), node.name]
      found.set(item, {
        kind: level === 'alarm' ? 'stalled' : 'at-risk',
        group: kind,
        subject: PROVIDER_KINDS.includes(kind) ? `${message} (on ${formatList(nodes.map(nameOf), 3)})` : message,
        reason,
        advice,
        item,
        nodes,
        since: Math.min(since, known?.since ?? since),
        noted: true,
      })
    }
  }
  return [...found.values()]
}
