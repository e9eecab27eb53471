import { isCliNode } from '../base/node-name.ts'
import type { ClusterModel } from './cluster-model.ts'
import { type Finding, isCurrent } from './finding.ts'

/** Finds the conditions that nodes have raised with `node.conditions`. Each is reported once for the whole cluster. */
export function findRaisedConditions(model: ClusterModel): Finding[] {
  const isResponding = (name: string): boolean => model.isUp(name) && model.find(name)?.answer.state !== 'late'
  const found = new Map<string, Finding>()

  for (const node of model.nodes) {
    if (!isCurrent(node) || isCliNode(node.name)) continue

    for (const { advice, kind, level, message, peer, reason, since, subject } of node.vitals?.conditions ?? []) {
      if (peer !== null && !isResponding(peer)) continue

      const item = `${kind} ${subject}`
      const known = found.get(item)
      found.set(item, {
        kind: level === 'alarm' ? 'stalled' : 'at-risk',
        group: kind,
        subject: message,
        reason,
        advice,
        item,
        nodes: [...(known?.nodes ?? []), node.name],
        since: Math.min(since, known?.since ?? since),
        noted: true,
      })
    }
  }
  return [...found.values()]
}
