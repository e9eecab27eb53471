import { isCliNode } from '../base/node-name.ts'
import type { ClusterModel } from './cluster-model.ts'
import { type Finding, formatList, isCurrent, type NodeNameFormatter } from './finding.ts'

/** Other providers of the same module may be healthy, so these problems name their nodes. */
const PROVIDER_KINDS = ['failing-method', 'overloaded-module']

/**
 * Finds the conditions that nodes have raised with `node.conditions`. Each is reported once for the whole cluster.
 *
 * @param absent the findings about absent nodes, which already explain why calls to those nodes fail
 */
export function findRaisedConditions(
  model: ClusterModel,
  absent: readonly Finding[],
  nameOf: NodeNameFormatter,
): Finding[] {
  // Peers can report a node as unresponsive before this observer's own request to it has timed out.
  const silent = new Set(absent.flatMap(({ kind, nodes }) => (kind === 'silent' || kind === 'split' ? nodes : [])))
  const isResponding = (name: string): boolean =>
    model.isUp(name) && !silent.has(name) && model.find(name)?.answer.state !== 'late'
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
